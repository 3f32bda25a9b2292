//! Timestamp parsing and formatting, in the local time zone like RocketMQ's tools.

use std::time::Duration;

use anyhow::Context as _;
use jiff::civil::{Date, DateTime, Time};
use jiff::tz::TimeZone;
use jiff::{Span, SpanRelativeTo, Timestamp, Zoned};

use crate::usage::UsageError;

/// A smaller number is a duration without its unit, or in seconds, rather than a time before 1974.
const EPOCH_MS_MIN: i64 = 100_000_000_000;

/// Formats a timestamp as `2026-11-21 11:23:02.123`.
pub(crate) fn format(epoch_ms: i64) -> String {
    format_in(&TimeZone::system(), epoch_ms)
}

/// Formats a timestamp, or returns an empty string if it is unset.
pub(crate) fn format_or_empty(epoch_ms: i64) -> String {
    if epoch_ms <= 0 { String::new() } else { format(epoch_ms) }
}

/// Parses the forms that RocketMQ's tools accept: `now`, milliseconds since the epoch, or
/// `yyyy-MM-dd#HH:mm:ss:SSS`. A space or `T` may replace the `#`, trailing parts may be omitted, and a final
/// `Z` means UTC.
pub(crate) fn parse(text: &str, now_ms: i64) -> anyhow::Result<i64> {
    parse_in(&TimeZone::system(), text, now_ms)
}

/// Like [`parse`], but also accepts a duration such as `15m`, which means that long ago.
pub(crate) fn parse_or_ago(text: &str, now_ms: i64) -> Result<i64, UsageError> {
    if text.parse().is_ok_and(|number: i64| number != 0 && number < EPOCH_MS_MIN) {
        return Err(UsageError(format!(
            "{text} needs a unit, as in 15m, or must be in milliseconds since 1970"
        )));
    }
    // jiff would read `08:00:00` as eight hours.
    match parse_duration(text).ok().filter(|_| !text.contains(':')) {
        Some(ago) => Ok(now_ms.saturating_sub(i64::try_from(ago.as_millis()).unwrap_or(i64::MAX)).max(0)),
        None => {
            parse(text, now_ms).map_err(|error| UsageError(format!("{error}, or a duration such as 15m")))
        }
    }
}

/// Parses a duration with units, such as `500ms`, `30s`, `1h30m` or `2d`.
///
/// # Errors
/// If it has no unit, or is negative.
pub fn parse_duration(text: &str) -> anyhow::Result<Duration> {
    let signed = text.parse().and_then(|span: Span| span.to_duration(SpanRelativeTo::days_are_24_hours()));
    let duration = signed.ok().and_then(|signed| Duration::try_from(signed).ok());
    duration.context("expected a duration with a unit, such as 30s, 15m, 2h or 1d")
}

fn format_in(zone: &TimeZone, epoch_ms: i64) -> String {
    match Timestamp::from_millisecond(epoch_ms) {
        Ok(time) => time.to_zoned(zone.clone()).strftime("%Y-%m-%d %H:%M:%S.%3f").to_string(),
        Err(_) => format!("{epoch_ms} ms"), // out of range, so the message has a bad timestamp
    }
}

fn parse_in(zone: &TimeZone, text: &str, now_ms: i64) -> anyhow::Result<i64> {
    if text.eq_ignore_ascii_case("now") || text.eq_ignore_ascii_case("currentTimeMillis") {
        return Ok(now_ms);
    }
    if let Ok(epoch_ms) = text.parse() {
        return Ok(epoch_ms);
    }
    let (local, zone) = match text.strip_suffix('Z') {
        Some(local) => (local, TimeZone::UTC),
        None => (text, zone.clone()),
    };
    let time = date_time(local).and_then(|time| time.to_zoned(zone).ok()).with_context(|| {
        format!("invalid time {text:?}; expected now, milliseconds since 1970, or yyyy-MM-dd#HH:mm:ss:SSS")
    })?;
    Ok(Zoned::timestamp(&time).as_millisecond())
}

