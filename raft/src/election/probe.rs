//! Leader probes and disconnect tracking, which supply the evidence for [`crate::election::dead_leader`].

use std::collections::BTreeSet;
use std::io;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use store::codec;
use tokio::time::timeout;

use crate::network::frame::{FrameKind, OutboundFrames};
use crate::network::messages::{Lane, Request, Response};
use crate::network::{Link, Network, Peer, PeerError};
use crate::{NodeId, node_name};

/// The result of probing the leader of a term.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum ProbeResult {
    /// The connection was refused at an address where an earlier handshake succeeded.
    ConnectionRefused {
        /// The address that was probed.
        addr: String,
    },
    /// A newer incarnation of the node responded, so the process that was the leader has exited.
    Restarted,
    /// The node reports that it is not the leader of that term.
    NotLeader,
    /// The node reports that it is the leader of that term.
    Leader,
    /// The probe proved nothing, for the given reason.
    Inconclusive(String),
}

impl Network {
    /// Records that a connection to or from a peer has closed.
    pub(crate) fn record_disconnect(&self, id: NodeId) {
        self.disconnected.lock().insert(id);
        self.peer_disconnected.notify_one();
    }

    /// Waits for the next peer whose connection has closed.
    pub(crate) async fn next_disconnect(&self) -> NodeId {
        loop {
            let next = self.disconnected.lock().pop_first();
            if let Some(id) = next {
                return id;
            }
            self.peer_disconnected.notified().await;
        }
    }

    /// Waits until a new leader is heard from, and returns it.
    pub(crate) async fn next_leader(&self) -> NodeId {
        loop {
            self.new_leader.notified().await;
            if let Some(contact) = *self.leader_contact.lock() {
                return contact.node;
            }
        }
    }

    /// Marks a peer whose control connection broke as disconnected, and triggers a heartbeat. The next frame
    /// from the peer clears the mark.
    pub(crate) async fn mark_disconnected(&self, peer: &Peer) {
        peer.is_disconnected.store(true, Ordering::Relaxed);
        self.invalidate_view();
        if let Some(raft) = self.raft.get() {
            // This fails only if Raft has stopped, and does nothing on a follower.
            let _ = raft.trigger().heartbeat().await;
        }
    }

    /// Whether this node and its connected peers form a majority of `voters`.
    pub(crate) fn is_connected_to_majority(&self, voters: &BTreeSet<NodeId>) -> bool {
        let is_disconnected =
            |id| self.peer(id).is_some_and(|peer| peer.is_disconnected.load(Ordering::Relaxed));
        let connected = voters.iter().filter(|id| **id == self.node || !is_disconnected(**id)).count();
        connected * 2 > voters.len()
    }

    /// Waits until the view is out of date for a reason that openraft's metrics do not show.
    pub(crate) async fn view_invalidated(&self) {
        self.view_trigger.notified().await;
    }

    /// Wakes the observer so that it publishes a new view.
    pub(crate) fn invalidate_view(&self) {
        self.view_trigger.notify_one();
    }

    /// The monotonic time at which `node` was last heard from as the leader of `term`. `None` if another
    /// leader has been heard from since.
    pub(crate) fn last_heard_from_leader(&self, node: NodeId, term: u64) -> Option<Duration> {
        let contact = *self.leader_contact.lock();
        contact.filter(|contact| contact.node == node && contact.term == term).map(|contact| contact.heard_at)
    }

    /// Opens a new connection to a peer, to find out whether it is alive and is the leader of `term`.
    pub(crate) async fn probe(&self, id: NodeId, term: u64, time_limit: Duration) -> ProbeResult {
        let Some(peer) = self.peer(id) else {
            return ProbeResult::Inconclusive(format!("{} is not known", node_name(id)));
        };
        let result = timeout(time_limit, self.try_probe(&peer, term)).await;
        result.unwrap_or_else(|_| ProbeResult::Inconclusive(format!("no response within {time_limit:?}")))
    }

    async fn try_probe(&self, peer: &Peer, term: u64) -> ProbeResult {
        let (known, addr) = (self.peer_record(peer.id).incarnation, peer.addr());
        let link = match self.handshake(peer, Lane::Control, addr.clone()).await {
            Ok(link) => link,
            // If no handshake ever succeeded at this address, the address may simply be wrong.
            Err(PeerError::Io(error))
                if error.kind() == io::ErrorKind::ConnectionRefused && peer.is_verified_at(&addr) =>
            {
                return ProbeResult::ConnectionRefused { addr };
            }
            Err(error) => return ProbeResult::Inconclusive(error.to_string()),
        };
        if known.generation > 0 && link.incarnation > known {
            return ProbeResult::Restarted;
        }
        query_leadership(link, term)
            .await
            .unwrap_or_else(|error| ProbeResult::Inconclusive(error.to_string()))
    }
}

async fn query_leadership(link: Link, term: u64) -> Result<ProbeResult, PeerError> {
    let Link { mut reader, mut writer, .. } = link;
    let request = Bytes::from(codec::encode(&Request::IsLeader(term))?);
    OutboundFrames::new(FrameKind::Call, 1, [request]).write_to(&mut *writer).await?;
    let frame = reader.next(&[FrameKind::Response]).await?;
    match codec::decode(&frame.body)? {
        Response::IsLeader(true) => Ok(ProbeResult::Leader),
        Response::IsLeader(false) => Ok(ProbeResult::NotLeader),
        other => Err(other.into_unexpected().into()),
    }
}
