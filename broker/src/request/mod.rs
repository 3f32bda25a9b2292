//! One request on its way through the broker.
//!
//! | step | where |
//! |---|---|
//! | a door reads it, and looks its code up in the table of requests | `frontend/`, `handler.rs` |
//! | it is permitted, or not | `access/` |
//! | it is done here, or at the leader; where a leader is lost it is found out what became of it | `execute.rs`, `forward.rs` |
//! | a function of a feature does it, and knows nothing of leaders that die | the feature's `requests.rs` |
//! | the answer goes back the way it came | `sink.rs` |
//!
//! Sends do not take this way one by one: see `send/submit.rs`.

pub mod error;
pub mod execute;
pub mod forward;
mod handler;
pub mod permissions;
pub mod sink;

use std::net::SocketAddr;
use std::ops::Deref;
use std::sync::Arc;
use std::time::Duration;

use protocol::{Command, ResponseCode};
use remoting::{Connection, Reply};

use crate::node::submit::Ticket;
use crate::state::PendingChange;

pub use error::{Rejection, RequestError};
pub use handler::{
    Attempt, HandlerFn, HandlerSpec, HandlerTable, RebuildResponse, Resolution, RetryPolicy, ServedBy,
};
pub use sink::{PermissionGuard, ResponseSink};

/// What a client asks, and where it came from. Its code, header fields and body are those of the command in it.
#[derive(Clone)]
pub struct Request {
    pub command: Command,
    pub origin: Origin,
    /// The only term in which anything may come of it; `None` for one that changes nothing.
    pub term: Option<u64>,
    /// Monotonic time at which it came.
    pub received_at: Duration,
    /// The number of the change that it asks for, if that is one.
    pub change: Option<Arc<PendingChange>>,
    /// It belongs to a proxy session, so it is never forwarded or repeated: if this node cannot finish it, the connection is closed.
    pub is_pinned: bool,
}

impl Request {
    /// One that has just come.
    pub fn new(command: Command, origin: Origin, received_at: Duration) -> Self {
        Self { command, origin, term: None, received_at, change: None, is_pinned: false }
    }

    /// How what it changes may go into the log.
    pub fn ticket(&self) -> Ticket {
        Ticket { term: self.term, sequence: self.change.as_ref().map(|change| change.id) }
    }
}

impl Deref for Request {
    type Target = Command;

    fn deref(&self) -> &Command {
        &self.command
    }
}

/// Where a request came from.
#[derive(Clone)]
pub enum Origin {
    /// A client of this node.
    Client(Arc<Connection>),
    /// A client of another node, which forwarded its request. It is never forwarded again.
    Peer(SocketAddr),
}

impl Origin {
    /// The client's own address, also when another node forwarded its request.
    pub fn client(&self) -> SocketAddr {
        match self {
            Self::Client(connection) => connection.peer(),
            Self::Peer(client) => *client,
        }
    }

    /// The client's connection, if it is connected to this node.
    pub fn connection(&self) -> Option<&Arc<Connection>> {
        match self {
            Self::Client(connection) => Some(connection),
            Self::Peer(_) => None,
        }
    }
}

/// What a function answers.
pub struct Response {
    pub reply: Reply,
    /// The request waited for a message, which is told apart when its time is counted.
    pub was_held: bool,
}

/// What comes of a request.
pub type HandlerResult = Result<Response, RequestError>;

impl From<Reply> for Response {
    fn from(reply: Reply) -> Self {
        Self { reply, was_held: false }
    }
}

impl From<Command> for Response {
    fn from(head: Command) -> Self {
        Reply::from(head).into()
    }
}

/// The answer to `request` that it is done.
pub fn success(request: &Command) -> Command {
    Command::response_to(request, ResponseCode::SUCCESS)
}

/// The answer `code` with `remark` to `request`.
pub fn error_response(request: &Command, code: i32, remark: impl Into<String>) -> Command {
    Command::response_to(request, code).with_remark(remark)
}

/// It may or may not have happened. Never a code that clients take for success.
pub fn unknown_outcome(request: &Command, reason: &str) -> Command {
    error_response(request, ResponseCode::SYSTEM_ERROR, format!("outcome unknown: {reason}"))
        .with("outcome", "unknown")
}

/// Whether a reply says that.
pub fn is_unknown_outcome(reply: &Command) -> bool {
    reply.ext.get("outcome") == Some("unknown")
}
