//! What a node tells about itself and its group.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use platform::mutants::is_active;

use crate::caught_up::Freshness;
use crate::membership::identity::GroupId;
use crate::membership::member::Member;
use crate::timestamp::{Clocks, Timestamp};
use crate::{NodeId, node_name};

/// What a node is in its term.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Role {
    /// It alone takes proposals.
    Leader,
    /// It copies the leader's log and may vote.
    Follower,
    /// It asks for votes.
    Candidate,
    /// It copies the leader's log and has no vote; also a node that belongs to no group yet.
    #[default]
    Learner,
}

/// A peer's own report of its health.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PeerHealth {
    /// See [`View::is_caught_up`].
    pub is_caught_up: bool,
    /// Why the group cannot count on it: a full disk, say, or a drain.
    pub unfit: Option<String>,
}

impl PeerHealth {
    /// Whether clients can be sent to it, and it can be counted on for a quorum.
    pub fn is_available(&self) -> bool {
        self.is_caught_up && self.unfit.is_none()
    }
}

/// One peer as this node sees it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PeerView {
    /// Which node.
    pub id: NodeId,
    /// `host:port` of its raft socket.
    pub addr: String,
    /// Why this node has not been able to connect to it for 2 s or longer, with the address that was tried.
    pub unreachable: Option<String>,
    /// Last log index it is known to hold, inclusive. Only the leader knows; `None` before the first answer.
    pub matched_index: Option<u64>,
    /// Milliseconds since anything valid came from it; `None` if nothing ever did.
    pub last_contact_ms: Option<u64>,
    /// Its answer to the last poll, about a second old at most; `None` if it did not answer.
    pub health: Option<PeerHealth>,
    /// Whether it belonged to a group at the last handshake.
    pub has_group: bool,
    /// It answered, but the handshake failed: a different group, say, or a different secret.
    pub is_mismatched: bool,
    /// What it told about itself in its handshake; empty before.
    pub metadata: Bytes,
}

/// One moment of a node. Indexes are inclusive, 0 where there is nothing yet.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct View {
    /// The newest term this node knows.
    pub term: u64,
    /// What it is in that term.
    pub role: Role,
    /// Who leads that term and was heard lately; the node itself if it leads.
    pub leader: Option<NodeId>,
    /// How this node knows that the leader of the term is gone, if it does.
    pub leader_gone: Option<String>,
    /// Last entry in its log.
    pub last_log_index: u64,
    /// Last entry it knows to be committed.
    pub commit_index: u64,
    /// Last entry it knows to be committed, though it may not have it yet.
    pub known_commit_index: u64,
    /// Last entry it has applied.
    pub applied_index: u64,
    /// Last entry it has dropped from the front of its log.
    pub purged_index: u64,
    /// Until when it may serve, were it alone to decide; see [`View::is_ready`].
    pub(crate) serving: Serving,
    /// How recent its applied state is known to be; see [`View::is_caught_up`].
    pub(crate) freshness: Option<Freshness>,
    /// It leads a group that is about to get the feature level at which sends keep their order.
    pub(crate) awaits_level: bool,
    /// The others, by id.
    pub peers: Vec<PeerView>,
    /// Those with a vote, this node perhaps among them.
    pub voters: Vec<NodeId>,
    /// It may have forgotten entries it once acknowledged, and neither votes nor campaigns until it has
    /// caught up.
    pub fenced: bool,
    /// Why it applies nothing any more, though it runs: a committed entry that this build or this node cannot
    /// take in. It keeps its log and votes, but does not lead or serve.
    pub halted: Option<String>,
    /// What it waits for before it goes on applying: a part of its log that is damaged, and is fetched from another node.
    /// It does not serve meanwhile.
    pub blocked_reason: Option<String>,
    /// Why the newest checkpoint is not on disk; it is tried again. Until then a restart has more to do, and nothing
    /// behind the last one can be purged.
    pub checkpoint_error: Option<String>,
    /// The group's random id; `None` before this node belongs to one.
    pub group_id: Option<GroupId>,
    /// What a person has to look at, one sentence each, until it is over.
    pub alarms: Vec<String>,
    /// How this node's configuration differs from the group's membership, which counts.
    pub configuration_differs: Option<String>,
    /// What this build can write and read.
    pub feature_level: u16,
    /// What all members can, and the group therefore writes.
    pub group_feature_level: u16,
    /// The members as the log has them.
    pub members: BTreeMap<NodeId, Member>,
    /// Why it stopped for good: a failed write, a broken promise. The process should end. Also set after a
    /// shutdown, which whoever asked for it knows.
    pub fatal: Option<String>,
}

/// What a node's readiness is computed from, at the moment somebody asks.
///
/// An answer kept as a plain "ready" would be wrong in the one case that matters: a leader that was stopped past
/// its lease and goes on finds the old view, and the requests that waited in its sockets, before it hears of the
/// new term.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) enum Serving {
    /// It does not lead, or has not applied the first entry of its term.
    #[default]
    No,
    /// It is the only voter and needs nobody's word.
    Alone,
    /// It leads, as of the sending of what a majority last answered.
    Since {
        /// When that was sent.
        quorum_acked: Timestamp,
        /// Nobody else can have been elected for so long after it, unless the others hold this node for gone, or it
        /// offered them the lead.
        lease: Duration,
        /// Whether it did.
        transfer_offer: TransferOffer,
        clocks: Clocks,
    },
}

/// The newest term whose lead this node has offered to another one. Whoever takes it may be elected and serve long before
/// this node hears of it, so it serves no longer in that term from the moment before the offer leaves; openraft takes no
/// entries in it either. Seen at once by all views. 0, which nobody leads, until there is one.
#[derive(Clone, Debug, Default)]
pub(crate) struct TransferOffer(Arc<AtomicU64>);

