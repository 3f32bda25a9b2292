//! Progress of a long operation, on standard error: a bar on a terminal, and an occasional line otherwise.

use std::collections::VecDeque;
use std::io::{self, IsTerminal as _};
use std::time::{Duration, Instant};

use indicatif::{HumanBytes, ProgressBar, ProgressStyle};

use crate::terminal::{one_line, print_error};

/// Without a terminal, the time between two lines that differ only in their numbers.
const LINE_INTERVAL: Duration = Duration::from_secs(10);
/// Without a terminal, the least time between any two lines.
const LINE_INTERVAL_MIN: Duration = Duration::from_secs(1);
/// The speed is averaged over this period.
const SPEED_WINDOW: Duration = Duration::from_secs(30);
/// The least time between two samples of the speed.
const SAMPLE_INTERVAL: Duration = Duration::from_millis(500);

/// Shows how far an operation has come. Dropping it removes the bar.
#[derive(Debug)]
pub struct Progress {
    /// What is being done, such as `replacing n1 with n3`.
    label: String,
    /// The bytes that are done, and the total.
    bytes: Option<(u64, u64)>,
    note: String,
    /// Recent values of the bytes that are done, oldest first.
    samples: VecDeque<(Instant, u64)>,
    /// `None` without a terminal.
    bar: Option<ProgressBar>,
    /// The time and the note of the last line.
    last_line: Option<(Instant, String)>,
}

impl Progress {
    /// Shows nothing until the first update.
    pub fn new(label: impl Into<String>) -> Self {
        let style =
            ProgressStyle::with_template("{bar:20} {msg}").unwrap_or_else(|_| ProgressStyle::default_bar());
        let bar = io::stderr().is_terminal().then(|| ProgressBar::no_length().with_style(style));
        let (label, samples) = (label.into(), VecDeque::new());
        Self { label, bytes: None, note: String::new(), samples, bar, last_line: None }
    }

    /// Reports that `done` of `total` bytes are done. It is cheap enough to call for every chunk.
    pub fn set(&mut self, done: u64, total: u64) {
        self.record(Some((done, total)), now());
        self.draw();
    }

    /// Replaces both the bytes, if they are known, and the remark after them.
    pub fn update(&mut self, bytes: Option<(u64, u64)>, note: &str) {
        note.clone_into(&mut self.note);
        self.record(bytes, now());
        self.draw();
    }

    /// Prints a line to standard error without disturbing the bar.
    pub fn println(&self, text: &str) {
        match &self.bar {
            Some(bar) => bar.suspend(|| print_error(text)),
            None => print_error(text),
        }
    }

    fn record(&mut self, bytes: Option<(u64, u64)>, now: Instant) {
        self.bytes = bytes.map(|(done, total)| (done, total.max(done)));
        let Some((done, _)) = bytes else { return };
        // The operation has started over.
        if self.samples.back().is_some_and(|&(_, last)| done < last) {
            self.samples.clear();
        }
        if self.samples.back().is_none_or(|&(at, _)| now - at >= SAMPLE_INTERVAL) {
            self.samples.push_back((now, done));
        }
        while self.samples.front().is_some_and(|&(at, _)| now - at > SPEED_WINDOW) {
            self.samples.pop_front();
        }
    }

    /// `None` if the operation is complete, or has not advanced recently.
    fn time_left(&self) -> Option<Duration> {
        let ((done, total), &(start, first), &(end, last)) =
            (self.bytes?, self.samples.front()?, self.samples.back()?);
        let ms =
            (u128::from(total - done) * (end - start).as_millis()).checked_div(u128::from(last - first))?;
        (done < total).then(|| Duration::from_millis(u64::try_from(ms).unwrap_or(u64::MAX)))
    }

    fn line(&self) -> String {
        let left = self.time_left().map_or(String::new(), |left| format!(", {} left", duration(left)));
        let amount = self.bytes.map(|(done, total)| format!("{} of {}{left}", bytes(done), bytes(total)));
        let details: Vec<_> =
            amount.into_iter().chain(Some(self.note.clone())).filter(|s| !s.is_empty()).collect();
        one_line(format!("{}: {}", self.label, details.join("; ")).trim_end_matches(": "))
    }

    fn draw(&mut self) {
        if let Some(bar) = &self.bar {
            if let Some((done, total)) = self.bytes {
                bar.update(|state| {
                    state.set_len(total);
                    state.set_pos(done);
                });
            }
            bar.set_message(self.line());
            return;
        }
        let now = now();
        let is_due = self.last_line.as_ref().is_none_or(|(at, note)| {
            now - *at >= if *note == self.note { LINE_INTERVAL } else { LINE_INTERVAL_MIN }
        });
        if is_due {
            print_error(&self.line());
            self.last_line = Some((now, self.note.clone()));
        }
    }
}

impl Drop for Progress {
    fn drop(&mut self) {
        if let Some(bar) = &self.bar {
            bar.finish_and_clear();
        }
    }
}

fn now() -> Instant {
    tokio::time::Instant::now().into_std()
}

/// Formats a size, as in `1.50 GiB`.
pub fn bytes(bytes: u64) -> String {
    HumanBytes(bytes).to_string()
}

/// Formats a duration roughly, as in `45 seconds` or `2 hours`.
pub fn duration(duration: Duration) -> String {
    indicatif::HumanDuration(duration.max(Duration::from_secs(1))).to_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_time_left_follows_the_recent_speed() {
        let (mut progress, start) = (Progress::new("copying"), now());
        let mut line_at = |seconds, done_mib: u64| {
            progress.record(Some((done_mib << 20, 1 << 30)), start + Duration::from_secs(seconds));
            progress.line()
        };
        assert_eq!(line_at(0, 100), "copying: 100.00 MiB of 1.00 GiB");
        assert_eq!(line_at(10, 124), "copying: 124.00 MiB of 1.00 GiB, 6 minutes left");
        assert_eq!(line_at(40, 124), "copying: 124.00 MiB of 1.00 GiB", "stalled");
        assert_eq!(line_at(41, 0), "copying: 0 B of 1.00 GiB", "started over");
        assert_eq!(line_at(42, 512), "copying: 512.00 MiB of 1.00 GiB, 1 second left");
        assert_eq!(line_at(43, 2048), "copying: 2.00 GiB of 2.00 GiB");
    }
}
