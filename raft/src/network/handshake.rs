//! How two nodes greet each other: what each says of itself, and what follows from it.

use std::sync::PoisonError;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use openraft::async_runtime::watch::WatchReceiver;
use platform::Connection;
use store::{LogPoint, codec};
use tokio::io::AsyncWrite;
use tokio::time::timeout;

use super::auth;
use super::error::PeerError;
use super::frame::{FrameKind, FrameReader, OutboundFrames};
use super::messages::{Hello, Lane, PROTOCOL_VERSION};
use super::peer::Peer;
use super::state::{Alarm, Network};
use super::tls::AuthMode;
use crate::log::files::Files;
use crate::membership::fence::Fence;
use crate::membership::identity::{DirectoryState, Incarnation, PeerClaim, PeerRecord, Rollback};
use crate::state::state_machine::RaftHandle;
use crate::types::log_point;
use crate::{NodeId, node_name};

/// Connecting and the handshake may take this long together.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);
/// A connection after its handshake.
pub(crate) struct Link {
    pub(crate) reader: FrameReader,
    pub(crate) writer: Box<dyn AsyncWrite + Send + Unpin>,
    /// Where it leads.
    pub(crate) addr: String,
    /// Which process of the peer is at its other end.
    pub(crate) incarnation: Incarnation,
}

impl Network {
    pub(super) fn hello(&self, to: NodeId, lane: Lane) -> Hello {
        let files = self.files.upgrade();
        let files = files.as_deref();
        if let (Some(files), Some(raft)) = (files, self.raft.get()) {
            // The newest there is; `crate::housekeeping::peer_record` does this now and then, and tells of errors.
            let _ = files.record_acknowledged(Self::acknowledged_commits(raft));
        }
        Hello {
            protocol_version: PROTOCOL_VERSION,
            layout_version: u32::from(store::LAYOUT_VERSION),
            segment_bytes: self.segment_bytes,
            group: self.group.clone(),
            from: self.node,
            to,
            lane,
            fenced: self.is_fenced(),
            group_id: files.and_then(Files::group_id),
            incarnation: files.map(Files::incarnation).unwrap_or_default(),
            last: files.and_then(|files| files.reader().last()),
            record_of_peer: files.map(|files| files.peer_record(to)).unwrap_or_default(),
            feature_level: codec::feature_level(),
            group_level: self.level.group(),
            member: self.member.clone(),
            metadata: self.metadata.to_vec(),
        }
    }

    /// What the peers have acknowledged and is committed, if this node leads. Whatever is both can never be cut again;
    /// what is only acknowledged can.
    pub(crate) fn acknowledged_commits(raft: &RaftHandle) -> Vec<(NodeId, LogPoint)> {
        let metrics = raft.metrics();
        let metrics = metrics.borrow_watched();
        let matched = metrics.replication.iter().flatten();
        matched
            .filter_map(|(id, matched)| Some((*id, log_point(&(*matched).min(metrics.local_committed)?))))
            .collect()
    }

    /// Holds what both sides say of themselves against what the other one remembers: the peer against `known`, and this node
    /// against what is in the peer's greeting, so that it finds out for itself that it has stepped back.
    ///
    /// Both go on acknowledging entries on other connections while greetings are on their way. So `known` is from before the
    /// peer wrote its greeting, and of itself this node says what is true now.
    ///
    /// # Errors
    /// If one of them has stepped back. Nothing more is said on this connection then.
    pub(super) fn check_for_rollback(
        &self,
        peer: &Peer,
        theirs: &Hello,
        ours: &Hello,
        known: &PeerRecord,
    ) -> Result<(), PeerError> {
        let Some(files) = self.files.upgrade() else { return Err(PeerError::Stopped) };
        let is_fenced = ours.fenced || self.is_fenced();
        let current = PeerClaim { last: files.reader().last(), is_fenced, ..ours.claim() };
        if let Err(rollback) = theirs.record_of_peer.check(&current) {
            self.handle_own_rollback(peer.id, rollback);
            return Err(PeerError::RolledBack { peer: peer.id, step_back: rollback });
        }
        if let Err(rollback) = known.check(&theirs.claim()) {
            let error = PeerError::PeerRolledBack { peer: peer.id, step_back: rollback };
            self.raise_alarm(Alarm::Peer(peer.id), error.to_string());
            return Err(error);
        }
        self.clear_alarm(Alarm::Peer(peer.id));
        files
            .record_claim(peer.id, &theirs.claim())
            .map_err(|source| PeerError::SaveRecord { peer: peer.id, source })?;
        match (files.group_id(), theirs.group_id) {
            // A node that waits to be added learns from whoever adds it where it belongs.
            (None, Some(group_id)) if files.directory_state() == DirectoryState::Intact => {
                files.join_group(group_id, 1).map_err(PeerError::Join)
            }
            _ => Ok(()),
        }
    }

    /// This node's disk was put back to an older state: it has forgotten entries and votes, and knows now.
    pub(super) fn handle_own_rollback(&self, detected_by: NodeId, handle_own_rollback: Rollback) {
        let text = format!(
            "{} remembers more of this node than this node does: {handle_own_rollback}. It is fenced and filled again from the \
             others, once it has heard all of them",
            node_name(detected_by)
        );
        self.raise_alarm(Alarm::Fence, text);
        // Before the mark is on disk, so that nothing is promised meanwhile.
        self.set_fence(Fence::Closed);
        if let Some(raft) = self.raft.get() {
            raft.runtime_config().elect(false);
        }
        if let Some(files) = self.files.upgrade()
            && let Err(error) = files.mark_rolled_back()
        {
            self.warn_throttled(format!("cannot write down that this node is fenced: {error}"));
        }
        self.fence_raised.notify_one();
    }

