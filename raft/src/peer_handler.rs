//! The application's handler for calls from other nodes.

use bytes::Bytes;
use futures_util::future::BoxFuture;

use crate::NodeId;

/// Handles calls from the application on other nodes.
pub trait PeerHandler: Send + Sync + 'static {
    /// Starts one call. This runs on the Raft thread, so slow work belongs on another runtime. The future may
    /// be dropped if the caller disconnects.
    ///
    /// The calls on a connection are started in arrival order, each before the next is read, but their
    /// futures run concurrently. A handler that depends on the order must record it before returning the
    /// future. For [`crate::Node::call_ordered`] the order also holds across reconnects: once a call has
    /// arrived on a new connection, no more are accepted from the old one.
    fn call(&self, from: NodeId, request: Bytes) -> BoxFuture<'static, Bytes>;

    /// Whether any client may be waiting for this node to apply new entries. If none is, a follower lets the
    /// leader send the commit index with the next entries, up to a few milliseconds later. This runs on the
    /// Raft thread for every append.
    fn has_readers(&self) -> bool {
        true
    }
}