fn date_time(text: &str) -> Option<DateTime> {
    let (date, rest) = text.split_once(['#', ' ', 'T', '_']).unwrap_or((text, ""));
    let [year, month, day] = numbers::<3>(date.split('-'))?;
    let [hour, minute, second, ms] =
        numbers::<4>(rest.split([':', '.', ',']).filter(|part| !part.is_empty()))?;
    let date = Date::new(year, i8::try_from(month).ok()?, i8::try_from(day).ok()?).ok()?;
    // A date before 1970 is almost certainly a typo.
    let is_valid = date.year() >= 1_970 && (0..1_000).contains(&ms);
    let small = |part: i16| i8::try_from(part).ok();
    let time = Time::new(small(hour)?, small(minute)?, small(second)?, i32::from(ms) * 1_000_000).ok()?;
    is_valid.then(|| date.to_datetime(time))
}

/// Parses up to `N` numbers, padding with 0. Returns `None` if there are more, or if one is not a number.
fn numbers<'a, const N: usize>(parts: impl Iterator<Item = &'a str>) -> Option<[i16; N]> {
    let mut values = [0; N];
    for (index, part) in parts.enumerate() {
        *values.get_mut(index)? = part.parse().ok()?;
    }
    Some(values)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn shanghai() -> TimeZone {
        TimeZone::fixed(jiff::tz::offset(8))
    }

    #[test]
    fn formatted_times_round_trip() {
        for zone in [TimeZone::UTC, shanghai()] {
            for epoch_ms in [0, 1_700_000_000_123, 1_709_251_199_999, 951_782_400_000] {
                let text = format_in(&zone, epoch_ms);
                assert_eq!(parse_in(&zone, &text, 0).unwrap(), epoch_ms, "{text}");
            }
        }
        assert_eq!(format_in(&TimeZone::UTC, 1_700_000_000_123), "2023-11-14 22:13:20.123");
        assert_eq!(format_in(&shanghai(), 1_700_000_000_123), "2023-11-15 06:13:20.123");
        assert_eq!(format(1_700_000_000_123), format_in(&TimeZone::system(), 1_700_000_000_123));
        assert_eq!(format_in(&TimeZone::UTC, i64::MAX), "9223372036854775807 ms");
    }

    #[test]
    fn a_duration_means_that_long_ago() {
        let now_ms = 1_700_000_000_000;
        for (text, ago_ms) in
            [("500ms", 500), ("15m", 900_000), ("1h30m", 5_400_000), ("1d", 86_400_000), ("now", 0)]
        {
            assert_eq!(parse_or_ago(text, now_ms).unwrap(), now_ms - ago_ms, "{text}");
        }
        assert_eq!(parse_or_ago("1600000000000", now_ms).unwrap(), 1_600_000_000_000);
        for invalid in ["15", "1700000000", "-5m", "08:00:00", "5x", "1mo"] {
            assert!(parse_or_ago(invalid, now_ms).is_err(), "{invalid}");
        }
    }

    #[test]
    fn all_of_rocketmqs_forms_are_understood() {
        let parse = |text, now_ms| parse_in(&TimeZone::UTC, text, now_ms);
        assert_eq!(parse("now", 77).unwrap(), 77);
        assert_eq!(parse("1700000000123", 0).unwrap(), 1_700_000_000_123);
        assert_eq!(parse("2023-11-14#22:13:20:123", 0).unwrap(), 1_700_000_000_123);
        assert_eq!(parse_in(&shanghai(), "2023-11-15#06:13:20:123", 0).unwrap(), 1_700_000_000_123);
        assert_eq!(parse_in(&shanghai(), "2023-11-14T22:13:20.123Z", 0).unwrap(), 1_700_000_000_123);
        assert_eq!(parse("2023-11-14", 0).unwrap(), 1_699_920_000_000);
        for invalid in [
            "soon",
            "",
            "2023-13-01",
            "2023-02-30",
            "2023-11-14#25:00:00",
            "2023-11-14#01:02:03:1000",
            "2023-11",
            "2023-11-14#1:2:3:4:5",
        ] {
            assert!(parse(invalid, 0).is_err(), "{invalid}");
        }
    }
}
