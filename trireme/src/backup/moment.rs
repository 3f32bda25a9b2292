//! Points in time on the command line. A restore must hit the intended second, so nothing is guessed.

use anyhow::{Context, bail, ensure};
use jiff::Timestamp;
use jiff::civil::DateTime;
use jiff::tz::TimeZone;

/// A smaller number is in seconds rather than a time before 1974.
const EPOCH_MS_MIN: u64 = 100_000_000_000;
const FORMS: &str = "expected a time such as \"2026-09-03 14:02:10\", optionally followed by +08:00 or UTC, or \
                     milliseconds since 1970";

/// Parses a time into milliseconds since the epoch. Without an offset, it is in the local time zone.
///
/// # Errors
/// If it is malformed, or the local clock skipped or repeated it.
pub(super) fn parse(text: &str) -> anyhow::Result<u64> {
    parse_in(&TimeZone::system(), text.trim())
}

/// Formats a time in the local zone, with its milliseconds and offset. [`parse`] accepts the result.
pub(super) fn format(epoch_ms: u64) -> String {
    format_in(&TimeZone::system(), epoch_ms)
}

fn parse_in(zone: &TimeZone, text: &str) -> anyhow::Result<u64> {
    if let Ok(epoch_ms) = text.parse() {
        ensure!(epoch_ms >= EPOCH_MS_MIN, FORMS);
        return Ok(epoch_ms);
    }
    let (date, rest) = text.split_once([' ', 'T', '#']).context(FORMS)?;
    let (time, offset) = rest.split_at(rest.find([' ', '+', '-', 'Z', 'U']).unwrap_or(rest.len()));
    // jiff would accept a bare hour, and a zone name in brackets that it then ignores.
    ensure!(time.contains(':') && !text.contains('['), FORMS);
    let local = format!("{date}T{time}");
    let timestamp = match offset.trim() {
        "" => {
            let local = zone.to_ambiguous_timestamp(local.parse::<DateTime>().ok().context(FORMS)?);
            let Ok(timestamp) = local.unambiguous() else {
                bail!("the local clock skipped or repeated that time; add its offset from UTC, as in +01:00");
            };
            timestamp
        }
        "UTC" => format!("{local}Z").parse().ok().context(FORMS)?,
        offset => format!("{local}{offset}").parse::<Timestamp>().ok().context(FORMS)?,
    };
    u64::try_from(timestamp.as_millisecond()).ok().context(FORMS)
}

fn format_in(zone: &TimeZone, epoch_ms: u64) -> String {
    match i64::try_from(epoch_ms).ok().and_then(|ms| Timestamp::from_millisecond(ms).ok()) {
        Some(time) => time.to_zoned(zone.clone()).strftime("%Y-%m-%d %H:%M:%S.%3f %:z").to_string(),
        None => epoch_ms.to_string(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOON_UTC_MS: u64 = 1_788_436_800_000;

    fn berlin() -> TimeZone {
        TimeZone::get("Europe/Berlin").unwrap()
    }

    #[test]
    fn a_time_is_local_unless_it_has_an_offset() {
        for text in [
            "2026-09-03 14:00:00",
            "2026-09-03#14:00",
            "2026-09-03T12:00:00Z",
            "2026-09-03 12:00:00 UTC",
            "2026-09-03 20:00:00 +08:00",
            "2026-09-03T07:00:00.000-05:00",
            "1788436800000",
        ] {
            assert_eq!(parse_in(&berlin(), text).unwrap(), NOON_UTC_MS, "{text}");
        }
        let printed = format_in(&berlin(), NOON_UTC_MS + 7);
        assert_eq!(printed, "2026-09-03 14:00:00.007 +02:00");
        assert_eq!(parse_in(&TimeZone::UTC, &printed).unwrap(), NOON_UTC_MS + 7);
    }

    #[test]
    fn a_time_that_could_mean_two_things_is_refused() {
        for text in [
            "2026-10-25 02:30:00",
            "2026-03-29 02:30:00",
            "2026-09-03",
            "2026-09-03 14",
            "14:00:00",
            "2026-09-03 14:00:00 CST",
            "2026-09-03T14:00:00[Asia/Shanghai]",
            "1788436800",
            "1960-01-01 00:00:00",
            "",
        ] {
            assert!(parse_in(&berlin(), text).is_err(), "{text}");
        }
        assert!(parse_in(&berlin(), "2026-10-25 02:30:00 +01:00").is_ok());
    }
}