    /// Takes in what a peer said of itself.
    pub(super) async fn record_handshake(&self, peer: &Peer, hello: &Hello) {
        self.record_contact(peer);
        *peer.metadata.lock().unwrap_or_else(PoisonError::into_inner) =
            Some(Bytes::copy_from_slice(&hello.metadata));
        *peer.member.lock().unwrap_or_else(PoisonError::into_inner) = Some(hello.member.clone());
        if peer.feature_level.swap(hello.feature_level, Ordering::Relaxed) != hello.feature_level {
            self.peer_level_changed.notify_one();
        }
        peer.has_group.store(hello.group_id.is_some(), Ordering::Relaxed);
        let was_fenced = peer.fenced.swap(hello.fenced, Ordering::Relaxed);
        if let Some(raft) = self.raft.get()
            && (hello.fenced || was_fenced)
        {
            // Before anything is sent on this connection: a leader that finds a log shorter than it was takes that for a
            // bug, and is right except for a node that was fenced. The next revert uses this up; it is not taken back, since
            // greetings may come in another order than they were written in. Whoever does not lead refuses it, and need
            // not know.
            let _ = raft.trigger().allow_next_revert(&peer.id, true).await;
        }
    }

    /// Connects to a peer and shakes hands.
    pub(super) async fn connect(&self, peer: &Peer, lane: Lane) -> Result<Link, PeerError> {
        let addr = peer.addr();
        let attempt = async {
            let connection = self.platform.net.connect(&addr).await?;
            self.handshake(peer, lane, addr.clone(), connection).await
        };
        let link = timeout(CONNECT_TIMEOUT, attempt)
            .await
            .unwrap_or(Err(PeerError::ConnectTimeout(CONNECT_TIMEOUT)))
            .map_err(|source| PeerError::At { addr, source: Box::new(source) });
        let mut unreachable = peer.unreachable.lock().unwrap_or_else(PoisonError::into_inner);
        let since = unreachable.as_ref().map_or_else(|| self.platform.clock.monotonic(), |(since, _)| *since);
        *unreachable = link.as_ref().err().map(|error| (since, error.to_string()));
        drop(unreachable);
        link
    }

    /// Shakes hands on a connection to a peer at `addr`.
    pub(crate) async fn handshake(
        &self,
        peer: &Peer,
        lane: Lane,
        addr: String,
        connection: Connection,
    ) -> Result<Link, PeerError> {
        let result = self.try_handshake(peer, lane, addr, connection).await;
        self.record_handshake_result(peer.id, result.is_ok());
        result
    }

    async fn try_handshake(
        &self,
        peer: &Peer,
        lane: Lane,
        addr: String,
        connection: Connection,
    ) -> Result<Link, PeerError> {
        let (connection, auth) = self.secure_outbound(peer, connection).await?;
        let Connection { reader, mut writer, .. } = connection;
        let mut reader = FrameReader::new(reader);
        if let (Some(secret), AuthMode::Secret(channel)) = (&self.secret, &auth) {
            let ids = (self.node, peer.id);
            let authenticated = auth::authenticate_as_caller(
                &self.platform,
                (secret, channel.as_ref()),
                ids,
                &mut reader,
                &mut *writer,
            )
            .await;
            if let Err(reason) = authenticated {
                self.raise_alarm(Alarm::Peer(peer.id), format!("{} at {addr}: {reason}", node_name(peer.id)));
                return Err(reason.into());
            }
        }
        let ours = self.hello(peer.id, lane);
        let hello = Bytes::from(codec::encode(&ours)?);
        OutboundFrames::new(FrameKind::Hello, 0, [hello]).write_to(&mut *writer).await?;
        let welcome = reader.next(&[FrameKind::Welcome, FrameKind::Rejection]).await;
        let frame = welcome.map_err(PeerError::NoWelcome)?;
        if frame.kind == FrameKind::Rejection {
            let reason = String::from_utf8_lossy(&frame.body).into_owned();
            let text = format!("{} at {addr} refused this node: {reason}", node_name(peer.id));
            self.raise_alarm(Alarm::Peer(peer.id), text);
            return Err(PeerError::Rejected(reason));
        }
        let theirs: Hello = codec::decode(&frame.body)?;
        theirs.check(&Hello { from: self.node, ..ours.clone() })?;
        if theirs.from != peer.id {
            return Err(PeerError::WrongNode(theirs.from));
        }
        self.check_for_rollback(peer, &theirs, &ours, &ours.record_of_peer)?;
        self.record_handshake(peer, &theirs).await;
        *peer.verified_addr.lock().unwrap_or_else(PoisonError::into_inner) = Some(addr.clone());
        Ok(Link { reader, writer, addr, incarnation: theirs.incarnation })
    }
}

impl Peer {
    /// Returns when it no longer listens at `addr`, or has to be greeted again, with the reason.
    pub(super) async fn invalidated(&self, network: &Network, addr: &str) -> String {
        tokio::select! {
            biased;
            reason = self.moved_from(addr) => reason,
            () = reconnect_requested(network) => format!("{} is to be greeted again", node_name(self.id)),
        }
    }
}

/// Returns when this node has something new to say of itself.
async fn reconnect_requested(network: &Network) {
    network.handshake_epoch.subscribe().changed().await.ok(); // the network outlives its connections
}
