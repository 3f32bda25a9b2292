//! Extracts the nodes' log lines around given times, for the report.

use std::path::Path;
use std::sync::Arc;

use harness::files;
use jiff::Timestamp;
use platform::{Disk, OsDisk};

/// One line of a node's log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LogLine {
    /// Nanoseconds since the start of the run.
    pub time_ns: u64,
    /// The node's name.
    pub node: Arc<str>,
    /// The line without its timestamp.
    pub text: String,
}

/// The lines that fall within one of `spans`, given in nanoseconds since the wall-clock time `started_ms`.
/// Unreadable files are skipped.
pub fn around(dir: &Path, started_ms: u64, spans: &[(u64, u64)]) -> Vec<LogLine> {
    let mut lines = Vec::new();
    for path in OsDisk.list(dir).unwrap_or_default() {
        // A node's first log is `n0.1.log`.
        let name = path.file_name().and_then(|name| name.to_str()).unwrap_or_default();
        let Some(node) = name.strip_suffix(".log").and_then(|name| name.split('.').next()) else { continue };
        let text = files::read(&path).unwrap_or_default();
        lines.extend(text.lines().filter_map(|line| parse(line, node, started_ms)));
    }
    lines.retain(|line| spans.iter().any(|(from, to)| (*from..=*to).contains(&line.time_ns)));
    lines
}

fn parse(line: &str, node: &str, started_ms: u64) -> Option<LogLine> {
    let (time, text) = line.split_once(' ')?;
    let time: Timestamp = time.parse().ok()?;
    let time_ns = time.as_nanosecond() - i128::from(started_ms) * 1_000_000;
    Some(LogLine { time_ns: u64::try_from(time_ns).ok()?, node: node.into(), text: text.trim().to_owned() })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_log_line_is_put_on_the_clock_of_the_run() {
        let started_ms = "2026-01-02T03:04:05Z".parse::<Timestamp>().unwrap().as_millisecond() as u64;
        let line =
            parse("2026-01-02T03:04:06.500000Z  INFO broker: lead taken over", "n1", started_ms).unwrap();
        assert_eq!((line.time_ns, &*line.node), (1_500_000_000, "n1"));
        assert_eq!(line.text, "INFO broker: lead taken over");
        assert_eq!(parse("   at some::frame", "n1", started_ms), None);
    }
}
