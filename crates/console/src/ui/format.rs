//! Numbers, sizes, durations and times as text. Times are in the node's time zone, like its log.

use std::fmt::Display;
use std::sync::LazyLock;

pub use admin::progress::bytes;
use jiff::Timestamp;
use jiff::tz::TimeZone;

use super::lang::Lang;

static ZONE: LazyLock<TimeZone> = LazyLock::new(TimeZone::system);

/// An integer with thousands separators: `81,220`.
pub fn count(number: impl Display) -> String {
    let text = number.to_string();
    let (sign, digits) = text.strip_prefix('-').map_or(("", text.as_str()), |digits| ("-", digits));
    let mut grouped = sign.to_owned();
    for (index, digit) in digits.chars().enumerate() {
        if index > 0 && (digits.len() - index) % 3 == 0 {
            grouped.push(',');
        }
        grouped.push(digit);
    }
    grouped
}

/// A measurement with about three significant digits: `0.25`, `12.5`, `1,204`.
pub fn decimal(number: f64) -> String {
    if number >= 100.0 {
        return count(number.round() as u64);
    }
    let digits = if number >= 1.0 { 1 } else { 2 };
    format!("{number:.digits$}").trim_end_matches('0').trim_end_matches('.').to_owned()
}

/// A rate: `12.5/s`.
pub fn rate(lang: Lang, per_second: f64) -> String {
    decimal(per_second) + lang.pick("/s", "/秒")
}

/// A duration in its largest sensible unit: `340 ms`, `12 s`, `5 min`, `3 h`, `2 d`.
pub fn duration(lang: Lang, ms: u64) -> String {
    let (amount, unit) = match ms / 1_000 {
        0 => (ms, lang.pick("ms", "毫秒")),
        seconds @ ..120 => (seconds, lang.pick("s", "秒")),
        seconds @ ..7_200 => (seconds / 60, lang.pick("min", "分钟")),
        seconds @ ..172_800 => (seconds / 3_600, lang.pick("h", "小时")),
        seconds => (seconds / 86_400, lang.pick("d", "天")),
    };
    format!("{} {unit}", count(amount))
}

/// The distance of a time from now: `5 min ago`, `in 12 s`.
pub fn relative(lang: Lang, at_ms: i64, now_ms: i64) -> String {
    let distance = duration(lang, at_ms.abs_diff(now_ms));
    match at_ms.saturating_sub(now_ms) {
        -999..=999 => tr!(lang, "just now", "刚刚"),
        ..-999 => tr!(lang, "{distance} ago", "{distance}前"),
        _ => tr!(lang, "in {distance}", "{distance}后"),
    }
}

fn strftime(at_ms: i64, pattern: &str) -> String {
    match Timestamp::from_millisecond(at_ms) {
        Ok(time) => time.to_zoned(ZONE.clone()).strftime(pattern).to_string(),
        Err(_) => format!("{at_ms} ms"), // out of range, so some client sent a bad timestamp
    }
}

/// A time in full: `2026-11-21 11:23:02.123`.
pub fn exact(at_ms: i64) -> String {
    strftime(at_ms, "%Y-%m-%d %H:%M:%S.%3f")
}

/// The time of day: `11:23:02`.
pub fn clock(at_ms: i64) -> String {
    strftime(at_ms, "%H:%M:%S")
}

/// The time of day, preceded by the date unless that is today.
pub fn short(at_ms: i64, now_ms: i64) -> String {
    let is_today = strftime(at_ms, "%F") == strftime(now_ms, "%F");
    strftime(at_ms, if is_today { "%H:%M:%S" } else { "%Y-%m-%d %H:%M:%S" })
}

/// The offset of the time zone: `UTC+08:00`.
pub fn zone(now_ms: i64) -> String {
    strftime(now_ms, "UTC%:z")
}

/// A time as the value of an `<input type="datetime-local">`.
pub fn input_time(at_ms: i64) -> String {
    strftime(at_ms, "%Y-%m-%dT%H:%M:%S")
}

/// A relative URL with a query: `url("topics", &[("name", topic)])`. Empty values are left out.
pub fn url(path: &str, query: &[(&str, &str)]) -> String {
    let pairs = query.iter().filter(|(_, value)| !value.is_empty());
    let query = form_urlencoded::Serializer::new(String::new()).extend_pairs(pairs).finish();
    let path = if path.is_empty() { "./" } else { path };
    if query.is_empty() { path.to_owned() } else { format!("{path}?{query}") }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_have_separators_and_units() {
        assert_eq!(
            [count(0), count(999), count(-81_220), count(1_000_000)],
            ["0", "999", "-81,220", "1,000,000"]
        );
        assert_eq!([0.0, 0.254, 10.0, 12.54, 1_204.4].map(decimal), ["0", "0.25", "10", "12.5", "1,204"]);
        assert_eq!([0, 1_536, 1 << 40].map(bytes), ["0 B", "1.50 KiB", "1.00 TiB"]);
        assert_eq!(
            [340, 119_000, 120_000].map(|ms| duration(Lang::English, ms)),
            ["340 ms", "119 s", "2 min"]
        );
        assert_eq!(relative(Lang::Chinese, 0, 5_000), "5 秒前");
    }

    #[test]
    fn times_round_trip_and_extreme_ones_are_still_shown() {
        let at_ms = 1_795_264_263_507;
        let parse_time = |text: &str| admin::time::parse(text, 0).ok();
        assert_eq!(parse_time(&exact(at_ms)), Some(at_ms));
        assert_eq!(parse_time(&input_time(at_ms)), Some(at_ms - 507));
        assert_eq!(parse_time("yesterday"), None);
        assert_eq!(exact(i64::MIN), format!("{} ms", i64::MIN));
        assert!(relative(Lang::English, i64::MIN, i64::MAX).ends_with(" d ago"));
    }

    #[test]
    fn names_stay_text_in_urls() {
        assert_eq!(url("topics", &[("name", "%DLQ%a&b"), ("page", "")]), "topics?name=%25DLQ%25a%26b");
    }
}
