//! The content of a message: who may see it, and its body as bounded text.

use std::collections::BTreeMap;
use std::fmt::Write as _;

use client::StoredMessage;
use protocol::message::{self, properties};
use protocol::names;

use crate::context::Context;

/// The most of a body that a page shows.
pub const SHOWN_BYTES_MAX: usize = 64 << 10;
const PREVIEW_CHARS: usize = 120;
/// A list does not decompress more than this for a preview.
const PREVIEW_BYTES_MAX: usize = 256 << 10;
/// Deeper JSON is not indented further, which bounds the size of the result.
const INDENT_MAX: usize = 12;

pub fn is_holding_topic(topic: &str) -> bool {
    names::HOLDING_TOPICS.contains(&topic)
}

/// The topic whose permissions protect a message.
pub fn real_topic(message: &StoredMessage) -> &str {
    let topic = message.head.queue.topic.as_str();
    message.head.property(properties::REAL_TOPIC).filter(|_| is_holding_topic(topic)).unwrap_or(topic)
}

/// Decides whose content the visitor may see, and asks the node only once for each topic.
pub struct ReadAccess<'a> {
    cx: &'a Context,
    decisions: BTreeMap<String, bool>,
}

impl<'a> ReadAccess<'a> {
    pub fn new(cx: &'a Context) -> Self {
        Self { cx, decisions: BTreeMap::new() }
    }

    pub fn allows(&mut self, message: &StoredMessage) -> bool {
        let topic = real_topic(message);
        *self.decisions.entry(topic.to_owned()).or_insert_with(|| self.cx.may_read(topic).is_ok())
    }

    /// A topic that was denied, if any.
    pub fn denied_topic(&self) -> Option<String> {
        self.decisions.iter().find(|(_, is_allowed)| !**is_allowed).map(|(topic, _)| topic.clone())
    }
}

/// The start of a text.
pub fn clip(text: &str) -> String {
    let mut chars = text.chars();
    let mut clipped: String = chars.by_ref().take(PREVIEW_CHARS).collect();
    clipped.extend(chars.next().map(|_| '…'));
    clipped
}

/// The start of a body, for a list.
pub enum Preview {
    Text(String),
    Binary,
    /// Too large to decompress for a list, or corrupt.
    Compressed,
}

impl Preview {
    pub fn of(message: &StoredMessage) -> Self {
        match message::decompress(&message.stored_body, message.head.sys_flag, PREVIEW_BYTES_MAX) {
            Ok(body) => text_prefix(&body, 4 * PREVIEW_CHARS + 4)
                .map(clip)
                .or_else(|| gbk_prefix(&body, 4 * PREVIEW_CHARS + 4).as_deref().map(clip))
                .map_or(Self::Binary, Self::Text),
            Err(_) => Self::Compressed,
        }
    }
}

/// Whether a property or the body contains `text`.
pub fn contains(message: &StoredMessage, text: &str) -> bool {
    let in_body = |body: &[u8]| body.utf8_chunks().any(|chunk| chunk.valid().contains(text));
    let in_gbk = |body: &[u8]| {
        str::from_utf8(body).is_err() && gbk_prefix(body, body.len()).is_some_and(|body| body.contains(text))
    };
    message.head.properties.iter().any(|(name, value)| name.contains(text) || value.contains(text))
        || message.body().is_ok_and(|body| in_body(&body) || in_gbk(&body))
}

/// At most `bytes_max` of a body, cut between characters; `None` if that part is not text.
fn text_prefix(body: &[u8], bytes_max: usize) -> Option<&str> {
    let prefix = body.get(..bytes_max).unwrap_or(body);
    let text = match str::from_utf8(prefix) {
        Err(error) if prefix.len() < body.len() && error.error_len().is_none() => {
            prefix.utf8_chunks().next()?.valid()
        }
        other => other.ok()?,
    };
    (!text.contains('\0')).then_some(text)
}

/// Like [`text_prefix`], for the default charset of Java on Chinese Windows. Most pairs of bytes are valid GBK, so
/// control characters are taken as a sign of binary data.
fn gbk_prefix(body: &[u8], bytes_max: usize) -> Option<String> {
    let decode = |len| {
        encoding_rs::GBK.decode_without_bom_handling_and_without_replacement(body.get(..len).unwrap_or(body))
    };
    let text = decode(bytes_max).or_else(|| (body.len() > bytes_max).then(|| decode(bytes_max - 1))?)?;
    text.chars()
        .all(|character| !character.is_control() || character.is_ascii_whitespace())
        .then(|| text.into_owned())
}

