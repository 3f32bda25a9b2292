//! Recall of delayed messages: request 370 and its handle. Source: Java's `RecallMessageHandle`.

use thiserror::Error;

use super::header;

header! {
    /// Request 370: recalls a message that has not been delivered yet.
    pub struct RecallMessage {
        /// The producer group.
        pub producer_group: Option<String> => "producerGroup",
        /// The topic that it was sent to.
        pub topic: String => "topic",
        /// The handle from the send response.
        pub recall_handle: String => "recallHandle",
        /// The broker group that stored the message.
        pub broker_name: Option<String> => "bname",
    }
}

const VERSION: &str = "v1";

/// Identifies a delayed message for recall. The send response carries it as the Base64 of
/// `v1 topic broker-name time unique-key`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RecallHandle {
    /// The topic that it was sent to.
    pub topic: String,
    /// The broker group that stored the message.
    pub broker_name: String,
    /// A time just after the delivery time, in milliseconds.
    pub timestamp_ms: u64,
    /// The message's unique key.
    pub unique_key: String,
}

/// The text is not a valid recall handle. The message matches Java's.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
#[error("recall handle is invalid")]
pub struct HandleError;

impl RecallHandle {
    /// Encodes the handle for the client.
    pub fn encode(&self) -> String {
        let Self { topic, broker_name, timestamp_ms, unique_key } = self;
        base64_encode(format!("{VERSION} {topic} {broker_name} {timestamp_ms} {unique_key}").as_bytes())
    }

    /// Decodes a handle.
    ///
    /// # Errors
    /// Fails if `text` is not a valid handle.
    pub fn decode(text: &str) -> Result<Self, HandleError> {
        let bytes = base64_decode(text).ok_or(HandleError)?;
        let text = String::from_utf8(bytes).map_err(|_| HandleError)?;
        let mut parts = text.splitn(5, ' ');
        let mut next = || parts.next().map(str::to_owned).ok_or(HandleError);
        if next()? != VERSION {
            return Err(HandleError);
        }
        let (topic, broker_name) = (next()?, next()?);
        let timestamp_ms = next()?.parse().map_err(|_| HandleError)?;
        Ok(Self { topic, broker_name, timestamp_ms, unique_key: next()? })
    }
}

/// Letters of the form for URLs.
const LETTERS: &[u8; 64] = b"ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789-_";
const PADDING: char = '=';
const BITS_A_LETTER: u32 = 6;

fn base64_encode(bytes: &[u8]) -> String {
    let mut text = String::with_capacity(bytes.len().div_ceil(3) * 4);
    for chunk in bytes.chunks(3) {
        let mut padded = [0; 4];
        padded[1..=chunk.len()].copy_from_slice(chunk);
        let bits = u32::from_be_bytes(padded);
        for letter in 0..4 {
            let value = bits >> (BITS_A_LETTER * (3 - letter)) & 0x3f;
            let is_there = letter as usize <= chunk.len();
            text.push(if is_there { char::from(LETTERS[value as usize]) } else { PADDING });
        }
    }
    text
}

/// With or without its padding; `None` for anything else.
fn base64_decode(text: &str) -> Option<Vec<u8>> {
    let letters = text.trim_end_matches(PADDING);
    let (mut bytes, mut bits, mut count) = (Vec::with_capacity(letters.len() * 3 / 4), 0_u32, 0);
    for letter in letters.bytes() {
        let value = LETTERS.iter().position(|known| *known == letter)?;
        bits = bits << BITS_A_LETTER | value as u32;
        count += BITS_A_LETTER;
        if count >= u8::BITS {
            count -= u8::BITS;
            bytes.push((bits >> count) as u8);
        }
    }
    Some(bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Recorded from RocketMQ 5.3.3.
    const RECORDED: &str =
        "djEgUmF3VCBicm9rZXItYSAxNzk1MjQ3OTQ3MDAxIEFBQUFBQUFBQUFBQUFBQUFBQUFBQUFBQUFBQUFBQUFB";

    #[test]
    fn a_handle_matches_the_java_brokers() {
        let handle = RecallHandle {
            topic: "RawT".into(),
            broker_name: "broker-a".into(),
            timestamp_ms: 1_795_247_947_001,
            unique_key: "A".repeat(32),
        };
        assert_eq!(handle.encode(), RECORDED);
        assert_eq!(RecallHandle::decode(RECORDED), Ok(handle));
    }

    #[test]
    fn invalid_handles_are_rejected() {
        for wrong in ["", "bm90IGEgaGFuZGxl", "!", "djEgYSBiIGMgZA==", "djI=", "\u{e4}"] {
            assert_eq!(RecallHandle::decode(wrong), Err(HandleError), "{wrong:?}");
        }
    }

    #[test]
    fn any_bytes_are_read_back_with_and_without_padding() {
        for length in 0..9 {
            let bytes: Vec<u8> = (0..length).map(|n| 255 - n * 31).collect();
            let text = base64_encode(&bytes);
            assert_eq!(text.len() % 4, 0);
            assert_eq!(base64_decode(&text), Some(bytes.clone()));
            assert_eq!(base64_decode(text.trim_end_matches('=')), Some(bytes));
        }
    }
}
