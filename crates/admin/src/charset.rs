//! Character sets for printing message bodies.

use std::fmt::Write;
use std::str::FromStr;

/// The supported encodings: those that need no lookup tables.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum Charset {
    /// UTF-8, which includes ASCII.
    #[default]
    Utf8,
    /// ISO-8859-1: one byte per character.
    Latin1,
    /// UTF-16, big-endian unless a byte order mark says otherwise.
    Utf16,
    /// UTF-16, little-endian.
    Utf16Le,
}

impl FromStr for Charset {
    type Err = String;

    fn from_str(name: &str) -> Result<Self, Self::Err> {
        match name.trim().to_ascii_uppercase().as_str() {
            "UTF-8" | "UTF8" | "US-ASCII" | "ASCII" => Ok(Self::Utf8),
            "ISO-8859-1" | "LATIN1" => Ok(Self::Latin1),
            "UTF-16" | "UTF-16BE" => Ok(Self::Utf16),
            "UTF-16LE" => Ok(Self::Utf16Le),
            _ => Err("expected UTF-8, US-ASCII, ISO-8859-1, UTF-16, UTF-16BE or UTF-16LE".to_owned()),
        }
    }
}

impl Charset {
    /// Decodes the body, falling back to hexadecimal if it is not valid in this encoding.
    pub(crate) fn decode(self, body: &[u8]) -> String {
        let text = match self {
            Self::Utf8 => std::str::from_utf8(body).ok().map(str::to_owned),
            Self::Latin1 => Some(body.iter().map(|byte| char::from(*byte)).collect()),
            Self::Utf16 => match body {
                [0xff, 0xfe, rest @ ..] => utf16(rest, little_endian),
                [0xfe, 0xff, rest @ ..] => utf16(rest, u16::from_be_bytes),
                all => utf16(all, u16::from_be_bytes),
            },
            Self::Utf16Le => utf16(body, little_endian),
        };
        text.unwrap_or_else(|| hex(body))
    }
}

fn utf16(body: &[u8], unit: impl Fn([u8; 2]) -> u16) -> Option<String> {
    let (pairs, rest) = body.as_chunks::<2>();
    if !rest.is_empty() {
        return None;
    }
    char::decode_utf16(pairs.iter().map(|pair| unit(*pair))).collect::<Result<_, _>>().ok()
}

fn little_endian(pair: [u8; 2]) -> u16 {
    u16::from_be_bytes(pair).swap_bytes()
}

fn hex(body: &[u8]) -> String {
    body.iter().fold(String::from("0x"), |mut text, byte| {
        write!(text, "{byte:02x}").expect("writing to a string never fails");
        text
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_binary_body_is_shown_as_hex() {
        assert_eq!(Charset::Utf8.decode("Grüße".as_bytes()), "Grüße");
        assert_eq!(Charset::Utf8.decode(&[0xff, 0x00]), "0xff00");
        assert_eq!(Charset::Utf16.decode(&[0x00]), "0x00");
    }

    #[test]
    fn other_encodings_are_read() {
        assert_eq!(Charset::Latin1.decode(&[0x47, 0xfc]), "Gü");
        assert_eq!(Charset::Utf16.decode(&[0x4e, 0x2d]), "中");
        assert_eq!(Charset::Utf16.decode(&[0xff, 0xfe, 0x2d, 0x4e]), "中");
        assert_eq!(Charset::Utf16Le.decode(&[0x2d, 0x4e]), "中");
    }

    #[test]
    fn java_charset_names_are_case_insensitive() {
        assert_eq!("utf-8".parse(), Ok(Charset::Utf8));
        assert_eq!("ISO-8859-1".parse(), Ok(Charset::Latin1));
        assert!("GBK".parse::<Charset>().unwrap_err().contains("UTF-8"));
    }
}
