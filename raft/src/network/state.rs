//! What every connection of this node has in common: what is told on each, and what is known of the peers.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError, RwLock, Weak};
use std::time::Duration;

use bytes::Bytes;
use platform::mutants::is_active;
use platform::watch;
use platform::{Platform, Spawner};
use store::codec::{self, TLS_SINCE};
use tokio::sync::Notify;
use tracing::{error, info, warn};

use super::messages::Lane;
use super::peer::Peer;
use super::vote_tracker::VoteTracker;
use crate::caught_up::CatchUpTracker;
use crate::config::{NodeConfig, PeerSecret};
use crate::log::files::Files;
use crate::membership::fence::Fence;
use crate::membership::identity::{DirectoryState, GroupId, PeerRecord};
use crate::membership::level::FeatureLevel;
use crate::membership::member::Member;
use crate::state::state_machine::RaftHandle;
use crate::timestamp::Clocks;
use crate::types::Vote;
use crate::view::TransferOffer;
use crate::{NodeId, node_name};

/// The same complaint about a peer is logged again after this time.
const WARNING_INTERVAL: Duration = Duration::from_secs(10);

/// What every connection of this node has in common.
pub(crate) struct Network {
    pub(crate) platform: Platform,
    pub(super) spawner: Spawner,
    pub(super) group: String,
    pub(crate) node: NodeId,
    pub(super) segment_bytes: u64,
    pub(super) metadata: Bytes,
    pub(super) secret: Option<PeerSecret>,
    /// Whether nodes without the secret are let in.
    pub(super) secret_is_optional: bool,
    /// With a secret: hides what nodes say to each other.
    pub(super) tls: Option<tls::Peers>,
    pub(super) member: Member,
    pub(super) level: FeatureLevel,
    /// Closed while this node may have forgotten entries; told to peers.
    pub(super) fence: Mutex<Fence>,
    catch_up: Mutex<CatchUpTracker>,
    /// Who last sent something as a leader.
    pub(crate) leader_contact: Mutex<Option<LeaderContact>>,
    /// Elections while nobody leads.
    pub(crate) vote_tracker: Mutex<VoteTracker>,
    /// An election came to nothing, and the next one takes patience.
    pub(crate) slow_election_trigger: Notify,
    /// It cannot apply what is committed, and must not lead.
    pub(super) is_halted: AtomicBool,
    /// Why it could not serve as the leader just now, as its user says.
    pub(super) unfit: Mutex<Option<String>>,
    /// Why another node would be a better leader, although this one is healthy.
    prefers_to_follow: Mutex<Option<String>>,
    /// Who this node is, and what it remembers of its peers. Gone when the node is.
    pub(super) files: Weak<Files>,
    /// Something raised the fence.
    pub(super) fence_raised: Notify,
    /// Peers to which a connection ended, until somebody looks.
    pub(crate) disconnected: Mutex<BTreeSet<NodeId>>,
    pub(crate) peer_disconnected: Notify,
    /// Somebody else began to lead.
    pub(crate) new_leader: Notify,
    /// Whether the lead was offered to another node.
    pub(crate) transfer_offer: TransferOffer,
    /// There is something to see that raft's metrics do not tell.
    pub(crate) view_trigger: Notify,
    /// A peer's build can something else than was known of it.
    pub(crate) peer_level_changed: Notify,
    /// The operator has said that members which are not there may be left out when the group is founded.
    pub(super) is_forced: AtomicBool,
    /// What a person has to look at, until it is over.
    pub(super) alarms: Mutex<BTreeMap<Alarm, String>>,
    /// Raised when this node has something new to say of itself in its greetings.
    pub(super) handshake_epoch: watch::Sender<u64>,
    /// Set once raft is built; a leader has to be told of a peer that may have forgotten entries.
    pub(crate) raft: OnceLock<RaftHandle>,
    pub(super) peers: RwLock<BTreeMap<NodeId, Arc<Peer>>>,
    pub(super) recent_warnings: Mutex<BTreeMap<String, Duration>>,
}

/// What an alarm is about; there is one of each at a time.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Alarm {
    /// This node is fenced for a reason that a person should know.
    Fence,
    /// This node has no vote before members were heard of that are not there.
    Missing,
    /// The members belong to different groups.
    Group,
    /// A leader contradicts what this node knows to be committed.
    Contradiction,
    /// It cannot be written down what the peers acknowledged.
    PeerRecords,
    /// This node alone has an entry, which is damaged, and nobody leads without it.
    SoleCopy,
    /// A peer says less of itself than is remembered of it.
    Peer(NodeId),
}

