//! The request pipeline, and the types that handlers work with.
//!
//! | step | where |
//! |---|---|
//! | The frontend decodes a request and looks up its handler | `frontend/`, `handlers.rs` |
//! | The caller is authorized | `access/` |
//! | The request runs locally or is forwarded to the leader, and is retried if the leader fails | `execute.rs`, `forward.rs` |
//! | The handler does the work, unaware of failover | the feature's `requests.rs` |
//! | The response returns to the client or the forwarding peer | `sink.rs` |
//!
//! Sends are processed in batches and have their own failover protocol; see `send/`.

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

/// A client request and its origin. Dereferences to the [`Command`], which holds the code, header fields and
/// body.
#[derive(Clone)]
pub struct Request {
    pub command: Command,
    pub origin: Origin,
    /// The only term in which the request may take effect. `None` if it changes nothing.
    pub term: Option<u64>,
    /// Monotonic time at which the request arrived.
    pub received_at: Duration,
    /// The request's sequence number, if it is a sequenced change.
    pub change: Option<Arc<PendingChange>>,
    /// Whether the request belongs to a proxy session. Such a request is never forwarded or retried: if this
    /// node cannot finish it, the connection is closed.
    pub is_pinned: bool,
}

impl Request {
    /// Creates a request that is not yet bound to a term.
    pub fn new(command: Command, origin: Origin, received_at: Duration) -> Self {
        Self { command, origin, term: None, received_at, change: None, is_pinned: false }
    }

    /// The term and sequence number under which the request's changes must be proposed.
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

/// The origin of a request.
#[derive(Clone)]
pub enum Origin {
    /// A client connected to this node.
    Client(Arc<Connection>),
    /// A client of the peer that forwarded the request. A request is never forwarded twice.
    Peer(SocketAddr),
}

impl Origin {
    /// The client's address, even if a peer forwarded the request.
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

/// A handler's response.
pub struct Response {
    pub reply: Reply,
    /// Whether the request was a long poll that had to wait. Their latency is recorded separately.
    pub was_held: bool,
}

/// The return type of a handler.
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

/// Builds an empty success response to `request`.
pub fn success(request: &Command) -> Command {
    Command::response_to(request, ResponseCode::SUCCESS)
}

/// Builds a response to `request` with the given code and remark.
pub fn error_response(request: &Command, code: i32, remark: impl Into<String>) -> Command {
    Command::response_to(request, code).with_remark(remark)
}

/// Builds the response for a request that may or may not have taken effect. It uses a code that no client
/// treats as success.
pub fn unknown_outcome(request: &Command, reason: &str) -> Command {
    error_response(request, ResponseCode::SYSTEM_ERROR, format!("outcome unknown: {reason}"))
        .with("outcome", "unknown")
}

/// Whether `reply` was built by [`unknown_outcome`].
pub fn is_unknown_outcome(reply: &Command) -> bool {
    reply.ext.get("outcome") == Some("unknown")
}
