//! Messages as lines of JSON, the format in which the admin tool and the console export and import them.

use std::collections::BTreeMap;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use protocol::command::dead_letter::{DELIVERY_PROPERTIES, original_topic};
use protocol::command::lite;
use protocol::message::properties;
use protocol::names;
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;
use serde_json::{Map, Value};

use crate::message::Message;
use crate::received::ReceivedMessage;

/// The properties that identify one stored message, or that a client or broker adds to every send.
const SEND_PROPERTIES: [&str; 12] = [
    properties::UNIQ_KEY,
    properties::ORIGIN_MESSAGE_ID,
    properties::WAIT,
    properties::CLUSTER,
    properties::MSG_REGION,
    properties::TRACE_SWITCH,
    properties::PRODUCER_GROUP,
    properties::TRANSACTION_ID,
    properties::INNER_NUM,
    properties::INNER_BASE,
    properties::BORN_HOST,
    properties::BORN_TIMESTAMP,
];

/// The members that describe where and when a message was stored. They are written, and ignored when read.
const PLACE_MEMBERS: [&str; 10] = [
    "msgId",
    "offsetMsgId",
    "topic",
    "originalTopic",
    "brokerName",
    "queueId",
    "queueOffset",
    "bornTimestampMs",
    "storeTimestampMs",
    "reconsumeTimes",
];

/// The reason why a line is not a message.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum JsonLineError {
    /// The line is not a JSON object, or a member has the wrong type.
    #[error("{}", describe_syntax(.0))]
    Syntax(#[from] serde_json::Error),
    /// The object has a member that the format does not define.
    #[error(
        "unknown member {0:?}; expected body or bodyBase64, and optionally tags, keys, flag and properties"
    )]
    UnknownMember(String),
    /// The object has no body, or two.
    #[error("expected exactly one of the members body and bodyBase64")]
    Body,
    /// `bodyBase64` is malformed.
    #[error("bodyBase64 is not base64: {0}")]
    Base64(String),
    /// The body could not be decompressed when the line was written.
    #[error("the exported body is damaged: {0}")]
    Damaged(String),
    /// A property is an array or an object.
    #[error("property {0:?} is not a string, a number or a boolean")]
    Property(String),
    /// A property has an empty value, which clients cannot send.
    #[error("property {0:?} is empty, and cannot be sent; remove it, or set it to null")]
    EmptyProperty(String),
}