/// Why a node with a new directory does not acknowledge a leader's entries.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub(crate) enum AckRejection {
    #[error("this node has a new directory, and acknowledges nothing before it has heard every member")]
    AwaitingReports,
    #[error(
        "this node has a new directory, and acknowledges nothing of term {term} since it heard of term {heard}"
    )]
    OldTerm { term: u64, heard: u64 },
}

/// A leader was heard.
#[derive(Clone, Copy)]
pub(crate) struct LeaderContact {
    pub(crate) term: u64,
    pub(crate) node: NodeId,
    pub(crate) heard_at: Duration,
}

impl LeaderContact {
    /// Whoever leads the newest term: what a deposed leader said may arrive late, and tells nothing of now.
    fn merge(self, previous: Option<Self>) -> Self {
        previous.filter(|previous| previous.term > self.term).unwrap_or(self)
    }
}

impl Network {
    /// The clocks of this machine.
    pub(crate) fn clocks(&self) -> Clocks {
        Clocks(Arc::clone(&self.platform.clock))
    }

    /// Must be called inside the node's runtime.
    ///
    /// # Errors
    /// If a certificate cannot be used, or the machine gives no randomness.
    pub(crate) fn new(
        platform: Platform,
        config: &NodeConfig,
        files: &Arc<Files>,
    ) -> Result<Arc<Self>, tls::TlsError> {
        let uses_tls = config.peer_secret.is_some() && codec::feature_level() >= TLS_SINCE;
        let tls =
            uses_tls.then(|| tls::Peers::new(config.peer_certificates.clone(), Arc::clone(&platform.disk)));
        Ok(Arc::new(Self {
            catch_up: Mutex::new(CatchUpTracker::new(Clocks(Arc::clone(&platform.clock)), config.timing)),
            platform,
            spawner: Spawner::current(),
            group: config.group.clone(),
            node: config.node_id,
            segment_bytes: config.segment_bytes,
            metadata: config.metadata.clone(),
            secret: config.peer_secret.clone(),
            secret_is_optional: config.peer_secret_is_optional,
            tls: tls.transpose()?,
            member: config.own_member(),
            level: files.level().clone(),
            fence: Mutex::new(Fence::Open),
            leader_contact: Mutex::new(None),
            vote_tracker: Mutex::default(),
            slow_election_trigger: Notify::new(),
            is_halted: AtomicBool::new(false),
            unfit: Mutex::default(),
            prefers_to_follow: Mutex::default(),
            files: Arc::downgrade(files),
            fence_raised: Notify::new(),
            disconnected: Mutex::default(),
            peer_disconnected: Notify::new(),
            new_leader: Notify::new(),
            transfer_offer: TransferOffer::default(),
            view_trigger: Notify::new(),
            peer_level_changed: Notify::new(),
            is_forced: AtomicBool::new(false),
            alarms: Mutex::default(),
            handshake_epoch: watch::Sender::new(0),
            raft: OnceLock::new(),
            peers: RwLock::new(BTreeMap::new()),
            recent_warnings: Mutex::new(BTreeMap::new()),
        }))
    }

    /// How current this node's applied state is.
    pub(crate) fn catch_up(&self) -> MutexGuard<'_, CatchUpTracker> {
        self.catch_up.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The highest feature level that the builds of all `members` support; 0 until each has been met.
    pub(crate) fn common_level(&self, members: impl Iterator<Item = NodeId>) -> u16 {
        let level = |id| match self.peer(id) {
            _ if id == self.node => codec::feature_level(),
            peer => peer.map_or(0, |peer| peer.feature_level()),
        };
        members.map(level).min().unwrap_or(0)
    }

    /// Whether this node may have forgotten entries.
    pub(crate) fn is_fenced(&self) -> bool {
        self.fence() != Fence::Open
    }

