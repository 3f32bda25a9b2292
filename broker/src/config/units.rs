//! Counts and times, as properties and topic attributes spell them.

pub const HOUR_MS: u64 = 3_600_000;

/// Parses a positive number. Zero could mean "nothing" as well as "no limit".
pub fn parse_count(text: &str) -> Option<u64> {
    // JSON readers hold numbers in an `i64`.
    text.parse::<i64>().ok().filter(|count| *count > 0).map(i64::unsigned_abs)
}

/// Parses `90s`, `15m`, `6h`, `30d` or `forever` to milliseconds. A bare number or a capital `M` could mean much more.
pub fn parse_time(text: &str) -> Option<u64> {
    if text == "forever" {
        return Some(u64::MAX);
    }
    let units = [('s', 1_000), ('m', 60_000), ('h', HOUR_MS), ('d', 24 * HOUR_MS)];
    units.into_iter().find_map(|(unit, ms)| parse_count(text.strip_suffix(unit)?)?.checked_mul(ms))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_time_needs_a_positive_number_and_a_unit() {
        assert_eq!(["90s", "2d", "forever"].map(parse_time), [90_000, 48 * HOUR_MS, u64::MAX].map(Some));
        for text in ["", "72", "0s", "-1h", "6M", "1.5h", "5ms", "d", "999999999999999d", "６h"] {
            assert_eq!(parse_time(text), None, "{text}");
        }
    }
}