/// How a body is shown.
#[derive(Debug, PartialEq, Eq)]
pub enum BodyFormat {
    Text,
    Json,
    Gbk,
    Hex,
}

/// Renders the first [`SHOWN_BYTES_MAX`] of a body.
pub fn render(body: &[u8]) -> (BodyFormat, String) {
    let Some(text) = text_prefix(body, SHOWN_BYTES_MAX) else {
        return gbk_prefix(body, SHOWN_BYTES_MAX)
            .map_or_else(|| (BodyFormat::Hex, hex_dump(body)), |text| (BodyFormat::Gbk, text));
    };
    let is_json =
        text.trim_start().starts_with(['{', '[']) && serde_json::from_str::<serde_json::Value>(text).is_ok();
    if is_json { (BodyFormat::Json, indent_json(text)) } else { (BodyFormat::Text, text.to_owned()) }
}

/// Changes only the whitespace. Parsing and printing would round long numbers and drop repeated members.
fn indent_json(json: &str) -> String {
    let (mut out, mut depth, mut is_in_string, mut is_escaped) = (String::new(), 0_usize, false, false);
    let break_line = |out: &mut String, depth: usize| {
        out.push('\n');
        out.extend(std::iter::repeat_n("  ", depth.min(INDENT_MAX)));
    };
    let mut is_just_opened = false;
    for character in json.chars() {
        if is_in_string {
            out.push(character);
            is_in_string = is_escaped || character != '"';
            is_escaped = !is_escaped && character == '\\';
            continue;
        }
        if character.is_whitespace() {
            continue;
        }
        let is_closing = matches!(character, '}' | ']');
        depth = depth.saturating_sub(usize::from(is_closing));
        if is_just_opened != is_closing {
            break_line(&mut out, depth);
        }
        out.push(character);
        is_just_opened = matches!(character, '{' | '[');
        depth += usize::from(is_just_opened);
        match character {
            ',' => break_line(&mut out, depth),
            ':' => out.push(' '),
            _ => is_in_string = character == '"',
        }
    }
    out
}

fn hex_dump(body: &[u8]) -> String {
    const ROW_BYTES: usize = 16;
    let mut dump = String::new();
    for (row, bytes) in body.chunks(ROW_BYTES).take(SHOWN_BYTES_MAX / ROW_BYTES).enumerate() {
        let _ = write!(dump, "{:04x} ", row * ROW_BYTES);
        for byte in bytes {
            let _ = write!(dump, " {byte:02x}");
        }
        dump.push_str(&" ".repeat(3 * ROW_BYTES.saturating_sub(bytes.len()) + 2));
        dump.extend(bytes.iter().map(|byte| if byte.is_ascii_graphic() { char::from(*byte) } else { '.' }));
        dump.push('\n');
    }
    dump
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn json_is_indented_and_otherwise_unchanged() {
        let (format, text) = render(br#"{"id":12345678901234567890123,"a":[],"b":["x,\"{\\", 1.0]}"#);
        assert_eq!(format, BodyFormat::Json);
        let expected = "{\n  \"id\": 12345678901234567890123,\n  \"a\": [],\n  \"b\": [\n    \"x,\\\"{\\\\\",\n    1.0\n  ]\n}";
        assert_eq!(text, expected);
        assert_eq!(render(b"{no json").0, BodyFormat::Text);
    }

    #[test]
    fn a_long_body_is_cut_between_characters() {
        let (format, text) = render("中".repeat(SHOWN_BYTES_MAX).as_bytes());
        assert_eq!((format, text.len()), (BodyFormat::Text, SHOWN_BYTES_MAX - 1));
    }

    #[test]
    fn binary_is_a_hex_dump() {
        let (format, text) = render(b"\xffa\0");
        assert_eq!(
            (format, text.split_whitespace().collect::<Vec<_>>()),
            (BodyFormat::Hex, vec!["0000", "ff", "61", "00", ".a."])
        );
        assert_eq!(render(&vec![0xff; 1 << 20]).1.lines().count(), SHOWN_BYTES_MAX / 16);
    }
}
