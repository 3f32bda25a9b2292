//! Standard output and standard error. Clients control much of what the commands print (ids, tags, bodies),
//! so control characters are escaped on a terminal. Pipes and files get the text unchanged.

use std::borrow::Cow;
use std::fmt::Write as _;
use std::io::{self, BufWriter, IsTerminal, Stdout, Write};
use std::os::fd::AsFd as _;

use tokio::io::Interest;
use tokio::net::unix::pipe;

pub(crate) use platform::shell_quote;

/// Writes a line to standard output.
pub(crate) fn print_line(text: &str) -> io::Result<()> {
    write_line(io::stdout().lock(), text)
}

/// Standard output, for many lines in a row. They may wait until a flush.
pub(crate) struct BufferedLines<W: Write = Stdout> {
    output: BufWriter<W>,
    is_terminal: bool,
}

impl BufferedLines {
    pub(crate) fn new() -> Self {
        Self { output: BufWriter::new(io::stdout()), is_terminal: io::stdout().is_terminal() }
    }
}

impl<W: Write> BufferedLines<W> {
    /// Writes bytes and a newline. A terminal gets them as text.
    pub(crate) fn print(&mut self, bytes: &[u8]) -> io::Result<()> {
        /// Linux writes up to this much to a pipe atomically, so a signal leaves no partial line there.
        const PIPE_BUF: usize = 4_096;
        if self.output.buffer().len() + bytes.len() >= PIPE_BUF {
            self.flush()?;
        }
        if self.is_terminal {
            return writeln!(self.output, "{}", escape(&String::from_utf8_lossy(bytes)));
        }
        self.output.write_all(bytes)?;
        self.output.write_all(b"\n")
    }

    pub(crate) fn flush(&mut self) -> io::Result<()> {
        self.output.flush()
    }
}

/// Waits until standard output is a pipe without a reader, which otherwise only the next write would reveal.
pub(crate) async fn output_closed() {
    // The checked constructor would make standard output nonblocking.
    if let Ok(output) =
        io::stdout().as_fd().try_clone_to_owned().and_then(pipe::Sender::from_owned_fd_unchecked)
        && output.ready(Interest::ERROR).await.is_ok()
    {
        return;
    }
    std::future::pending::<()>().await; // a regular file cannot be polled
}

/// Escapes all control characters but tabs, so that the text stays on one line even in a pipe.
pub(crate) fn one_line(text: &str) -> String {
    escape(text).replace('\n', "\\n")
}

/// Writes a line to standard error.
pub(crate) fn print_error(text: &str) {
    let _ = write_line(io::stderr().lock(), text); // there is nowhere left to report a failure
}

fn write_line(mut stream: impl Write + IsTerminal, text: &str) -> io::Result<()> {
    if stream.is_terminal() { writeln!(stream, "{}", escape(text)) } else { writeln!(stream, "{text}") }
}

/// Replaces characters that a terminal would interpret with JSON escapes, which keeps `--json` output valid.
/// Newlines and tabs are preserved.
fn escape(text: &str) -> Cow<'_, str> {
    // Without an early exit, this scan is vectorized.
    if text.bytes().fold(true, |is_plain, byte| is_plain & matches!(byte, b' '..=b'~')) {
        return text.into();
    }
    let mut escaped = String::with_capacity(text.len());
    for character in text.chars() {
        let is_bidi_control = matches!(character, '\u{202a}'..='\u{202e}' | '\u{2066}'..='\u{2069}');
        if is_bidi_control || character.is_control() && !matches!(character, '\n' | '\t') {
            write!(escaped, "\\u{:04x}", u32::from(character)).expect("writing to a string never fails");
        } else {
            escaped.push(character);
        }
    }
    escaped.into()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn buffered_lines_are_written_whole_and_in_atomic_chunks() {
        let (mut lines, mut written) =
            (BufferedLines { output: BufWriter::new(Vec::new()), is_terminal: false }, 0);
        for length in (0..4_096).step_by(13) {
            lines.print(&vec![b'a'; length]).unwrap();
            let chunk = &lines.output.get_ref()[written..];
            assert!(chunk.len() <= 4_096 && chunk.last().is_none_or(|last| *last == b'\n'));
            written += chunk.len();
        }
        assert!(written > 0);
    }

    #[test]
    fn control_characters_are_escaped_and_text_is_kept() {
        assert_eq!(escape("\u{1b}[2J\r\u{7f}\u{9b}\u{202e}"), r"\u001b[2J\u000d\u007f\u009b\u202e");
        assert_eq!(escape("Grüße\t中\n─"), "Grüße\t中\n─");
    }
}
