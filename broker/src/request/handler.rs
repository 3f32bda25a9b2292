//! What the table of requests says of each code.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use protocol::Command;
use raft::BoxFuture;
use remoting::Reply;

use crate::node::Node;
use crate::request::permissions::RequiredPermissions;
use crate::request::{HandlerResult, Request, ResponseSink};

/// The row of a request code; `None` for one that is not supported.
pub type HandlerTable = fn(i32) -> Option<HandlerSpec>;

/// Who may answer a request code.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ServedBy {
    /// Any node, from what it holds itself.
    AnyNode,
    /// The leader only; other nodes forward.
    Leader,
}

/// Finds out what came of a request, once that can be known.
pub type SearchLog = fn(Arc<Node>, Arc<Request>, Attempt) -> BoxFuture<'static, Resolution>;

/// When a leader was asked.
#[derive(Clone, Copy, Debug)]
pub struct Attempt {
    /// Its term: in no other one does anything come of the request.
    pub term: u64,
    /// The last log index that this node had applied.
    pub applied_index: u64,
    /// Monotonic time at which the client is told whatever is known.
    pub deadline: Duration,
}

/// What came of a request that a leader did not answer.
pub enum Resolution {
    /// It was done; this is what the leader would have said.
    Applied(Reply),
    /// Nothing came of it, and nothing will.
    NotApplied,
    /// It cannot be known; the text says why.
    Unknown(String),
}

/// The answer to a request that one of its changes was made, from what applying gave for each effect; `None` if that cannot be read.
pub type RebuildResponse = fn(&Request, &[Bytes]) -> Option<Command>;

/// What is done where a leader is lost with a request.
#[derive(Clone, Copy)]
pub enum RetryPolicy {
    /// Nobody asks the next leader: what came late could undo something newer.
    Never,
    /// The next leader is asked if the last one certainly did nothing.
    IfNotApplied,
    /// The next leader is asked: the request changes nothing, or nothing more when it is done twice.
    Idempotent,
    /// It is one change, which has a number in the log: this node looks there, and asks the next leader if nothing came of it. In a
    /// group that has no numbers yet the other way is gone.
    BySequence(RebuildResponse, &'static RetryPolicy),
    /// It is found out, and the next leader is asked if nothing came of it.
    SearchLog(SearchLog),
}

/// What does a request.
#[derive(Clone, Copy)]
pub enum HandlerFn {
    /// Answers from memory. Must not block, unless its row says that it reads.
    Sync(fn(&Arc<Node>, &Request) -> HandlerResult),
    /// Answers when its future ends. That begins at once, so that requests of one connection begin in their order.
    Async(fn(Arc<Node>, Arc<Request>) -> BoxFuture<'static, HandlerResult>),
    /// Keeps the answer itself: pulls, which wait by the hundred thousand.
    Deferred(fn(&Arc<Node>, Request, ResponseSink)),
}

/// One row.
#[derive(Clone, Copy)]
pub struct HandlerSpec {
    pub served_by: ServedBy,
    /// What whoever asks needs to be allowed.
    pub permissions: RequiredPermissions,
    /// It may have to read a cold file, and has its turn among the readers instead of holding up its connection.
    pub reads_disk: bool,
    /// A leader that does not know the client's connection is told which member of the group asks.
    pub forwards_client_id: bool,
    pub retry: RetryPolicy,
    /// A proxy may repeat it whatever `retry` says. Unlike a forwarding node, a proxy fences the first attempt and keeps the order.
    pub is_replayable: bool,
    pub handler: HandlerFn,
}
