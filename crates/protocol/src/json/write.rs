//! Compact JSON output.

use std::fmt::Write;

use bytes::Bytes;
use serde::Serialize;

/// Appends `text` as a quoted JSON string. Only quotes, backslashes and control characters are escaped.
pub fn push_string(out: &mut String, text: &str) {
    out.push('"');
    let mut plain_from = 0;
    for (at, byte) in text.bytes().enumerate() {
        let short = match byte {
            b'"' => "\\\"",
            b'\\' => "\\\\",
            b'\n' => "\\n",
            b'\r' => "\\r",
            b'\t' => "\\t",
            0x08 => "\\b",
            0x0c => "\\f",
            0..=0x1f => "",
            _ => continue,
        };
        out.push_str(&text[plain_from..at]);
        plain_from = at + 1;
        if short.is_empty() {
            write!(out, "\\u{byte:04X}").expect("writing to a string never fails");
        } else {
            out.push_str(short);
        }
    }
    out.push_str(&text[plain_from..]);
    out.push('"');
}

/// Serializes a body as compact JSON.
///
/// # Panics
/// Panics if the type has non-string keys or fails to serialize. No type in this crate does.
pub fn to_bytes(body: &impl Serialize) -> Bytes {
    let text = serde_json::to_vec(body).expect("bodies have string keys and always serialize");
    Bytes::from(text)
}

/// Appends a map whose keys are objects: `{{"brokerName":"b","queueId":0,"topic":"T"}:1,…}`.
///
/// This is not valid JSON, so `serde_json` cannot write it. The output has no spaces, because the Go client
/// splits it by hand.
///
/// # Panics
/// Panics like [`to_bytes`].
pub fn write_queue_map<K: Serialize, V: Serialize>(
    out: &mut String,
    entries: impl IntoIterator<Item = (K, V)>,
) {
    out.push('{');
    for (index, (key, value)) in entries.into_iter().enumerate() {
        if index > 0 {
            out.push(',');
        }
        out.push_str(&serde_json::to_string(&key).expect("keys have string names and always serialize"));
        out.push(':');
        out.push_str(&serde_json::to_string(&value).expect("values have string keys and always serialize"));
    }
    out.push('}');
}
