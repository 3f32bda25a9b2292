//! Base64 as RocketMQ's clients write it.

use ::base64::Engine as _;
use ::base64::alphabet::{STANDARD, URL_SAFE};
use ::base64::engine::{DecodePaddingMode, GeneralPurpose, GeneralPurposeConfig};

/// Encodes with padding, and decodes with or without it.
const LENIENT: GeneralPurposeConfig = GeneralPurposeConfig::new()
    .with_decode_padding_mode(DecodePaddingMode::Indifferent)
    .with_decode_allow_trailing_bits(true);
const STANDARD_ENGINE: GeneralPurpose = GeneralPurpose::new(&STANDARD, LENIENT);
const URL_SAFE_ENGINE: GeneralPurpose = GeneralPurpose::new(&URL_SAFE, LENIENT);

/// Encodes with the standard alphabet.
pub(crate) fn to_base64(bytes: &[u8]) -> String {
    STANDARD_ENGINE.encode(bytes)
}

/// Encodes with the URL-safe alphabet.
pub(crate) fn to_url_safe_base64(bytes: &[u8]) -> String {
    URL_SAFE_ENGINE.encode(bytes)
}

/// Decodes either alphabet.
pub(crate) fn from_base64(text: &str) -> Option<Vec<u8>> {
    STANDARD_ENGINE.decode(text).or_else(|_| URL_SAFE_ENGINE.decode(text)).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn both_alphabets_decode_with_and_without_padding() {
        for (text, bytes) in
            [("", &b""[..]), ("TQ==", b"M"), ("TWE", b"Ma"), ("/+8=", b"\xff\xef"), ("_-8", b"\xff\xef")]
        {
            assert_eq!(from_base64(text).as_deref(), Some(bytes), "{text}");
        }
        assert_eq!(to_base64(b"\xff\xef"), "/+8=");
        assert_eq!(to_url_safe_base64(b"\xff\xef"), "_-8=");
    }
}
