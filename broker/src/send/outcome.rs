//! What can come of a send.

use std::net::SocketAddr;

use protocol::ResponseCode as code;
use raft::Receipt;

use crate::node::submit::SubmitError;
use crate::request::{Rejection, RequestError};

/// A send that is committed and can be consumed.
#[derive(Debug)]
pub struct SendAck {
    /// Where its entry is in the log, and each message in its queue and in the log.
    pub receipt: Receipt,
    pub queue_id: i32,
    /// The message's, given by the broker if it came without; of a batch, the batch's own if it has one.
    pub unique_key: Option<String>,
    /// With what the producer can take it back, if it waits for a time of its own.
    pub recall_handle: Option<String>,
    /// The address that its id begins with.
    pub store_host: SocketAddr,
}

/// Nobody takes sends now.
pub fn no_leader() -> Rejection {
    Rejection::new(code::SERVICE_NOT_AVAILABLE, SubmitError::NoLeader.to_string())
}

/// A send was not acknowledged.
#[derive(Debug)]
pub enum SendError {
    /// Nothing was stored, and this is why.
    Rejected(Rejection),
    /// The topic or group that it needs was not created; see there whether the outcome is known.
    NotCreated(SubmitError),
    /// Nothing was stored: another node leads, or none does.
    NotLeader,
    /// It may be stored; the text says why nobody knows.
    Unknown(String),
}

impl From<Rejection> for SendError {
    fn from(rejection: Rejection) -> Self {
        Self::Rejected(rejection)
    }
}

/// Stored now, a message would lie behind later ones of the same connection.
pub fn out_of_order() -> Rejection {
    let remark =
        "not stored: the lead changed hands, and later messages of this connection are stored; send it again";
    Rejection::new(code::SERVICE_NOT_AVAILABLE, remark)
}

/// A send turned out not to be a duplicate after later sends of its connection had gone ahead.
pub fn overtaken() -> Rejection {
    let remark =
        "not stored: later messages of this connection overtook it during the duplicate check; send it again";
    Rejection::new(code::SERVICE_NOT_AVAILABLE, remark)
}

impl From<SendError> for RequestError {
    fn from(error: SendError) -> Self {
        match error {
            SendError::Rejected(rejection) => rejection.into(),
            SendError::NotCreated(error) => error.into(),
            SendError::NotLeader => Self::NotLeader,
            SendError::Unknown(reason) => Self::Unknown(reason),
        }
    }
}
