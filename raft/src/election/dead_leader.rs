//! Gone is not silent: a leader whose process has ended is not waited for.
//!
//! A follower knows that the leader of a term is gone when a connection with it ended and, on a look at where it was,
//! nobody listens there, another process of it answers, or it says itself that it does not lead that term. It then asks
//! the other voters by pre-vote, and says why; a voter that is asked looks for itself, at once, and grants without regard
//! to its lease only if it sees the same. With a majority the election follows. Whatever was not seen, such as the end of
//! a connection that opens again, or a process that is stopped and does not answer, leaves everything to the time-outs.
//!
//! Nothing that was promised rests on this: votes, terms and logs decide as ever, and the leases that are passed over
//! serve against disturbance only. Bounds against that: one such election a term and node; and where something else than
//! the end of a process may have refused connections, a firewall perhaps, no second one within a minute.
//!
//! Two followers see the same end at the same moment. Each waits a random time; whoever is asked while it asks others
//! itself gives way to the longer log, or the lower number. A voter that has the longer log than the candidate campaigns at
//! once. `tests/it/dead_leader_model.rs` searches the rule in full.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use openraft::ServerState;
use openraft::async_runtime::watch::WatchReceiver;
use openraft::raft::TransferLeaderRequest;
use platform::Clock;
use platform::watch;
use rand::Rng;
use rand::rngs::StdRng;
use store::{LogPoint, LogReader};
use tokio::sync::Notify;
use tokio::time::sleep;
use tracing::{info, warn};

use crate::election::probe::ProbeResult;
use crate::election::slow_vote_election;
use crate::membership::fence::Fence;
use crate::membership::identity::Incarnation;
use crate::network::{LeaderMonitor, Network};
use crate::peer_handler::BoxFuture;
use crate::state::state_machine::RaftHandle;
use crate::types::{LeaderId, Vote, log_id};
use crate::view::View;
use crate::{NodeId, node_name};

/// One look, connection and handshake included, may take so long.
const PROBE_TIMEOUT: Duration = Duration::from_millis(150);
/// How long a new leader may take to answer when it is met.
const NEW_LEADER_CONNECT_TIMEOUT: Duration = Duration::from_secs(1);
/// Between looks from which nothing followed: a process that ends closes its connections one by one, and its listener at
/// last. Afterwards the time-outs have decided.
const PROBE_BACKOFF_MS: [u64; 10] = [0, 1, 2, 4, 8, 16, 32, 64, 128, 256];
/// The longest random wait before others are asked, in milliseconds.
const JITTER_MS_MAX: u64 = 15;
/// After a leader was held for gone for its refusals, and may have lived, no other one is for so long.
const COOLDOWN: Duration = Duration::from_secs(60);
/// What was on its way from a leader that is gone is read within this time.
const LATE_FRAME_GRACE: Duration = Duration::from_millis(200);

/// A leader, as a follower of it knows it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Leadership {
    leader: NodeId,
    term: u64,
}

/// Who wins where two ask at the same time: the longer log, then the lower number.
type Rank = (Option<LogPoint>, std::cmp::Reverse<NodeId>);

fn rank(node: NodeId, last: Option<LogPoint>) -> Rank {
    (last, std::cmp::Reverse(node))
}

/// A leader that was held for gone, because nobody listened where it was.
#[derive(Clone, Copy, Debug)]
struct RefusedConnection {
    leader: NodeId,
    incarnation: Incarnation,
    detected_at: Duration,
}

/// A leader that is known to be gone.
#[derive(Clone, Debug)]
struct DeadLeader {
    leadership: Leadership,
    /// How this node knows, in words.
    reason: String,
    detected_at: Duration,
}

#[derive(Debug, Default)]
struct State {
    /// The newest leader that is known to be gone.
    dead_leader: Option<DeadLeader>,
    /// The newest one that refused connections.
    refused: Option<RefusedConnection>,
    /// The term after which this node began its last election of this kind.
    campaigned_after: Option<u64>,
    /// What this node asks others with just now.
    campaign_rank: Option<Rank>,
    /// The term after which it has given way to another candidate.
    yielded_after: Option<u64>,
}

