//! Error types, and whether a failed request may still have taken effect.

use std::path::PathBuf;
use std::time::Duration;

use protocol::ResponseCode;
use remoting::CallError;

/// Whether a request that failed may have taken effect.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// It did not: the request was never sent, or the broker rejected it before acting on it.
    Failed,
    /// It may have: the request was sent but no response arrived, or the response is inconclusive.
    Unknown,
}

/// An error from a client operation.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ClientError {
    /// No name server is configured.
    #[error("no name server is configured")]
    NoNameServer,
    /// No name server responded.
    #[error("none of the name servers {addrs} responded to {request}")]
    NameServers {
        /// The name servers that were tried, separated by `;`.
        addrs: String,
        /// The name of the request.
        request: &'static str,
        /// The error from the last one.
        source: Box<ClientError>,
    },
    /// The topic does not exist, and cannot be created by sending to it.
    #[error("no route for topic {topic}")]
    NoRoute {
        /// The topic.
        topic: String,
    },
    /// No name server knows the cluster.
    #[error("unknown cluster {cluster}")]
    NoCluster {
        /// The cluster.
        cluster: String,
    },
    /// An offset message id is invalid.
    #[error("{id:?} is not an offset message id")]
    Id {
        /// The invalid id.
        id: String,
        /// The cause.
        source: protocol::message::id::IdError,
    },
    /// The topic exists, but none of its queues has the required permission.
    #[error("topic {topic} has no queue to {what}")]
    NoQueue {
        /// The topic.
        topic: String,
        /// `send to` or `read from`.
        what: &'static str,
    },
    /// The broker group currently has no leader, or is unknown.
    #[error("broker group {broker_name} has no leader in the route")]
    NoLeader {
        /// The broker group.
        broker_name: String,
    },
    /// The request never left this process.
    #[error("{request} was not sent to {addr}")]
    NotSent {
        /// The destination.
        addr: String,
        /// The name of the request.
        request: &'static str,
        /// The cause.
        source: remoting::NotSent,
    },
    /// The request was sent, but no response arrived.
    #[error("no response from {addr} to {request}")]
    NoAnswer {
        /// The destination.
        addr: String,
        /// The name of the request.
        request: &'static str,
        /// A timeout, or a closed connection.
        source: remoting::Unknown,
    },
    /// The server responded with an error code.
    #[error("{addr} refused {request} with code {code} ({}): {remark}", code_name(*.code))]
    Refused {
        /// The server.
        addr: String,
        /// The name of the request.
        request: &'static str,
        /// RocketMQ's response code.
        code: i32,
        /// The server's error message.
        remark: String,
        /// Whether the request may have taken effect despite the error.
        outcome: Outcome,
    },
    /// The response is malformed.
    #[error("invalid {what} in the response from {addr} to {request}: {reason}")]
    BadAnswer {
        /// The server.
        addr: String,
        /// The name of the request.
        request: &'static str,
        /// The malformed part.
        what: &'static str,
        /// The cause.
        reason: String,
    },
    /// The message is invalid, and no broker would accept it.
    #[error(transparent)]
    Message(#[from] MessageError),
    /// A recall handle is invalid.
    #[error(transparent)]
    RecallHandle(#[from] protocol::command::recall::HandleError),
    /// A subscription expression is invalid.
    #[error("invalid subscription {expression:?} for topic {topic}: {reason}")]
    Subscription {
        /// The topic.
        topic: String,
        /// The expression.
        expression: String,
        /// The cause.
        reason: String,
    },
    /// The queue is not assigned to this consumer.
    #[error("queue {queue} is not assigned to this consumer")]
    NotAssigned {
        /// The queue.
        queue: crate::MessageQueue,
    },
    /// A broadcasting consumer's offset file cannot be read or written.
    #[error("failed to access offset file {}", path.display())]
    OffsetFile {
        /// The file.
        path: PathBuf,
        /// The cause.
        source: std::io::Error,
    },
    /// Another consumer on this host is using the same offset file. Give this one its own instance name or
    /// offset directory.
    #[error("offset file {} is in use by another consumer", path.display())]
    OffsetFileInUse {
        /// The file.
        path: PathBuf,
    },
    /// The deadline expired before the request could be sent.
    #[error("deadline of {deadline_ms} ms exceeded")]
    Deadline {
        /// The total time allowed, in milliseconds.
        deadline_ms: u64,
    },
    /// The client was shut down.
    #[error("the client was shut down")]
    Stopped,
}

/// A validation error, detected before the message is sent.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum MessageError {
    /// A topic or group name has an illegal character or length.
    #[error("invalid name {name:?}: {reason}")]
    Name {
        /// The name.
        name: String,
        /// The rule that the name violates.
        reason: String,
    },
    /// The body is empty, which brokers reject.
    #[error("message for topic {topic} has an empty body")]
    EmptyBody {
        /// The topic.
        topic: String,
    },
    /// The body is too large. The limit applies before compression.
    #[error("message body of {bytes} bytes exceeds the limit of {limit} bytes")]
    TooLarge {
        /// The size of the body.
        bytes: usize,
        /// The configured limit.
        limit: usize,
    },
    /// The properties are too large in total.
    #[error("message properties of {bytes} bytes exceed the limit of {limit} bytes")]
    PropertiesTooLarge {
        /// Their encoded size.
        bytes: usize,
        /// The limit imposed by the storage format.
        limit: usize,
    },
    /// A property cannot be stored, because it is empty or contains a separator.
    #[error("invalid message property {name:?}: {reason}")]
    Property {
        /// The property.
        name: String,
        /// The cause.
        reason: &'static str,
    },
    /// The message being replied to is not a request.
    #[error("message {msg_id} is not a request: it has no {missing} property")]
    NoRequest {
        /// The message.
        msg_id: String,
        /// The missing property.
        missing: &'static str,
    },
    /// The batch is empty.
    #[error("the batch is empty")]
    EmptyBatch,
    /// A message cannot be batched. All messages in a batch must go to the same topic, which must not be a
    /// retry topic, and none may be delayed.
    #[error("message {index} of the batch {reason}")]
    Batch {
        /// Position of the message, from 0.
        index: usize,
        /// The rule it breaks.
        reason: &'static str,
    },
}

