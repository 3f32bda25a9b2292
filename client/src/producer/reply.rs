//! Building replies, and matching incoming replies to their requests.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use bytes::Bytes;
use parking_lot::Mutex;
use protocol::command::send::PushReply;
use protocol::message::{self, properties};
use protocol::{Command, FieldError, RequestCode, ResponseCode, names};
use remoting::Responder;
use tokio::sync::oneshot;

use crate::error::MessageError;
use crate::inbound::RequestReceiver;
use crate::message::Message;
use crate::received::{DECOMPRESSED_BYTES_MAX, ReceivedMessage};

/// The `MSG_TYPE` of a reply.
pub(super) const REPLY: &str = "reply";

/// A consumer's reply to a request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Reply {
    /// The decompressed body, which may be empty.
    pub body: Bytes,
    /// The properties, including system properties.
    pub properties: BTreeMap<String, String>,
    /// The application-defined flag.
    pub flag: i32,
    /// The replier's `ip:port`.
    pub born_host: String,
    /// The send time, in milliseconds since the epoch by the replier's clock.
    pub born_timestamp_ms: i64,
}

/// Builds the reply to `request`, which any producer can send.
pub(super) fn reply_to(request: &ReceivedMessage, body: impl Into<Bytes>) -> Result<Message, MessageError> {
    let required = |name: &'static str| {
        request
            .property(name)
            .ok_or_else(|| MessageError::NoRequest { msg_id: request.msg_id(), missing: name })
    };
    let reply = Message::new(names::reply_topic(required(properties::CLUSTER)?), body)
        .with_property(properties::MESSAGE_TYPE, REPLY)
        .with_property(properties::CORRELATION_ID, required(properties::CORRELATION_ID)?)
        .with_property(properties::MESSAGE_REPLY_TO_CLIENT, required(properties::MESSAGE_REPLY_TO_CLIENT)?);
    let ttl = request.property(properties::MESSAGE_TTL).unwrap_or_default();
    Ok(reply.with_property(properties::MESSAGE_TTL, ttl))
}

/// A producer's outstanding requests, by correlation id.
#[derive(Default)]
pub(super) struct PendingReplies(Mutex<HashMap<String, oneshot::Sender<Reply>>>);

/// An outstanding request, which is unregistered when dropped.
pub(super) struct PendingReply<'a> {
    replies: &'a PendingReplies,
    correlation_id: String,
    pub(super) reply: oneshot::Receiver<Reply>,
}

impl<'a> PendingReply<'a> {
    pub(super) fn new(replies: &'a PendingReplies, correlation_id: String) -> Self {
        let (sender, reply) = oneshot::channel();
        replies.0.lock().insert(correlation_id.clone(), sender);
        Self { replies, correlation_id, reply }
    }
}

impl Drop for PendingReply<'_> {
    fn drop(&mut self) {
        self.replies.0.lock().remove(&self.correlation_id);
    }
}

impl RequestReceiver for PendingReplies {
    fn accepts(&self, code: i32) -> bool {
        code == RequestCode::PUSH_REPLY_MESSAGE_TO_CLIENT
    }

    /// Like other clients, acknowledges a late or duplicate reply although its request is no longer pending.
    fn handle(self: Arc<Self>, request: Command, responder: Responder) {
        let response = match parse_reply(&request) {
            Ok((correlation_id, reply)) => {
                let pending = self.0.lock().remove(&correlation_id);
                if pending.is_none_or(|pending| pending.send(reply).is_err()) {
                    tracing::debug!(correlation_id, "discarding a late or duplicate reply");
                }
                Command::response_to(&request, ResponseCode::SUCCESS)
            }
            Err(error) => {
                Command::response_to(&request, ResponseCode::SYSTEM_ERROR).with_remark(error.to_string())
            }
        };
        responder.send(response);
    }
}

/// An error parsing a pushed reply.
#[derive(Debug, thiserror::Error)]
enum ReplyError {
    #[error(transparent)]
    Header(#[from] FieldError),
    #[error("reply has no {}", properties::CORRELATION_ID)]
    NoCorrelation,
    #[error("failed to decompress the reply body: {0}")]
    Body(String),
}

fn parse_reply(push: &Command) -> Result<(String, Reply), ReplyError> {
    let header = PushReply::read(push)?;
    let properties = properties::to_map(header.properties.as_deref().unwrap_or_default());
    let correlation_id = properties.get(properties::CORRELATION_ID).ok_or(ReplyError::NoCorrelation)?.clone();
    let body = message::decompress(&push.body, header.sys_flag, DECOMPRESSED_BYTES_MAX)
        .map_err(|error| ReplyError::Body(error.to_string()))?;
    let reply = Reply {
        body: Bytes::copy_from_slice(&body),
        properties,
        flag: header.flag,
        born_host: header.born_host,
        born_timestamp_ms: header.born_timestamp_ms,
    };
    Ok((correlation_id, reply))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::received::tests::message;

    fn request() -> ReceivedMessage {
        let mut request = message(0, "6 * 7");
        for (name, value) in
            [("CLUSTER", "C"), ("CORRELATION_ID", "c1"), ("REPLY_TO_CLIENT", "me@1"), ("TTL", "3000")]
        {
            request.properties.insert(name.to_owned(), value.to_owned());
        }
        request
    }

    #[test]
    fn a_reply_carries_the_routing_properties() {
        let reply = reply_to(&request(), "42").unwrap();
        assert_eq!(reply.topic, "C_REPLY_TOPIC");
        let carried =
            ["MSG_TYPE", "CORRELATION_ID", "REPLY_TO_CLIENT", "TTL"].map(|name| reply.property(name));
        assert_eq!(carried, [Some("reply"), Some("c1"), Some("me@1"), Some("3000")]);
        let mut other = request();
        other.properties.remove("REPLY_TO_CLIENT");
        let error = reply_to(&other, "42").unwrap_err().to_string();
        assert!(error.contains("is not a request: it has no REPLY_TO_CLIENT"), "{error}");
    }

    #[test]
    fn a_dropped_request_is_unregistered() {
        let replies = PendingReplies::default();
        let pending = PendingReply::new(&replies, "c1".to_owned());
        assert_eq!(replies.0.lock().len(), 1);
        drop(pending);
        assert!(replies.0.lock().is_empty());
    }
}
