//! Number parsing that follows Java's `Integer.valueOf`, `Long.valueOf` and `Double.valueOf`.

/// Longer strings are not treated as numbers, which bounds the cost of parsing.
const DIGITS_MAX: usize = 1_000;

/// Parses an optional sign and digits, with no surrounding whitespace.
pub fn integer<T: std::str::FromStr>(text: &str) -> Option<T> {
    (text.len() <= DIGITS_MAX).then(|| text.parse().ok()).flatten()
}

/// Parses a float, allowing surrounding whitespace and Java's type suffixes. Hexadecimal floats are not
/// supported.
pub fn double(text: &str) -> Option<f64> {
    let text = text.trim_matches(|c| c <= ' ');
    if text.len() > DIGITS_MAX {
        return None;
    }
    let (is_negative, digits) = match text.as_bytes().first()? {
        b'-' => (true, &text[1..]),
        b'+' => (false, &text[1..]),
        _ => (false, text),
    };
    let value = match digits {
        "NaN" => return Some(f64::NAN.copysign(1.0)),
        "Infinity" => f64::INFINITY,
        // Rust accepts more spellings of NaN and infinity than Java does, and would accept a second sign.
        _ if !digits.starts_with(|c: char| c.is_ascii_digit() || c == '.') => return None,
        _ => digits.strip_suffix(['f', 'F', 'd', 'D']).unwrap_or(digits).parse().ok()?,
    };
    Some(if is_negative { -value } else { value })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_are_read_as_java_reads_them() {
        for (text, value) in
            [("5", 5.0), (" 5.5\t", 5.5), ("-.5", -0.5), ("+5.", 5.0), ("1e3", 1000.0), ("7d", 7.0)]
        {
            assert_eq!(double(text), Some(value), "{text}");
        }
        assert_eq!(double("-Infinity"), Some(f64::NEG_INFINITY));
        assert!(double("NaN").unwrap().is_nan());
        for text in ["", " ", "-", ".", "inf", "nan", "infinity", "--5", "5 5", "0x10", "5dd", "1_000", "e5"]
        {
            assert_eq!(double(text), None, "{text}");
        }
        assert_eq!(integer::<i32>("+05"), Some(5));
        for text in ["", " 5", "5.0", "2147483648"] {
            assert_eq!(integer::<i32>(text), None, "{text}");
        }
        assert_eq!(double(&"1".repeat(1_001)), None);
    }
}
