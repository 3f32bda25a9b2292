//! Stored messages whose bodies are decompressed only on demand, for tools that must bound their memory.

use bytes::Bytes;
use protocol::command::dead_letter::original_topic;
use protocol::message::{self, DecompressError, MessageView, UnitError, properties};

use crate::received::{DECOMPRESSED_BYTES_MAX, ReceivedMessage};

/// A message with its body as the broker stores it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StoredMessage {
    /// Everything but the body, which is empty here.
    pub head: ReceivedMessage,
    /// The body, compressed if the system flag says so.
    pub stored_body: Bytes,
}

impl StoredMessage {
    /// The body, decompressed to at most 16 MiB.
    ///
    /// # Errors
    /// Fails if the compressed body is corrupt or larger than that.
    pub fn body(&self) -> Result<Bytes, DecompressError> {
        Ok(match message::decompress(&self.stored_body, self.head.sys_flag, DECOMPRESSED_BYTES_MAX)? {
            std::borrow::Cow::Borrowed(_) => self.stored_body.clone(),
            std::borrow::Cow::Owned(body) => body.into(),
        })
    }

    /// The message as a consumer receives it.
    pub fn to_received(&self) -> ReceivedMessage {
        self.clone().into()
    }

    /// For a retry or a dead letter, the topic that the message was first sent to.
    pub fn original_topic(&self) -> Option<&str> {
        self.head.property(properties::RETRY_TOPIC).map(original_topic)
    }

    /// Decodes the concatenated units of a response, without copying their bodies.
    pub(crate) fn decode_all(units: &Bytes, broker_name: &str) -> Result<Vec<Self>, UnitError> {
        let decode = |unit| {
            let view = message::parse(unit?)?;
            let (stored_body, sys_flag) = (units.slice_ref(view.body), view.sys_flag);
            let stored_bytes = view.unit_bytes();
            let head =
                ReceivedMessage::from_unit(&MessageView { body: &[], sys_flag: 0, ..view }, broker_name);
            Ok(Self { head: ReceivedMessage { sys_flag, stored_bytes, ..head }, stored_body })
        };
        message::walk(units).map(decode).collect()
    }
}

impl From<StoredMessage> for ReceivedMessage {
    fn from(stored: StoredMessage) -> Self {
        let (body, body_error) = match stored.body() {
            Ok(body) => (body, None),
            Err(error) => (stored.stored_body, Some(error.to_string())),
        };
        Self { body, body_error, ..stored.head }
    }
}
