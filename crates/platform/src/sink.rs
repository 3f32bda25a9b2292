//! Non-blocking standard output and standard error.
//!
//! An unread pipe fills up after 64 KiB and then blocks the writer forever, and a closed one fails the write.
//! Neither may stall or kill a server. Lines therefore go through a bounded queue to a dedicated thread.
//! Lines that do not fit are dropped and counted, and the count is printed once output resumes.

use std::collections::VecDeque;
use std::io::{self, Write};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use parking_lot::{Condvar, Mutex, MutexGuard};
use tracing::Level;

/// Capacity of the queue, in bytes.
const QUEUED_BYTES_MAX: usize = 1 << 20;

/// Turns a message into a log record, without the final newline.
type LineFormat = fn(Level, &str) -> String;

/// A line writer that never blocks. Clones share the destination.
#[derive(Clone)]
pub struct Sink {
    shared: Arc<Shared>,
}

struct Shared {
    /// The stream's name, used when reporting lost lines.
    name: &'static str,
    /// Unset for plain text.
    format: OnceLock<LineFormat>,
    state: Mutex<State>,
    /// Signaled when there is something to write.
    filled: Condvar,
    /// Signaled when everything has been written.
    emptied: Condvar,
}

#[derive(Default)]
struct State {
    lines: VecDeque<Vec<u8>>,
    queued_bytes: usize,
    is_writing: bool,
    /// Total number of dropped lines.
    lost: u64,
    /// Dropped lines that have not been reported yet.
    unreported: u64,
}

impl Sink {
    /// The process's standard error.
    pub fn stderr() -> &'static Self {
        static STDERR: OnceLock<Sink> = OnceLock::new();
        STDERR.get_or_init(|| Self::new("standard error", Box::new(io::stderr())))
    }

    /// The process's standard output.
    pub fn stdout() -> &'static Self {
        static STDOUT: OnceLock<Sink> = OnceLock::new();
        STDOUT.get_or_init(|| Self::new("standard output", Box::new(io::stdout())))
    }

    /// Creates a sink that writes to `out` on a dedicated thread, which lives as long as the process.
    pub fn new(name: &'static str, out: Box<dyn Write + Send>) -> Self {
        let shared = Arc::new(Shared {
            name,
            format: OnceLock::new(),
            state: Mutex::default(),
            filled: Condvar::new(),
            emptied: Condvar::new(),
        });
        let writer = Arc::clone(&shared);
        // If the thread cannot start, all lines are dropped and counted. There is nowhere to report that.
        let _ = std::thread::Builder::new().name("log".into()).spawn(move || writer.write_all(out));
        Self { shared }
    }

    /// Queues `text`, which must be complete lines, or drops it if the queue is full. Never blocks on the
    /// reader.
    pub fn push(&self, text: &[u8]) {
        let mut state = self.shared.lock();
        if state.queued_bytes + text.len() > QUEUED_BYTES_MAX {
            state.record_loss();
            return;
        }
        state.queued_bytes += text.len();
        state.lines.push_back(text.to_vec());
        self.shared.filled.notify_one();
    }

    /// Passes every later [`line`](Self::line), and the reports of lost lines, through `format`. Only the
    /// first call has an effect.
    pub fn set_line_format(&self, format: LineFormat) {
        self.shared.format.get_or_init(|| format);
    }

    /// Queues `line`, followed by a newline.
    pub fn line(&self, line: &str) {
        self.line_at(Level::INFO, line);
    }

    /// Like [`line`](Self::line), with a severity for the line format. Plain text does not show it.
    pub fn line_at(&self, level: Level, line: &str) {
        self.push(self.shared.render(level, line).as_bytes());
    }

    /// The number of lines dropped so far.
    pub fn lost(&self) -> u64 {
        self.shared.lock().lost
    }

    /// Waits until everything is written, for at most `timeout`. Call it before the process exits.
    pub fn flush(&self, timeout: Duration) {
        let mut state = self.shared.lock();
        let is_busy = |state: &mut State| state.is_writing || !state.lines.is_empty();
        // A timeout needs no handling.
        self.shared.emptied.wait_while_for(&mut state, is_busy, timeout);
    }
}