/// Leaves out serde's line number, which is always 1.
fn describe_syntax(error: &serde_json::Error) -> String {
    let problem = if error.is_data() { "unexpected value" } else { "expected one JSON object on each line" };
    format!("{problem}: {}", error.to_string().replace(" at line 1 column ", " at column "))
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase", expecting = "an object")]
struct JsonLine {
    body: Option<String>,
    body_base64: Option<String>,
    body_error: Option<String>,
    #[serde(alias = "tag")]
    tags: Option<String>,
    #[serde(alias = "key")]
    keys: Option<Keys>,
    flag: Option<i32>,
    properties: Option<BTreeMap<String, Box<RawValue>>>,
    #[serde(flatten)]
    rest: Map<String, Value>,
}

#[derive(Deserialize)]
#[serde(untagged, expecting = "keys must be a string or an array of strings")]
enum Keys {
    Text(String),
    List(Vec<String>),
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct WrittenLine<'a> {
    msg_id: String,
    offset_msg_id: String,
    topic: &'a str,
    broker_name: &'a str,
    queue_id: i32,
    queue_offset: i64,
    born_timestamp_ms: i64,
    store_timestamp_ms: i64,
    reconsume_times: i32,
    tags: Option<&'a str>,
    keys: Option<&'a str>,
    flag: i32,
    properties: BTreeMap<&'a str, &'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    original_topic: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    body_error: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    body: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    body_base64: Option<String>,
}

impl ReceivedMessage {
    /// The message as one line of JSON, without a newline. A body that is not text is in `bodyBase64`.
    pub fn to_json_line(&self) -> String {
        let mut others: BTreeMap<_, _> =
            self.properties.iter().map(|(name, value)| (&**name, &**value)).collect();
        let is_copy =
            [names::DLQ_PREFIX, names::RETRY_PREFIX].iter().any(|p| self.queue.topic.starts_with(p));
        let body = std::str::from_utf8(&self.body).ok().filter(|text| is_text(text));
        let line = WrittenLine {
            msg_id: self.msg_id(),
            offset_msg_id: self.offset_msg_id(),
            topic: &self.queue.topic,
            broker_name: &self.queue.broker_name,
            queue_id: self.queue.queue_id,
            queue_offset: self.queue_offset,
            born_timestamp_ms: self.born_timestamp_ms,
            store_timestamp_ms: self.store_timestamp_ms,
            reconsume_times: self.reconsume_times,
            tags: others.remove(properties::TAGS),
            keys: others.remove(properties::KEYS),
            flag: self.flag,
            properties: others,
            original_topic: self.property(properties::RETRY_TOPIC).filter(|_| is_copy).map(original_topic),
            body_error: self.body_error.as_deref(),
            body,
            body_base64: body.is_none().then(|| BASE64.encode(&self.body)),
        };
        serde_json::to_string(&line).unwrap_or_default()
    }
}

/// Whether valid UTF-8 is meant as text. Escaping control characters would make a line up to six times as long.
fn is_text(body: &str) -> bool {
    if body.bytes().fold(u8::MAX, u8::min) >= b' ' {
        return true; // this scan is vectorized
    }
    let escapes = body.bytes().filter(|byte| *byte < b' ' && !byte.is_ascii_whitespace()).count();
    !body.contains('\0') && escapes <= body.len() / 8
}

impl Message {
    /// Reads a line that [`ReceivedMessage::to_json_line`] wrote, or an object with only some of its members,
    /// as a new message for `topic`. Its id, delays and other properties that belong to the broker are dropped.
    ///
    /// # Errors
    /// See [`JsonLineError`].
    pub fn from_json_line(topic: &str, line: &[u8]) -> Result<Self, JsonLineError> {
        let line: JsonLine = serde_json::from_slice(line)?;
        if let Some(name) = line.rest.keys().find(|name| !PLACE_MEMBERS.contains(&name.as_str())) {
            return Err(JsonLineError::UnknownMember(name.clone()));
        }
        let body = match (line.body_error, line.body, line.body_base64) {
            (Some(error), ..) => return Err(JsonLineError::Damaged(error)),
            (None, Some(text), None) => text.into_bytes(),
            (None, None, Some(text)) => {
                BASE64.decode(text).map_err(|error| JsonLineError::Base64(error.to_string()))?
            }
            _ => return Err(JsonLineError::Body),
        };
        let mut message = Self::new(topic, body).with_flag(line.flag.unwrap_or(0));
        for (name, value) in line.properties.into_iter().flatten() {
            if name == properties::INNER_MULTI_DISPATCH {
                // The broker derives a lite topic's queue from the topic that the message is sent to.
                let list = serde_json::from_str::<Option<String>>(value.get())?.unwrap_or_default();
                let queues: Vec<_> =
                    list.split_terminator(',').filter(|queue| lite::parent_of(queue).is_none()).collect();
                if !queues.is_empty() {
                    message = message.with_property(name, queues.join(","));
                }
                continue;
            }
            if DELIVERY_PROPERTIES.contains(&name.as_str()) || SEND_PROPERTIES.contains(&name.as_str()) {
                continue;
            }
            // A number keeps its text, which a float would round or reformat.
            message = match value.get().as_bytes() {
                b"null" => message,
                br#""""# => return Err(JsonLineError::EmptyProperty(name)),
                [b'"', ..] => message.with_property(name, serde_json::from_str::<String>(value.get())?),
                [b'[' | b'{', ..] => return Err(JsonLineError::Property(name)),
                _ => message.with_property(name, value.get()),
            };
        }
        if let Some(tags) = line.tags {
            message = message.with_tag(tags);
        }
        Ok(match line.keys {
            Some(Keys::Text(keys)) => message.with_keys([keys]),
            Some(Keys::List(keys)) => message.with_keys(keys),
            None => message,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::received::tests::tagged;

    #[test]
    fn a_message_survives_a_round_trip_without_the_brokers_properties() {
        for body in [&b"two\nlines \x1b[2J"[..], b"\xff\x00\xfe", "中文".as_bytes()] {
            let mut stored = ReceivedMessage { body: body.to_vec().into(), flag: 7, ..tagged(3, "", "TagA") };
            let added =
                [("KEYS", "a b"), ("color", "red"), ("UNIQ_KEY", "1"), ("DELAY", "3"), ("TRAN_MSG", "true")];
            stored.properties.extend(added.map(|(name, value)| (name.to_owned(), value.to_owned())));
            let line = stored.to_json_line();
            assert!(!line.contains(char::is_control), "{line}");
            let expected = Message::new("U", body.to_vec()).with_tag("TagA").with_keys(["a", "b"]);
            let expected = expected.with_flag(7).with_property("color", "red");
            assert_eq!(Message::from_json_line("U", line.as_bytes()).unwrap(), expected);
        }
    }

    #[test]
    fn a_bad_line_is_named() {
        for (line, reason) in [
            ("{", "one JSON object"),
            ("\"text\"", "expected an object"),
            (r#"{"orderId":1}"#, "unknown member \"orderId\""),
            (r#"{"tags":"A"}"#, "exactly one of"),
            (r#"{"body":"a","bodyBase64":"YQ=="}"#, "exactly one of"),
            (r#"{"body":{"a":1}}"#, "unexpected value: invalid type: map, expected a string at column"),
            (r#"{"bodyBase64":"!"}"#, "not base64"),
            (r#"{"bodyBase64":"YQ==","bodyError":"corrupt"}"#, "damaged"),
            (r#"{"body":"a","properties":{"p":[]}}"#, "property \"p\""),
        ] {
            let error = Message::from_json_line("T", line.as_bytes()).unwrap_err().to_string();
            assert!(error.contains(reason), "{line}: {error}");
        }
    }

    #[test]
    fn the_queue_of_a_lite_topic_is_left_to_the_broker() {
        for (list, kept) in [("%LMQ%$P$a", None), ("%LMQ%b,%LMQ%$P$a", Some("%LMQ%b"))] {
            let line = format!(r#"{{"body":"x","properties":{{"INNER_MULTI_DISPATCH":"{list}"}}}}"#);
            let message = Message::from_json_line("T", line.as_bytes()).unwrap();
            assert_eq!(message.property(properties::INNER_MULTI_DISPATCH), kept);
        }
    }

    #[test]
    fn numbers_keep_their_text() {
        for number in ["202612270815001234567", "19.90", "1e3", "-0"] {
            let line = format!(r#"{{"body":"x","properties":{{"n": {number} }}}}"#);
            assert_eq!(Message::from_json_line("T", line.as_bytes()).unwrap().property("n"), Some(number));
        }
    }

    #[test]
    fn an_empty_property_is_not_dropped() {
        let error = Message::from_json_line("T", br#"{"body":"a","properties":{"note":""}}"#).unwrap_err();
        assert!(matches!(error, JsonLineError::EmptyProperty(name) if name == "note"));
    }
}
