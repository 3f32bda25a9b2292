//! The result type of request handlers.

use protocol::code::response;
use protocol::{Command, FieldError, Header};

/// An error response: its code and remark.
#[derive(Debug)]
pub(super) struct RequestError {
    pub code: i32,
    pub remark: String,
}

impl RequestError {
    pub fn new(code: i32, remark: impl Into<String>) -> Self {
        Self { code, remark: remark.into() }
    }

    pub fn system(remark: impl Into<String>) -> Self {
        Self::new(response::SYSTEM_ERROR, remark)
    }
}

impl From<FieldError> for RequestError {
    fn from(error: FieldError) -> Self {
        Self::system(error.to_string())
    }
}

pub(super) type HandlerResult = Result<Command, RequestError>;

/// Creates an empty success response.
pub(super) fn success(request: &Command) -> Command {
    Command::response_to(request, response::SUCCESS)
}

/// Reads a typed header.
pub(super) fn read<H: Header>(command: &Command) -> Result<H, RequestError> {
    Ok(H::read(command)?)
}
