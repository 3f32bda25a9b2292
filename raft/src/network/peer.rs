//! One other node: where it is, what it said of itself, and the ways to it.

use std::sync::atomic::{AtomicBool, AtomicU16, AtomicU32, AtomicU64, Ordering};
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use platform::watch;
use tokio::sync::mpsc;

use super::call::{self, LaneCall, LaneError, PendingCall};
use super::frame::FrameKind;
use crate::membership::member::Member;
use crate::timestamp::Timestamp;
use crate::view::PeerHealth;
use crate::{NodeId, node_name};

/// A peer that owes answers may be silent for this long.
pub(super) const SILENCE_TIMEOUT: Duration = Duration::from_secs(2);
/// The term of a request that a peer answered as a follower, and when it was sent.
pub(crate) type FollowerAck = (u64, Timestamp);

/// One other node.
pub(crate) struct Peer {
    pub(crate) id: NodeId,
    pub(super) addr: watch::Sender<String>,
    pub(super) metadata: Mutex<Option<Bytes>>,
    /// Where it says it is.
    pub(super) member: Mutex<Option<Member>>,
    /// What its build can, as it said last; 0 before.
    pub(super) feature_level: AtomicU16,
    /// Monotonic milliseconds, plus one, of the last valid frame from it; 0 for never.
    pub(super) last_contact: AtomicU64,
    /// Greetings that failed since the last one that did not.
    pub(super) failed_handshakes: AtomicU32,
    /// It said that it may have forgotten entries.
    pub(super) fenced: AtomicBool,
    /// The connection for heartbeats broke, and nothing was heard since.
    pub(crate) is_disconnected: AtomicBool,
    /// The last request that it answered as a follower of this node.
    pub(crate) last_ack: Mutex<Option<FollowerAck>>,
    /// Its answer to the last poll; `None` if there was none.
    pub(crate) health: Mutex<Option<PeerHealth>>,
    /// Whether it belonged to a group at the last handshake.
    pub(crate) has_group: AtomicBool,
    /// Where it was met last.
    pub(super) verified_addr: Mutex<Option<String>>,
    /// Since when, by the monotonic clock, each attempt to connect to it fails, and why the last one did.
    pub(super) unreachable: Mutex<Option<(Duration, String)>>,
    pub(super) control: mpsc::Sender<LaneCall>,
    pub(super) app: mpsc::Sender<LaneCall>,
    pub(super) ordered: mpsc::Sender<LaneCall>,
    pub(super) snapshot: mpsc::Sender<LaneCall>,
    /// Its connections to this node for calls in order.
    pub(super) incoming_ordered: ConnectionOrder,
}

/// Connections that replace each other, so that nothing that still comes over an older one is taken after what came over a
/// younger one.
#[derive(Default)]
pub(super) struct ConnectionOrder {
    /// How many were accepted.
    accepted: AtomicU64,
    /// The youngest one that brought anything; 0 before.
    newest_active: AtomicU64,
}

impl ConnectionOrder {
    /// The number of a connection that is accepted now.
    pub(super) fn accept(&self) -> u64 {
        self.accepted.fetch_add(1, Ordering::Relaxed) + 1
    }

    /// Whether what this connection brings may still be taken.
    pub(super) fn admit(&self, connection: u64) -> bool {
        self.newest_active.fetch_max(connection, Ordering::Relaxed) <= connection
    }
}

impl Peer {
    pub(crate) fn addr(&self) -> String {
        self.addr.borrow().clone()
    }

    /// Returns when it no longer listens at `addr`, with the reason.
    pub(super) async fn moved_from(&self, addr: &str) -> String {
        let mut addrs = self.addr.subscribe();
        loop {
            if *addrs.borrow_and_update() != addr {
                return format!("{} moved to {}", node_name(self.id), *self.addr.borrow());
            }
            if addrs.changed().await.is_err() {
                return "no longer needed".into();
            }
        }
    }

    /// Where it says it is.
    pub(crate) fn member(&self) -> Option<Member> {
        self.member.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// What its build can, as it said last; 0 before.
    pub(crate) fn feature_level(&self) -> u16 {
        self.feature_level.load(Ordering::Relaxed)
    }

    /// Why no connection to it could be made for `time` or longer, if that is so at `now`, with the address that was tried.
    pub(crate) fn unreachable(&self, now: Duration, duration: Duration) -> Option<String> {
        let unreachable = self.unreachable.lock().unwrap_or_else(PoisonError::into_inner);
        let (since, reason) = unreachable.as_ref()?;
        (now.saturating_sub(*since) >= duration).then(|| reason.clone())
    }

    /// What it told about itself.
    pub(crate) fn metadata(&self) -> Option<Bytes> {
        self.metadata.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// Calls the application on it.
    pub(crate) async fn call_app(&self, request: Bytes, time_limit: Duration) -> Result<Bytes, LaneError> {
        call::call(&self.app, FrameKind::AppCall, vec![request], time_limit).await
    }

    /// Takes the next place among the calls to the application on it that arrive in order.
    pub(crate) fn enqueue_ordered(&self, request: Vec<Bytes>) -> Result<PendingCall, LaneError> {
        call::enqueue(&self.ordered, FrameKind::AppCall, request)
    }
}

impl Peer {
    /// Whether this node has met it at `addr` last.
    pub(crate) fn is_verified_at(&self, addr: &str) -> bool {
        self.verified_addr.lock().unwrap_or_else(PoisonError::into_inner).as_deref() == Some(addr)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_older_connection_is_rejected_once_a_newer_one_is_used() {
        let connections = ConnectionOrder::default();
        let (first, second) = (connections.accept(), connections.accept());
        assert!(connections.admit(first), "the second one has brought nothing yet");
        assert!(connections.admit(second));
        assert!(!connections.admit(first));
        assert!(connections.admit(second));
    }
}
