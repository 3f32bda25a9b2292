//! Character sets for printing message bodies.

use std::str::FromStr;

use data_encoding::HEXLOWER;
use encoding_rs::{Encoding, UTF_8, UTF_16BE};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Charset(&'static Encoding);

impl Default for Charset {
    fn default() -> Self {
        Self(UTF_8)
    }
}

impl FromStr for Charset {
    type Err = String;

    fn from_str(name: &str) -> Result<Self, Self::Err> {
        let encoding = match name.trim().to_ascii_uppercase().as_str() {
            // Java means another encoding by these than the web does.
            "UTF-16" => Some(UTF_16BE),
            "US-ASCII" | "ASCII" => Some(UTF_8),
            name => Encoding::for_label_no_replacement(name.as_bytes()),
        };
        encoding.map(Self).ok_or_else(|| "expected a character set, such as UTF-8, GBK or UTF-16".to_owned())
    }
}

impl Charset {
    /// Decodes the body, or shows it as hexadecimal if it is not valid in this encoding.
    pub(crate) fn decode(self, body: &[u8]) -> String {
        match self.0.decode(body) {
            (text, _, false) => text.into_owned(),
            _ => format!("0x{}", HEXLOWER.encode(body)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn decode(name: &str, body: &[u8]) -> String {
        name.parse::<Charset>().unwrap().decode(body)
    }

    #[test]
    fn a_binary_body_is_shown_as_hex() {
        assert_eq!(decode("utf-8", "Grüße".as_bytes()), "Grüße");
        assert_eq!(decode("UTF-8", &[0xff, 0x00]), "0xff00");
        assert_eq!(decode("UTF-16", &[0x00]), "0x00");
    }

    #[test]
    fn other_encodings_are_read() {
        assert_eq!(decode("ISO-8859-1", &[0x47, 0xfc]), "Gü");
        assert_eq!(decode("UTF-16", &[0x4e, 0x2d]), "中");
        assert_eq!(decode("UTF-16", &[0xff, 0xfe, 0x2d, 0x4e]), "中");
        assert_eq!(decode("UTF-16LE", &[0x2d, 0x4e]), "中");
        assert_eq!(decode("GBK", &[0xd6, 0xd0]), "中");
        assert!("oars".parse::<Charset>().unwrap_err().contains("UTF-8"));
    }
}