impl TransferOffer {
    /// The lead of `term` is about to be offered.
    pub(crate) fn offer(&self, term: u64) {
        self.0.fetch_max(term, Ordering::SeqCst);
    }

    fn covers(&self, term: u64) -> bool {
        self.0.load(Ordering::SeqCst) >= term
    }
}

impl PartialEq for TransferOffer {
    fn eq(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.0, &other.0)
    }
}

impl Eq for TransferOffer {}

impl View {
    /// Whether it may serve and announce itself: it leads, its first entry of this term is applied, and a majority
    /// answered within the lease, as of now. Time alone ends it, so ask anew for each request.
    pub fn is_ready(&self) -> bool {
        match &self.serving {
            Serving::No => false,
            Serving::Alone => true,
            Serving::Since { quorum_acked, lease, transfer_offer, clocks } => {
                let is_leased = clocks.since(quorum_acked) <= *lease || is_active("stale-leader-read");
                is_leased && !transfer_offer.covers(self.term)
            }
        }
    }

    /// Whether its applied state includes everything that the group had committed a short time ago (2.5 s with default timeouts).
    /// A node that is not caught up must not serve clients: users, permissions and the feature level are part of that state. Time alone
    /// ends it, so ask anew for each request.
    pub fn is_caught_up(&self) -> bool {
        self.is_current_leader()
            || (self.stall_reason().is_none() && self.freshness.as_ref().is_some_and(Freshness::is_recent))
    }

    /// Why it is not caught up; `None` if it is.
    pub fn behind_reason(&self) -> Option<String> {
        if self.is_caught_up() {
            return None;
        }
        let leader = self.peers.iter().find(|peer| Some(peer.id) == self.leader);
        let missing = self.known_commit_index.saturating_sub(self.applied_index);
        Some(match (self.stall_reason(), leader) {
            (Some(reason), _) => reason.to_owned(),
            _ if self.is_leader() => "leads, but a majority has not confirmed it yet".to_owned(),
            (_, None) => "no leader is known".to_owned(),
            (_, Some(PeerView { id, unreachable: Some(error), .. })) => {
                format!("cannot connect to the leader, {}, at {error}", node_name(*id))
            }
            _ if missing > 0 => format!("{missing} committed log entries are not applied yet"),
            (_, Some(leader)) => {
                format!("the leader, {}, has not confirmed its commit index", node_name(leader.id))
            }
        })
    }

    /// Why its state cannot be trusted, however recent it is.
    fn stall_reason(&self) -> Option<&str> {
        let fenced = self.fenced.then_some("fenced until it has copied the leader's log");
        self.fatal.as_deref().or(self.halted.as_deref()).or(self.blocked_reason.as_deref()).or(fenced)
    }

    /// Whether it leads, and its own state is therefore the group's.
    pub(crate) fn is_current_leader(&self) -> bool {
        !self.awaits_level && self.is_ready()
    }

    /// The term in which it may serve, as of now; `None` if it may not. See [`View::is_ready`].
    pub fn serving_term(&self) -> Option<u64> {
        self.is_ready().then_some(self.term)
    }

    /// Milliseconds since a majority last answered, as of now; only a leader that serves knows.
    pub fn quorum_ack_age_ms(&self) -> Option<u64> {
        match &self.serving {
            Serving::No => None,
            Serving::Alone => Some(0),
            Serving::Since { quorum_acked, clocks, .. } => {
                Some(clocks.since(quorum_acked).as_millis() as u64)
            }
        }
    }

    /// Ends its service for good.
    pub(crate) fn fail(&mut self, reason: String) {
        (self.fatal, self.serving) = (Some(reason), Serving::No);
    }

    /// Whether this node holds the leader's role, ready or not.
    pub fn is_leader(&self) -> bool {
        self.role == Role::Leader
    }
}

#[cfg(test)]
mod tests {
    use platform::{Clock, ManualClock};

    use super::*;

    fn leading(serving: Serving) -> View {
        View { term: 1, role: Role::Leader, serving, ..View::default() }
    }

    /// S9: nothing looks at the node between the stop of its process and the request that waited in the socket.
    #[test]
    fn readiness_expires_without_any_event() {
        let (clock, lease) = (Arc::new(ManualClock::default()), Duration::from_secs(400));
        let clocks = Clocks(Arc::clone(&clock) as Arc<dyn Clock>);
        let quorum_acked = clocks.now();
        let view =
            leading(Serving::Since { quorum_acked, lease, transfer_offer: TransferOffer::default(), clocks });
        clock.advance(lease);
        assert!(view.is_ready());
        clock.advance(Duration::from_millis(1));
        assert!(!view.is_ready());
        assert!(leading(Serving::Alone).is_ready());
        assert!(!leading(Serving::No).is_ready());
        assert_eq!(leading(Serving::No).quorum_ack_age_ms(), None);
    }

    /// Under load a deposed leader told the end of a queue as it was before the lead went away, 40 ms later.
    #[test]
    fn readiness_ends_when_leadership_of_the_term_is_offered() {
        let transfer_offer = TransferOffer::default();
        let clocks = Clocks(Arc::new(ManualClock::default()));
        let (quorum_acked, lease) = (clocks.now(), Duration::from_secs(400));
        let in_term = |term| {
            let (transfer_offer, clocks) = (transfer_offer.clone(), clocks.clone());
            let serving = Serving::Since { quorum_acked, lease, transfer_offer, clocks };
            View { term, ..leading(serving) }
        };
        let (current_term, next) = (in_term(7), in_term(8));
        transfer_offer.offer(6);
        assert!(current_term.is_ready());
        transfer_offer.offer(7);
        assert!(!current_term.is_ready() && next.is_ready());
    }
}
