//! Messages as consumers receive them.

use std::collections::BTreeMap;
use std::net::SocketAddr;

use bytes::Bytes;
use protocol::message::{self, MessageView, UnitError, id, properties};

use crate::message::BODY_BYTES_MAX;
use crate::queue::MessageQueue;

/// The maximum size of a decompressed body.
pub(crate) const DECOMPRESSED_BYTES_MAX: usize = 4 * BODY_BYTES_MAX;

/// A stored message, as received by a consumer or returned by a query.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ReceivedMessage {
    /// The topic it was sent to. For a redelivered message, this is the original topic, not the retry topic.
    pub topic: String,
    /// The queue that the message was pulled from.
    pub queue: MessageQueue,
    /// Its offset in that queue.
    pub queue_offset: i64,
    /// Its offset in the commitlog.
    pub commitlog_offset: i64,
    /// The decompressed body, or the stored bytes if [`body_error`](Self::body_error) is set.
    pub body: Bytes,
    /// The error, if the body is marked as compressed but could not be decompressed.
    pub body_error: Option<String>,
    /// The properties, including system properties.
    pub properties: BTreeMap<String, String>,
    /// The application-defined flag.
    pub flag: i32,
    /// The system flag; see [`protocol::message::sys_flag`].
    pub sys_flag: i32,
    /// The send time, in milliseconds since the epoch by the producer's clock.
    pub born_timestamp_ms: i64,
    /// The producer's address.
    pub born_host: SocketAddr,
    /// The store time, in milliseconds since the epoch by the leader's clock.
    pub store_timestamp_ms: i64,
    /// The address of the node that stored it.
    pub store_host: SocketAddr,
    /// The number of earlier deliveries that failed.
    pub reconsume_times: i32,
    /// The size of the stored unit.
    pub stored_bytes: usize,
    /// Checksum of the stored body.
    pub body_crc: i32,
    /// For a transactional message, the commitlog offset of its half message.
    pub prepared_transaction_offset: i64,
}

impl ReceivedMessage {
    /// The producer-assigned unique key, or the offset message id if there is none.
    pub fn msg_id(&self) -> String {
        self.property(properties::UNIQ_KEY).map_or_else(|| self.offset_msg_id(), str::to_owned)
    }

    /// The broker-assigned id, which encodes the store host and the commitlog offset.
    pub fn offset_msg_id(&self) -> String {
        id::offset_message_id(self.store_host, self.commitlog_offset)
    }

    /// Returns the value of a property.
    pub fn property(&self, name: &str) -> Option<&str> {
        self.properties.get(name).map(String::as_str)
    }

    /// The tag.
    pub fn tag(&self) -> Option<&str> {
        self.property(properties::TAGS)
    }

    /// The keys.
    pub fn keys(&self) -> impl Iterator<Item = &str> {
        self.property(properties::KEYS).unwrap_or_default().split_whitespace()
    }

    /// Converts a unit pulled from `broker_name`. A body that cannot be decompressed is passed on as it is,
    /// with the error, because failing would block the queue forever.
    pub(crate) fn from_unit(view: &MessageView<'_>, broker_name: &str) -> Self {
        let (body, body_error) = match message::decompress(view.body, view.sys_flag, DECOMPRESSED_BYTES_MAX) {
            Ok(body) => (Bytes::copy_from_slice(&body), None),
            Err(error) => (Bytes::copy_from_slice(view.body), Some(error.to_string())),
        };
        let properties = properties::to_map(&view.properties);
        let is_retry = view.topic.starts_with(protocol::names::RETRY_PREFIX);
        let original_topic = properties.get(properties::RETRY_TOPIC).filter(|_| is_retry);
        Self {
            topic: original_topic.cloned().unwrap_or_else(|| view.topic.to_owned()),
            queue: MessageQueue::new(view.topic, broker_name, view.queue_id),
            queue_offset: view.queue_offset,
            commitlog_offset: view.physical_offset,
            body,
            body_error,
            flag: view.flag,
            sys_flag: view.sys_flag,
            born_timestamp_ms: view.born_timestamp_ms,
            born_host: view.born_host,
            store_timestamp_ms: view.store_timestamp_ms,
            store_host: view.store_host,
            reconsume_times: view.reconsume_times,
            stored_bytes: view.unit_bytes(),
            body_crc: view.body_crc,
            prepared_transaction_offset: view.prepared_transaction_offset,
            properties,
        }
    }