/// What a node does beside another candidate.
enum Tiebreak {
    /// It asks for votes itself, and has more to show.
    KeepCampaigning,
    /// Its log is longer, and it may ask now.
    HasLongerLog,
    /// It would vote for the other one.
    Yield,
}

/// Looks after the leader that this node follows.
pub(crate) struct DeadLeaderDetector {
    network: Arc<Network>,
    raft: RaftHandle,
    reader: LogReader,
    views: watch::Receiver<View>,
    clock: Arc<dyn Clock>,
    /// How long others may take to answer; afterwards the time-outs decide.
    response_timeout: Duration,
    rng: Mutex<StdRng>,
    state: Mutex<State>,
    /// A candidate with a shorter log than this node's was refused.
    has_longer_log: Notify,
}

/// What a watch works with.
pub(crate) struct DetectorContext {
    pub(crate) network: Arc<Network>,
    pub(crate) raft: RaftHandle,
    pub(crate) reader: LogReader,
    pub(crate) views: watch::Receiver<View>,
    pub(crate) clock: Arc<dyn Clock>,
    pub(crate) response_timeout: Duration,
    pub(crate) rng: StdRng,
}

impl DeadLeaderDetector {
    pub(crate) fn new(context: DetectorContext) -> Self {
        let DetectorContext { network, raft, reader, views, clock, response_timeout, rng } = context;
        let (rng, state) = (Mutex::new(rng), Mutex::default());
        Self {
            network,
            raft,
            reader,
            views,
            clock,
            response_timeout,
            rng,
            state,
            has_longer_log: Notify::new(),
        }
    }

    /// Looks whenever a connection with the leader ended, until the node ends.
    pub(crate) async fn run(self: Arc<Self>) {
        loop {
            let skip_jitter = tokio::select! {
                biased;
                lost = self.network.next_disconnect() => {
                    if self.leadership().is_none_or(|leadership| leadership.leader != lost) {
                        continue;
                    }
                    false
                }
                () = self.has_longer_log.notified() => true,
                leader = self.network.next_leader() => {
                    let network = Arc::clone(&self.network);
                    // A refusal tells something only at an address that is known to be the right one.
                    let connect = async move { network.request_report(leader, NEW_LEADER_CONNECT_TIMEOUT).await };
                    platform::spawn(connect);
                    continue;
                }
            };
            if let Some(leadership) = self.leadership()
                && self.confirm_dead(leadership).await
            {
                self.campaign(leadership, skip_jitter).await;
            }
        }
    }

    /// See [`LeaderMonitor::on_dead_leader_pre_vote`].
    async fn handle_pre_vote(&self, candidate: NodeId, term: u64, last: Option<LogPoint>) -> bool {
        let Some(leadership) = self
            .leadership()
            .filter(|leadership| leadership.term + 1 == term && leadership.leader != candidate)
        else {
            return true;
        };
        if !self.confirm_dead(leadership).await {
            return true;
        }
        match self.break_tie(leadership, candidate, last) {
            Tiebreak::KeepCampaigning => return false,
            // Raft refuses the candidate.
            Tiebreak::HasLongerLog => self.has_longer_log.notify_one(),
            Tiebreak::Yield => self.release_lease(leadership).await,
        }
        true
    }

    /// What this node does beside another candidate; remembers it where it gives way.
    fn break_tie(&self, leadership: Leadership, candidate: NodeId, last: Option<LogPoint>) -> Tiebreak {
        let mut state = self.state();
        if state.campaign_rank.is_some_and(|campaign_rank| campaign_rank > rank(candidate, last)) {
            return Tiebreak::KeepCampaigning;
        }
        if self.reader.last() > last {
            return Tiebreak::HasLongerLog;
        }
        state.yielded_after = Some(leadership.term);
        Tiebreak::Yield
    }