/// A send failed on every attempt.
#[derive(Debug, thiserror::Error)]
#[error("send failed after {attempts} attempts, {}", if *.outcome == Outcome::Unknown { "outcome unknown" } else { "nothing was stored" })]
pub struct SendError {
    /// The number of attempts made.
    pub attempts: u32,
    /// The combined outcome, which is unknown if that of any attempt is.
    pub outcome: Outcome,
    /// The message's unique key, with which it can be looked up if the outcome is unknown.
    pub msg_id: String,
    /// The error from the last attempt.
    #[source]
    pub source: Box<ClientError>,
}

/// An error from [`Producer::request`](crate::Producer::request).
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum RequestError {
    /// The request could not be sent.
    #[error("the request was not sent")]
    NotSent(#[source] SendError),
    /// The request was stored, but no reply arrived in time. A consumer may still receive it.
    #[error("no reply to message {msg_id} within {waited:?}")]
    NoReply {
        /// The request's unique key.
        msg_id: String,
        /// The timeout.
        waited: Duration,
    },
    /// The client was shut down.
    #[error("the client was shut down")]
    Stopped,
}

impl SendError {
    /// Whether the message may have been stored despite the error.
    pub fn is_unknown(&self) -> bool {
        self.outcome == Outcome::Unknown
    }

    /// The response code of the last attempt, if the broker responded.
    pub fn code(&self) -> Option<i32> {
        self.source.code()
    }
}

impl ClientError {
    /// Whether the request may have taken effect.
    pub fn outcome(&self) -> Outcome {
        match self {
            Self::NoAnswer { .. } | Self::BadAnswer { .. } => Outcome::Unknown,
            Self::Refused { outcome, .. } => *outcome,
            _ => Outcome::Failed,
        }
    }

    /// The response code, if the server rejected the request.
    pub fn code(&self) -> Option<i32> {
        match self {
            Self::Refused { code, .. } => Some(*code),
            _ => None,
        }
    }

    /// Converts a transport error.
    pub(crate) fn from_call(addr: &str, request: &'static str, source: CallError) -> Self {
        let addr = addr.to_owned();
        match source {
            CallError::NotSent { reason: source, .. } => Self::NotSent { addr, request, source },
            CallError::Unknown { reason: source, .. } => Self::NoAnswer { addr, request, source },
        }
    }
}

/// The name of a response code, for error messages.
fn code_name(code: i32) -> &'static str {
    protocol::code::response_name(code).unwrap_or("unknown code")
}

/// The header field in which Trireme reports whether a rejected write was proposed.
const OUTCOME_FIELD: &str = "outcome";

/// Determines whether a rejected request may have taken effect.
///
/// Without the broker's `outcome` field, only codes that are returned before anything is proposed count as
/// [`Outcome::Failed`].
pub(crate) fn refused_outcome(code: i32, ext: &protocol::ExtFields) -> Outcome {
    match ext.get(OUTCOME_FIELD) {
        Some("none") => Outcome::Failed,
        Some(_) => Outcome::Unknown,
        None => match code {
            ResponseCode::REQUEST_CODE_NOT_SUPPORTED
            | ResponseCode::MESSAGE_ILLEGAL
            | ResponseCode::NO_PERMISSION
            | ResponseCode::TOPIC_NOT_EXIST
            | ResponseCode::QUERY_NOT_FOUND
            | ResponseCode::SUBSCRIPTION_PARSE_FAILED
            | ResponseCode::SUBSCRIPTION_NOT_EXIST
            | ResponseCode::SUBSCRIPTION_NOT_LATEST
            | ResponseCode::SUBSCRIPTION_GROUP_NOT_EXIST
            | ResponseCode::INVALID_PARAMETER
            | ResponseCode::GO_AWAY => Outcome::Failed,
            _ => Outcome::Unknown,
        },
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_rejection_without_an_outcome_field_is_classified_by_its_code() {
        let mut ext = protocol::ExtFields::default();
        assert_eq!(refused_outcome(1, &ext), Outcome::Unknown);
        assert_eq!(refused_outcome(14, &ext), Outcome::Unknown);
        assert_eq!(refused_outcome(13, &ext), Outcome::Failed);
        ext.insert("outcome", "none");
        assert_eq!(refused_outcome(14, &ext), Outcome::Failed);
        ext.insert("outcome", "unknown");
        assert_eq!(refused_outcome(14, &ext), Outcome::Unknown);
    }

    #[test]
    fn size_errors_include_the_size_and_the_limit() {
        let error = MessageError::TooLarge { bytes: 4_194_305, limit: 4_194_304 };
        assert_eq!(error.to_string(), "message body of 4194305 bytes exceeds the limit of 4194304 bytes");
    }
}