    /// Decodes the concatenated units of a pull or query response.
    pub(crate) fn decode_all(units: &[u8], broker_name: &str) -> Result<Vec<Self>, UnitError> {
        let mut messages = Vec::new();
        for unit in message::walk(units) {
            messages.push(Self::from_unit(&message::parse(unit?)?, broker_name));
        }
        Ok(messages)
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use bytes::BytesMut;
    use protocol::message::{UnitFields, encode_unit, seal_unit, sys_flag};

    use super::*;

    /// A message of topic `T`, queue 0.
    pub(crate) fn message(queue_offset: i64, body: &'static str) -> ReceivedMessage {
        tagged(queue_offset, body, "")
    }

    /// Like `message`, with a tag.
    pub(crate) fn tagged(queue_offset: i64, body: &'static str, tag: &str) -> ReceivedMessage {
        let unit = unit("T", body.as_bytes(), &format!("TAGS\u{1}{tag}\u{2}"), queue_offset, 0);
        ReceivedMessage::decode_all(&unit, "b").unwrap().remove(0)
    }

    fn unit(topic: &str, body: &[u8], properties: &str, queue_offset: i64, sys_flag: i32) -> BytesMut {
        let host = "10.0.0.1:10911".parse().unwrap();
        let fields = UnitFields {
            topic,
            queue_id: 0,
            flag: 0,
            sys_flag,
            born_timestamp_ms: 1,
            born_host: host,
            store_host: host,
            reconsume_times: 0,
            prepared_transaction_offset: 0,
            body,
            properties,
        };
        let mut unit = BytesMut::new();
        encode_unit(&fields, &mut unit).unwrap();
        seal_unit(&mut unit, queue_offset, 48, 2);
        unit
    }

    #[test]
    fn msg_id_falls_back_to_the_offset_message_id() {
        assert_eq!(message(7, "x").msg_id(), "0A00000100002A9F0000000000000030");
        let unit = unit("T", b"x", "UNIQ_KEY\u{1}mine\u{2}", 0, 0);
        assert_eq!(ReceivedMessage::decode_all(&unit, "b").unwrap()[0].msg_id(), "mine");
    }

    #[test]
    fn a_redelivered_message_has_its_original_topic() {
        let unit = unit("%RETRY%g", b"x", "RETRY_TOPIC\u{1}T\u{2}", 3, 0);
        let message = ReceivedMessage::decode_all(&unit, "b").unwrap().remove(0);
        assert_eq!((message.topic.as_str(), message.queue.topic.as_str()), ("T", "%RETRY%g"));
    }

    #[test]
    fn compressed_bodies_are_decompressed() {
        let body = protocol::compression::deflate(&[b'a'; 900]);
        let unit = unit("T", &body, "", 0, sys_flag::COMPRESSED);
        assert_eq!(ReceivedMessage::decode_all(&unit, "b").unwrap()[0].body, [b'a'; 900].as_slice());
    }

    /// One bad message must not stall the queue.
    #[test]
    fn a_body_that_fails_to_decompress_is_delivered_raw() {
        let mut units = unit("T", b"before", "", 0, 0);
        units.extend_from_slice(&unit("T", b"plain all the same", "", 1, sys_flag::COMPRESSED));
        units.extend_from_slice(&unit("T", b"after", "", 2, 0));
        let messages = ReceivedMessage::decode_all(&units, "b").unwrap();
        let bodies: Vec<_> = messages.iter().map(|message| &message.body[..]).collect();
        assert_eq!(bodies, [&b"before"[..], b"plain all the same", b"after"]);
        assert_eq!(messages.iter().filter(|message| message.body_error.is_some()).count(), 1);
        assert!(messages[1].body_error.is_some());
    }

    #[test]
    fn a_truncated_response_is_an_error() {
        let unit = unit("T", b"x", "", 0, 0);
        assert!(ReceivedMessage::decode_all(&unit[..unit.len() - 1], "b").is_err());
    }
}
