//! Self-checking bodies for test messages, which identify their message and send attempt.
//!
//! A body is `value attempt padding checksum`: ASCII words separated by single spaces. The checksum covers
//! everything before it.

use protocol::message::{UnitError, body_crc};

/// A decoded body.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Body {
    /// The message's unique value.
    pub value: String,
    /// The unique ID of the send attempt.
    pub attempt: String,
}

/// A body is corrupt, or was not written by [`encode`].
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum BodyError {
    /// The body is not valid UTF-8.
    #[error("the body is not text")]
    NotText,
    /// It is a single word.
    #[error("the body has no checksum")]
    NoChecksum,
    /// The checksum does not match.
    #[error("the body's stored checksum is {stored}, but the computed one is {computed}")]
    Checksum {
        /// The checksum in the body.
        stored: String,
        /// The checksum of the body's bytes.
        computed: String,
    },
    /// The checksum matches, but the value or the attempt is missing.
    #[error("the body has too few words")]
    TooFewWords,
    /// The stored message failed its own CRC check.
    #[error(transparent)]
    Unit(#[from] UnitError),
}

/// Encodes a body of at least `bytes_min` bytes.
///
/// # Panics
/// If `value` or `attempt` is empty or contains whitespace.
pub fn encode(value: &str, attempt: &str, bytes_min: usize) -> Vec<u8> {
    for word in [value, attempt] {
        assert!(!word.is_empty() && !word.contains(char::is_whitespace), "{word:?} is not a word");
    }
    let words = value.len() + attempt.len() + " - ".len() + " 01234567".len();
    let padding = padding(attempt, bytes_min.saturating_sub(words));
    let content = format!("{value} {attempt} -{padding}");
    format!("{content} {:08x}", body_crc(content.as_bytes())).into_bytes()
}

/// The padding depends on the attempt, so that bytes from another message are detected.
fn padding(attempt: &str, bytes: usize) -> String {
    let first = attempt.bytes().fold(0_usize, |sum, byte| sum.wrapping_mul(31).wrapping_add(byte.into()));
    (0..bytes).map(|at| char::from(b'a' + ((first.wrapping_add(at)) % 26) as u8)).collect()
}

/// Decodes and verifies a body.
///
/// # Errors
/// If it is malformed or corrupt.
pub fn decode(body: &[u8]) -> Result<Body, BodyError> {
    let text = std::str::from_utf8(body).map_err(|_| BodyError::NotText)?;
    let (content, checksum) = text.rsplit_once(' ').ok_or(BodyError::NoChecksum)?;
    let computed = format!("{:08x}", body_crc(content.as_bytes()));
    if checksum != computed {
        return Err(BodyError::Checksum { stored: checksum.to_owned(), computed });
    }
    let mut words = content.split(' ').map(str::to_owned);
    match (words.next(), words.next()) {
        (Some(value), Some(attempt)) => Ok(Body { value, attempt }),
        _ => Err(BodyError::TooFewWords),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_body_round_trips_and_has_its_size() {
        for bytes in [0, 64, 1024] {
            let body = encode("3-17", "3-17.0", bytes);
            assert!(body.len() >= bytes && body.len() <= bytes.max(64), "{} of {bytes}", body.len());
            let expected = Body { value: "3-17".to_owned(), attempt: "3-17.0".to_owned() };
            assert_eq!(decode(&body), Ok(expected));
        }
    }

    #[test]
    fn one_changed_byte_is_noticed_wherever_it_is() {
        let body = encode("3-17", "3-17.0", 80);
        for at in 0..body.len() {
            let mut changed = body.clone();
            changed[at] ^= 1;
            assert!(decode(&changed).is_err(), "byte {at}");
        }
        assert!(decode(&body[..body.len() - 1]).is_err());
        assert!(decode(b"").is_err());
    }
}