impl Write for &Sink {
    /// Queues `text` as one unit. Callers must write each line with a single call.
    fn write(&mut self, text: &[u8]) -> io::Result<usize> {
        self.push(text);
        Ok(text.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl State {
    fn record_loss(&mut self) {
        self.lost += 1;
        self.unreported += 1;
    }
}

impl Shared {
    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }

    fn render(&self, level: Level, line: &str) -> String {
        self.format.get().map_or_else(|| line.to_owned(), |format| format(level, line)) + "\n"
    }

    fn write_all(&self, mut out: Box<dyn Write + Send>) {
        loop {
            let (line, unreported) = self.next();
            let reported = match unreported {
                0 => Ok(()),
                lost => {
                    let report = format!("{lost} lines lost: {} was not being read", self.name);
                    out.write_all(self.render(Level::WARN, &report).as_bytes())
                }
            };
            let written = reported.and_then(|()| out.write_all(&line)).and_then(|()| out.flush());
            let mut state = self.lock();
            state.is_writing = false;
            if written.is_err() {
                state.unreported += unreported;
                state.record_loss();
            }
            if state.lines.is_empty() {
                self.emptied.notify_all();
            }
        }
    }

    /// Waits for the next line. Also returns the number of lines lost before it.
    fn next(&self) -> (Vec<u8>, u64) {
        let mut state = self.lock();
        loop {
            if let Some(line) = state.lines.pop_front() {
                state.queued_bytes -= line.len();
                state.is_writing = true;
                return (line, std::mem::take(&mut state.unreported));
            }
            self.filled.wait(&mut state);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::mpsc;

    const LONG: Duration = Duration::from_secs(30);

    /// A writer that blocks until the test lets each write through, and reports what it wrote.
    struct Gate {
        pass: mpsc::Receiver<io::Result<()>>,
        wrote: mpsc::Sender<String>,
    }

    impl Write for Gate {
        fn write(&mut self, text: &[u8]) -> io::Result<usize> {
            self.pass.recv().unwrap_or(Ok(()))?;
            let _ = self.wrote.send(String::from_utf8_lossy(text).into_owned());
            Ok(text.len())
        }

        fn flush(&mut self) -> io::Result<()> {
            Ok(())
        }
    }

    fn gated() -> (Sink, mpsc::Sender<io::Result<()>>, mpsc::Receiver<String>) {
        let (let_pass, pass) = mpsc::channel();
        let (wrote, written) = mpsc::channel();
        (Sink::new("test", Box::new(Gate { pass, wrote })), let_pass, written)
    }

    /// An unread log must not block the broker.
    #[test]
    fn stalled_reader_drops_lines_without_blocking() {
        let (sink, let_pass, written) = gated();
        let line = vec![b'x'; 1 << 10];
        for _ in 0..3_000 {
            sink.push(&line); // returns, although nothing is written
        }
        let lost = sink.lost();
        assert!((1_900..2_000).contains(&lost), "{lost} of 3000 lines of 1 KiB lost");
        sink.flush(Duration::from_millis(1)); // gives up in time
        drop(let_pass);
        sink.flush(LONG);
        sink.line("after");
        sink.flush(LONG);
        let text: String = written.try_iter().collect();
        // The loss is reported in two parts if the writer took its first line after drops had started.
        let reported = text.split(" lines lost: test was not being read\n").map(|before| {
            let digits = before.len() - before.trim_end_matches(|c: char| c.is_ascii_digit()).len();
            before[before.len() - digits..].parse().unwrap_or(0)
        });
        assert_eq!(reported.sum::<u64>(), lost, "the loss is reported");
        assert!(text.ends_with("after\n"));
    }

    #[test]
    fn the_line_format_also_applies_to_the_report_of_lost_lines() {
        let (sink, let_pass, written) = gated();
        drop(let_pass);
        sink.set_line_format(|level, line| format!("<{level} {line}>"));
        sink.push(&vec![b'x'; QUEUED_BYTES_MAX + 1]);
        sink.line("next");
        sink.flush(LONG);
        let text: String = written.try_iter().collect();
        assert_eq!(text, "<WARN 1 lines lost: test was not being read>\n<INFO next>\n");
    }

    /// A closed standard error must not kill the process.
    #[test]
    fn closed_reader_only_drops_lines() {
        let (sink, let_pass, written) = gated();
        let_pass.send(Err(io::ErrorKind::BrokenPipe.into())).unwrap();
        sink.line("into nothing");
        sink.flush(LONG);
        assert_eq!(sink.lost(), 1);
        drop(let_pass);
        sink.line("heard");
        sink.flush(LONG);
        let text: String = written.try_iter().collect();
        assert!(text.starts_with("1 lines lost"), "{text}");
        assert!(text.ends_with("heard\n"), "{text}");
    }
}
