//! Why a request is not done: what features return, and the pipeline translates.

use protocol::{FieldError, ResponseCode as code};

use crate::node::submit::SubmitError;

/// Why a request is refused: a response code and its remark. Nothing was done.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{remark}")]
pub struct Rejection {
    /// One of RocketMQ's response codes.
    pub code: i32,
    /// For people.
    pub remark: String,
}

impl Rejection {
    /// `code`, saying `remark`.
    pub fn new(code: i32, remark: impl Into<String>) -> Self {
        Self { code, remark: remark.into() }
    }
}

/// Why a request has no answer that its function could give.
#[derive(Debug)]
pub enum RequestError {
    /// Nothing was done, and this is why.
    Rejected(Rejection),
    /// Nothing was done, because this node does not lead. The pipeline looks for the node that does.
    NotLeader,
    /// It may have been done; the text says why nobody knows. The pipeline finds out what it can.
    Unknown(String),
    /// The client expects no answer.
    NoResponse,
    /// Better no answer than a wrong one: clients take a broken connection for "try again".
    Disconnect,
}

impl RequestError {
    /// Nothing was done: `code`, saying `remark`.
    #[expect(clippy::needless_pass_by_value, reason = "errors are given away here")]
    pub fn rejected(code: i32, remark: impl ToString) -> Self {
        Self::Rejected(Rejection::new(code, remark.to_string()))
    }
}

impl From<Rejection> for RequestError {
    fn from(rejection: Rejection) -> Self {
        Self::Rejected(rejection)
    }
}

/// A header that lacks something or cannot be read.
impl From<FieldError> for RequestError {
    fn from(error: FieldError) -> Self {
        Self::rejected(code::SYSTEM_ERROR, error)
    }
}

/// A body that cannot be read.
impl From<protocol::JsonError> for RequestError {
    fn from(error: protocol::JsonError) -> Self {
        Self::rejected(code::SYSTEM_ERROR, error)
    }
}

/// A change that was not committed.
impl From<SubmitError> for RequestError {
    fn from(error: SubmitError) -> Self {
        match error {
            SubmitError::Unknown(_) => Self::Unknown(error.to_string()),
            error => Self::rejected(code::SERVICE_NOT_AVAILABLE, error),
        }
    }
}