    pub(crate) fn fence(&self) -> Fence {
        *self.fence.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn set_fence(&self, fence: Fence) {
        *self.fence.lock().unwrap_or_else(PoisonError::into_inner) = fence;
    }

    /// A peer sent something under this vote.
    pub(super) fn record_leader_contact(&self, vote: &Vote) {
        if vote.committed {
            let (term, node) = (vote.leader_id.term, vote.leader_id.voted_for);
            let contact = LeaderContact { term, node, heard_at: self.platform.clock.monotonic() };
            let mut leader_contact = self.leader_contact.lock().unwrap_or_else(PoisonError::into_inner);
            let newest = contact.merge(*leader_contact);
            let previous = leader_contact.replace(newest);
            if previous.is_none_or(|previous| (previous.term, previous.node) != (newest.term, newest.node)) {
                self.new_leader.notify_one();
            }
        }
    }

    /// The newest term in which somebody else was heard as the leader.
    pub(crate) fn last_leader_term(&self) -> Option<u64> {
        self.leader_contact
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .map(|leader_contact| leader_contact.term)
    }

    /// Whether `node` was heard as the leader of `term` within the last `time`.
    pub(crate) fn heard_from_leader_within(&self, node: NodeId, term: u64, duration: Duration) -> bool {
        let last_heard = self.last_heard_from_leader(node, term);
        last_heard
            .is_some_and(|heard_at| self.platform.clock.monotonic().saturating_sub(heard_at) <= duration)
    }

    /// What this node's directory may be trusted with.
    pub(crate) fn directory_state(&self) -> DirectoryState {
        self.files.upgrade().map_or(DirectoryState::Intact, |files| files.directory_state())
    }

    /// The newest term that this node knows of, as it is on its disk; 0 if it knows of none.
    pub(super) fn voted_term(&self) -> u64 {
        self.files.upgrade().and_then(|files| files.vote()).map_or(0, |vote| vote.leader_id.term)
    }

    /// The group this node belongs to, if it knows of one.
    pub(crate) fn group_id(&self) -> Option<GroupId> {
        self.files.upgrade()?.group_id()
    }

    /// What this node remembers of a peer.
    pub(crate) fn peer_record(&self, peer: NodeId) -> PeerRecord {
        self.files.upgrade().map(|files| files.peer_record(peer)).unwrap_or_default()
    }

    /// Whether members that are not there may be left out when the group is founded.
    pub(crate) fn is_forced(&self) -> bool {
        self.is_forced.load(Ordering::Relaxed)
    }

    /// The operator says so, or what he said is done with.
    pub(crate) fn set_forced(&self, is_forced: bool) {
        self.is_forced.store(is_forced, Ordering::Relaxed);
    }

    /// Returns when the fence was raised since the last call.
    pub(crate) async fn wait_for_fence(&self) {
        self.fence_raised.notified().await;
    }

    /// Connections are made anew, because this node has something new to say of itself.
    pub(crate) fn reconnect_all(&self) {
        self.handshake_epoch.send_modify(|count| *count += 1);
    }

    /// Tells a person, in the log and in every view, until it is over.
    pub(crate) fn raise_alarm(&self, alarm: Alarm, text: String) {
        let mut alarms = self.alarms.lock().unwrap_or_else(PoisonError::into_inner);
        if alarms.get(&alarm) != Some(&text) {
            if alarm != Alarm::Missing {
                // A member that starts a moment later is nothing to act on; the fence task logs it by itself.
                error!(group = %self.group, node = node_name(self.node), "{text}");
            }
            alarms.insert(alarm, text);
        }
    }

    pub(crate) fn clear_alarm(&self, alarm: Alarm) {
        self.alarms.lock().unwrap_or_else(PoisonError::into_inner).remove(&alarm);
    }

    pub(crate) fn has_alarm(&self, alarm: Alarm) -> bool {
        self.alarms.lock().unwrap_or_else(PoisonError::into_inner).contains_key(&alarm)
    }

    /// What a person has to look at.
    pub(crate) fn alarms(&self) -> Vec<String> {
        self.alarms.lock().unwrap_or_else(PoisonError::into_inner).values().cloned().collect()
    }

    /// Whether this node may acknowledge, and follow, what a leader of `term` sends.
    ///
    /// A node with a new directory has forgotten its term: a deposed leader and such a node would be a majority that
    /// acknowledges what the real one contradicts. So it acknowledges nothing before it has heard every member, and
    /// then nothing below the highest term it heard of. A node that lost only the end of its log still has its term.
    ///
    /// # Errors
    /// With the reason, if it may not.
    pub(crate) fn may_acknowledge(&self, term: u64) -> Result<(), AckRejection> {
        if self.directory_state() == DirectoryState::Intact || is_active("newborn-acknowledges") {
            return Ok(());
        }
        match self.fence() {
            Fence::Closed => Err(AckRejection::AwaitingReports),
            Fence::Above { term: heard, .. } if term < heard => Err(AckRejection::OldTerm { term, heard }),
            Fence::Open | Fence::Above { .. } => Ok(()),
        }
    }

    /// Whether this node cannot apply what is committed.
    pub(crate) fn is_halted(&self) -> bool {
        self.is_halted.load(Ordering::Relaxed)
    }

    /// What applying waits for on this node.
    pub(crate) fn blocked_reason(&self) -> Option<String> {
        self.files.upgrade()?.blockers().describe()
    }

    /// Tells the network so; for good.
    pub(crate) fn set_halted(&self) {
        self.is_halted.store(true, Ordering::Relaxed);
    }

    /// Why the lead must not be handed to this node now.
    pub(crate) fn cannot_lead(&self) -> Option<String> {
        self.unfit_reason()
            .or_else(|| self.prefers_to_follow.lock().unwrap_or_else(PoisonError::into_inner).clone())
    }

    pub(crate) fn set_prefers_to_follow(&self, reason: Option<String>) {
        *self.prefers_to_follow.lock().unwrap_or_else(PoisonError::into_inner) = reason;
    }

    /// Why the group cannot count on this node, as a leader or for a quorum.
    pub(crate) fn unfit_reason(&self) -> Option<String> {
        if self.is_fenced() {
            return Some(
                "this node may have forgotten entries and cannot lead before it has caught up".into(),
            );
        }
        if self.is_halted() {
            return Some("this node cannot apply what is committed, and does not lead".into());
        }
        if self.blocked_reason().is_some() {
            return Some(
                "a part of this node's log is damaged, and it does not lead before that is mended".into(),
            );
        }
        self.unfit.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// Says why this node could not serve as the leader, or that it could again.
    pub(crate) fn set_unfit(&self, reason: Option<String>) {
        *self.unfit.lock().unwrap_or_else(PoisonError::into_inner) = reason;
    }

    /// Tells the network whom it works for.
    pub(crate) fn set_raft(&self, raft: RaftHandle) {
        assert!(self.raft.set(raft).is_ok(), "a network works for one raft");
    }

    pub(crate) fn peer(&self, id: NodeId) -> Option<Arc<Peer>> {
        self.peers.read().unwrap_or_else(PoisonError::into_inner).get(&id).cloned()
    }

    pub(crate) fn peers(&self) -> Vec<Arc<Peer>> {
        self.peers.read().unwrap_or_else(PoisonError::into_inner).values().cloned().collect()
    }

    /// Milliseconds since something valid came from `peer`.
    pub(crate) fn contact_age_ms(&self, peer: &Peer) -> Option<u64> {
        let last = peer.last_contact.load(Ordering::Relaxed).checked_sub(1)?;
        Some((self.platform.clock.monotonic().as_millis() as u64).saturating_sub(last))
    }

    pub(super) fn record_contact(&self, peer: &Peer) {
        peer.is_disconnected.store(false, Ordering::Relaxed);
        peer.last_contact.store(self.platform.clock.monotonic().as_millis() as u64 + 1, Ordering::Relaxed);
    }

    /// Logs what is wrong with a peer, but not the same over and over.
    pub(super) fn warn_throttled(&self, message: String) {
        const WARNINGS_MAX: usize = 64;
        let now = self.platform.clock.monotonic();
        let mut recent_warnings = self.recent_warnings.lock().unwrap_or_else(PoisonError::into_inner);
        recent_warnings.retain(|_, heard_at| now.saturating_sub(*heard_at) < WARNING_INTERVAL);
        if recent_warnings.len() < WARNINGS_MAX && !recent_warnings.contains_key(&message) {
            warn!(group = %self.group, node = node_name(self.node), "{message}");
            recent_warnings.insert(message, now);
        }
    }

    pub(super) fn log_connected(&self, peer: &Peer, lane: Lane) {
        if lane == Lane::Control {
            info!(group = %self.group, node = node_name(self.node), peer = node_name(peer.id), addr = %peer.addr(), "connected");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A node that had stood for election between two leaders, and heard the first one last, took that for a failure of its own
    /// election: it waited for votes that nobody owed it, and two nodes of three elected nobody.
    #[test]
    fn a_late_frame_from_a_deposed_leader_is_ignored() {
        let contact = |term, node| LeaderContact { term, node, heard_at: Duration::from_secs(term) };
        let leader = |newest: LeaderContact| (newest.term, newest.node, newest.heard_at.as_secs());
        assert_eq!(leader(contact(3, 1).merge(None)), (3, 1, 3));
        assert_eq!(leader(contact(6, 2).merge(Some(contact(3, 1)))), (6, 2, 6));
        assert_eq!(leader(contact(3, 1).merge(Some(contact(6, 2)))), (6, 2, 6));
        let later = LeaderContact { heard_at: Duration::from_secs(9), ..contact(6, 2) };
        assert_eq!(leader(later.merge(Some(contact(6, 2)))), (6, 2, 9));
    }
}
