//! Calls from the application on other nodes.

use std::future::Future;
use std::pin::Pin;

use bytes::Bytes;

use crate::NodeId;

/// A boxed future.
pub type BoxFuture<'a, T> = Pin<Box<dyn Future<Output = T> + Send + 'a>>;

/// Answers calls from the application on other nodes.
pub trait PeerHandler: Send + Sync + 'static {
    /// Called on the node's own thread: what takes long belongs on another runtime. The future may be
    /// dropped when the caller hangs up.
    ///
    /// The calls of one connection are made here in the order in which they arrive, each before the next one is read, while
    /// the futures run side by side: whoever needs the order takes it before returning the future. For
    /// [`crate::Node::call_ordered`] that order holds across connections too: once a call came over a new one, no more are
    /// taken from the old one.
    fn call(&self, from: NodeId, request: Bytes) -> BoxFuture<'static, Bytes>;
}
