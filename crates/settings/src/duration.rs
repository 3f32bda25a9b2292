//! Durations, as options and attributes spell them.

use std::time::Duration;

use jiff::{Span, SpanRelativeTo};

/// Parses a duration with units, such as `500ms`, `30s`, `1h30m` or `2d`. It cannot be negative.
pub fn parse_duration(text: &str) -> Option<Duration> {
    let span: Span = text.parse().ok()?;
    span.to_duration(SpanRelativeTo::days_are_24_hours()).ok()?.try_into().ok()
}
