//! A look at a peer whose connection ended: whether anybody is there, who, and whether it leads.
//!
//! And what else this node knows of connections that ended: see [`crate::election::dead_leader`].

use std::io;
use std::sync::PoisonError;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use store::codec;
use tokio::time::timeout;

use crate::network::frame::{FrameKind, OutboundFrames};
use crate::network::messages::{Lane, Request, Response};
use crate::network::{Link, Network, Peer, PeerError};
use crate::{NodeId, node_name};

/// What was found where the leader of a term was.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum ProbeResult {
    /// Nobody listens at the address at which it was met before.
    ConnectionRefused {
        /// That address.
        addr: String,
    },
    /// Another process of it answers: the one that led is no more.
    Restarted,
    /// It answers that it does not lead that term.
    NotLeader,
    /// It answers that it leads that term.
    Leader,
    /// Nothing follows from what was found, which the text tells.
    Inconclusive(String),
}

impl Network {
    /// A connection with a peer ended.
    pub(crate) fn record_disconnect(&self, id: NodeId) {
        self.disconnected.lock().unwrap_or_else(PoisonError::into_inner).insert(id);
        self.peer_disconnected.notify_one();
    }

    /// The next peer with which a connection ended since it was asked last.
    pub(crate) async fn next_disconnect(&self) -> NodeId {
        loop {
            let next = self.disconnected.lock().unwrap_or_else(PoisonError::into_inner).pop_first();
            if let Some(id) = next {
                return id;
            }
            self.peer_disconnected.notified().await;
        }
    }

    /// Who leads, when that is another node than before.
    pub(crate) async fn next_leader(&self) -> NodeId {
        loop {
            self.new_leader.notified().await;
            if let Some(contact) = *self.leader_contact.lock().unwrap_or_else(PoisonError::into_inner) {
                return contact.node;
            }
        }
    }

    /// The connection for heartbeats to a peer broke. The next word from it makes up for it, and is asked for.
    pub(crate) async fn mark_disconnected(&self, peer: &Peer) {
        peer.is_disconnected.store(true, Ordering::Relaxed);
        self.invalidate_view();
        if let Some(raft) = self.raft.get() {
            // Who does not lead has no heartbeats, and who is stopped needs none.
            let _ = raft.trigger().heartbeat().await;
        }
    }

    /// Whether so many of `voters` are in touch that they are a majority, this node with them.
    pub(crate) fn is_connected_to_majority(&self, voters: &[NodeId]) -> bool {
        let is_disconnected =
            |id| self.peer(id).is_some_and(|peer| peer.is_disconnected.load(Ordering::Relaxed));
        let connected = voters.iter().filter(|id| **id == self.node || !is_disconnected(**id)).count();
        connected * 2 > voters.len()
    }

    /// Returns when there is something to see that raft's metrics do not tell.
    pub(crate) async fn view_invalidated(&self) {
        self.view_trigger.notified().await;
    }

    /// There is.
    pub(crate) fn invalidate_view(&self) {
        self.view_trigger.notify_one();
    }

    /// When `node` was last heard as the leader of `term`, by the monotonic clock, if no other leader was heard since.
    pub(crate) fn last_heard_from_leader(&self, node: NodeId, term: u64) -> Option<Duration> {
        let contact = *self.leader_contact.lock().unwrap_or_else(PoisonError::into_inner);
        contact.filter(|contact| contact.node == node && contact.term == term).map(|contact| contact.heard_at)
    }

    /// Looks over a connection of its own whether a peer is there and leads `term`.
    pub(crate) async fn probe(&self, id: NodeId, term: u64, time_limit: Duration) -> ProbeResult {
        let Some(peer) = self.peer(id) else {
            return ProbeResult::Inconclusive(format!("{} is not known", node_name(id)));
        };
        let result = timeout(time_limit, self.try_probe(&peer, term)).await;
        result.unwrap_or_else(|_| ProbeResult::Inconclusive(format!("no answer within {time_limit:?}")))
    }

    async fn try_probe(&self, peer: &Peer, term: u64) -> ProbeResult {
        let (known, addr) = (self.peer_record(peer.id).incarnation, peer.addr());
        let connection = match self.platform.net.connect(&addr).await {
            Ok(connection) => connection,
            // An address at which it was never met may be a wrong one.
            Err(error) if error.kind() == io::ErrorKind::ConnectionRefused && peer.is_verified_at(&addr) => {
                return ProbeResult::ConnectionRefused { addr };
            }
            Err(error) => return ProbeResult::Inconclusive(error.to_string()),
        };
        let link = match self.handshake(peer, Lane::Control, addr, connection).await {
            Ok(link) => link,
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