    /// Why the leader of `term` is held for gone, if it is.
    pub(crate) fn death_reason(&self, term: u64) -> Option<String> {
        let dead_leader =
            self.state().dead_leader.clone().filter(|dead_leader| dead_leader.leadership.term == term)?;
        // One that lives, though this node cannot reach it, goes on to lead.
        let last_heard = self.network.last_heard_from_leader(dead_leader.leadership.leader, term);
        last_heard
            .is_none_or(|last_heard| last_heard <= dead_leader.detected_at + LATE_FRAME_GRACE)
            .then_some(dead_leader.reason)
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Whom this node follows as a voter.
    fn leadership(&self) -> Option<Leadership> {
        let own_id = *self.raft.node_id();
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        let vote = &metrics.vote;
        let leader = vote.leader_id.voted_for;
        (vote.committed && leader != own_id && metrics.state == ServerState::Follower)
            .then_some(Leadership { leader, term: vote.leader_id.term })
    }

    /// Looks until something follows from it.
    async fn confirm_dead(&self, leadership: Leadership) -> bool {
        for pause_ms in PROBE_BACKOFF_MS {
            if self.death_reason(leadership.term).is_some() {
                return true;
            }
            if pause_ms > 0 {
                sleep(Duration::from_millis(pause_ms)).await;
            }
            if self.leadership() != Some(leadership) {
                return false;
            }
            let incarnation = self.network.peer_record(leadership.leader).incarnation;
            let reason = match self.network.probe(leadership.leader, leadership.term, PROBE_TIMEOUT).await {
                ProbeResult::Leader => return false,
                ProbeResult::Inconclusive(_) => continue,
                ProbeResult::ConnectionRefused { addr } => {
                    let refused = RefusedConnection {
                        leader: leadership.leader,
                        incarnation,
                        detected_at: self.clock.monotonic(),
                    };
                    if self.is_cooling_down(refused).await {
                        return false;
                    }
                    self.state().refused = Some(refused);
                    format!("nobody listens at {addr}")
                }
                ProbeResult::Restarted => "its process was started again".to_owned(),
                ProbeResult::NotLeader => "it says that it does not lead".to_owned(),
            };
            if self.leadership() == Some(leadership) {
                self.mark_dead(leadership, reason);
            }
        }
        self.death_reason(leadership.term).is_some()
    }

    fn mark_dead(&self, leadership: Leadership, reason: String) {
        if self.death_reason(leadership.term).is_none() {
            let (node, leader) = (node_name(*self.raft.node_id()), node_name(leadership.leader));
            info!(node, term = leadership.term, leader, reason, "the leader is gone");
            self.state().dead_leader =
                Some(DeadLeader { leadership, reason, detected_at: self.clock.monotonic() });
            self.network.invalidate_view();
        }
    }

    /// Whether another leader was held for gone a short time ago for the same reason, and may have lived.
    async fn is_cooling_down(&self, current: RefusedConnection) -> bool {
        let previous = self.state().refused;
        let Some(previous) = previous.filter(|previous| {
            (previous.leader, previous.incarnation) != (current.leader, current.incarnation)
                && current.detected_at < previous.detected_at + COOLDOWN
        }) else {
            return false;
        };
        if self.was_restarted(previous) {
            return false;
        }
        // It may be there again, and nobody has told this node.
        let _ = self.network.probe(previous.leader, 0, PROBE_TIMEOUT).await;
        if self.was_restarted(previous) {
            return false;
        }
        let (node, leader, other) =
            (node_name(*self.raft.node_id()), node_name(current.leader), node_name(previous.leader));
        warn!(
            node,
            leader,
            "connections to the leader are refused, as they were to {other} less than {COOLDOWN:?} ago, which may have lived: \
             left to the time-outs"
        );
        true
    }

    fn was_restarted(&self, refused: RefusedConnection) -> bool {
        self.network.peer_record(refused.leader).incarnation > refused.incarnation
    }

    /// Whether this node may ask for votes now, which is less than being a voter.
    fn may_campaign(&self) -> bool {
        self.network.fence() == Fence::Open && self.network.cannot_lead().is_none()
    }

    /// Asks the others, and begins an election if a majority sees what this node sees.
    async fn campaign(&self, leadership: Leadership, skip_jitter: bool) {
        if !skip_jitter {
            let jitter_ms =
                self.rng.lock().unwrap_or_else(PoisonError::into_inner).random_range(0..=JITTER_MS_MAX);
            sleep(Duration::from_millis(jitter_ms)).await;
        }
        let own_id = *self.raft.node_id();
        if self.leadership() != Some(leadership) || !self.may_campaign() {
            return;
        }
        let last = self.reader.last();
        {
            let mut state = self.state();
            if state.campaigned_after == Some(leadership.term) || state.yielded_after == Some(leadership.term)
            {
                return;
            }
            state.campaigned_after = Some(leadership.term);
            state.campaign_rank = Some(rank(own_id, last));
        }
        let has_majority = self.run_pre_vote(leadership, last).await;
        let has_yielded = {
            let mut state = self.state();
            state.campaign_rank = None;
            state.yielded_after == Some(leadership.term)
        };
        let (node, leader) = (node_name(own_id), node_name(leadership.leader));
        if !has_majority || has_yielded || self.leadership() != Some(leadership) {
            return info!(
                node,
                leader,
                term = leadership.term,
                has_yielded,
                "no election because the leader is gone"
            );
        }
        info!(node, leader, term = leadership.term + 1, "asks for votes because the leader is gone");
        self.release_lease(leadership).await;
        // Without raft's own pre-vote: that was the question.
        if let Err(fatal) = self.raft.trigger().elect(false).await {
            warn!(node, %fatal, "no election");
        }
    }

    /// Whether a majority, this node with it, would vote for this node.
    async fn run_pre_vote(&self, leadership: Leadership, last: Option<LogPoint>) -> bool {
        let own_id = *self.raft.node_id();
        let vote =
            Vote { leader_id: LeaderId { term: leadership.term + 1, voted_for: own_id }, committed: false };
        let last = last.map(log_id);
        let request_pre_vote =
            |id| self.network.request_pre_vote(id, &vote, last, true, self.response_timeout);
        slow_vote_election::poll_majority(&self.raft, Some(leadership.leader), request_pre_vote).await
    }

    /// From now on this node's vote does not wait for the end of the lease of that leader.
    async fn release_lease(&self, leadership: Leadership) {
        let vote = Vote {
            leader_id: LeaderId { term: leadership.term, voted_for: leadership.leader },
            committed: true,
        };
        // That a leader hands over is what raft calls this; who is to lead then is none of this call's matter. Raft takes
        // it only while that leader's vote is the newest one that it knows.
        let release = TransferLeaderRequest::new(vote, leadership.leader, None);
        if let Err(fatal) = self.raft.handle_transfer_leader(release).await {
            warn!(node = node_name(*self.raft.node_id()), %fatal, "no vote");
        }
    }
}

impl LeaderMonitor for DeadLeaderDetector {
    fn is_leader_of(&self, term: u64) -> bool {
        let view = self.views.borrow();
        let view_is_leader = view.is_leader() && view.term == term && view.fatal.is_none();
        drop(view);
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        let raft_is_leader = metrics.state == ServerState::Leader && metrics.current_term == term;
        view_is_leader || (raft_is_leader && metrics.running_state.is_ok())
    }

    fn views(&self) -> &watch::Receiver<View> {
        &self.views
    }

    fn on_dead_leader_pre_vote(
        &self,
        candidate: NodeId,
        term: u64,
        last: Option<LogPoint>,
    ) -> BoxFuture<'_, bool> {
        Box::pin(self.handle_pre_vote(candidate, term, last))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_longer_log_wins_and_then_the_lower_node_id() {
        let point = |term, log_index| Some(LogPoint { term, log_index });
        assert!(rank(3, point(2, 9)) > rank(1, point(2, 8)));
        assert!(rank(1, point(2, 9)) > rank(2, point(2, 9)));
        assert!(rank(2, point(2, 1)) > rank(1, point(1, 9)) && rank(2, point(1, 0)) > rank(1, None));
    }
}
