//! What all handles of a running node have in common, and how it is told to stop.

use std::net::SocketAddr;
use std::sync::{Arc, Weak};

use platform::watch;
use store::LogReader;
use tokio::sync::{mpsc, oneshot};

use crate::NodeId;
use crate::error::ShutdownError;
use crate::log::files::Files;
use crate::network::Network;
use crate::proposer::Proposer;
use crate::state::state_machine::{Halted, RaftHandle, SnapshotBoundary};
use crate::view::View;

/// How a node is told to stop.
pub(crate) enum Stop {
    /// With a checkpoint and the mark of a clean shutdown; the sender hears how it went.
    Clean(oneshot::Sender<Result<(), ShutdownError>>),
    /// As a crash would.
    Abort,
}

/// What all handles have in common.
pub(crate) struct Shared {
    pub(crate) node: NodeId,
    pub(crate) raft: RaftHandle,
    pub(crate) network: Arc<Network>,
    pub(crate) proposer: Proposer,
    pub(crate) views: watch::Receiver<View>,
    pub(crate) reader: LogReader,
    pub(crate) files: Weak<Files>,
    pub(crate) snapshot_boundary: SnapshotBoundary,
    pub(crate) halted: watch::Receiver<Option<Halted>>,
    pub(crate) local_addr: SocketAddr,
    pub(crate) stop: mpsc::UnboundedSender<Stop>,
    /// Becomes true when the thread holds nothing any more.
    pub(crate) stopped: watch::Receiver<bool>,
}
