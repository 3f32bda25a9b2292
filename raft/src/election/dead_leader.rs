//! Fast failover: elects a new leader without waiting for a timeout when the old leader's process has exited.
//!
//! When a connection to the leader closes, the follower probes the leader's address. It declares the leader
//! dead if the connection is refused, a new incarnation of the node responds, or the node reports that it is
//! not the leader of that term. The follower then sends a pre-vote that is marked `leader_is_gone`. Each
//! voter runs its own probe, and ignores the leader's lease only if it reaches the same conclusion. If a
//! majority agrees, the election starts. Anything less conclusive, such as a connection that reopens or a
//! paused process that does not respond, is left to the election timeout.
//!
//! Safety does not depend on this module. Votes, terms and logs decide as usual, and the leases that it
//! releases only protect against needless elections. Two rules limit the disruption: a node starts at most
//! one such election per term, and if the refused connections may have had another cause, such as a firewall,
//! it does not start a second one within a minute.
//!
//! Both followers usually notice the failure at the same time, so each waits for a random delay. If their
//! pre-votes still cross, the one with the shorter log yields, or the one with the higher id if the logs are
//! equal. A voter whose log is longer than the candidate's campaigns immediately.
//! `tests/it/dead_leader_model.rs` model-checks these rules.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use openraft::ServerState;
use openraft::async_runtime::watch::WatchReceiver;
use openraft::raft::TransferLeaderRequest;
use parking_lot::{Mutex, MutexGuard};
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
use crate::state::state_machine::RaftHandle;
use crate::term_end::TermEnd;
use crate::types::{LeaderId, Vote, log_id};
use crate::view::View;
use crate::{NodeId, node_name};

/// Timeout for one probe, including the connection and the handshake.
const PROBE_TIMEOUT: Duration = Duration::from_millis(150);
/// Timeout for the first request to a new leader.
const NEW_LEADER_CONNECT_TIMEOUT: Duration = Duration::from_secs(1);
/// Delays between inconclusive probes. An exiting process closes its connections one by one and its listener
/// last, so the first probe can be too early. After the last delay, the election timeout takes over.
const PROBE_BACKOFF_MS: [u64; 10] = [0, 1, 2, 4, 8, 16, 32, 64, 128, 256];
/// Maximum random delay before the pre-vote, in milliseconds.
const JITTER_MS_MAX: u64 = 15;
/// After declaring a leader dead because of refused connections, a node does not do the same to another
/// leader for this long, unless the first is known to have restarted.
const COOLDOWN: Duration = Duration::from_secs(60);
/// Frames that a dead leader sent before it exited may still be read for this long.
const LATE_FRAME_GRACE: Duration = Duration::from_millis(200);

/// A leader and its term, as seen by a follower.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Leadership {
    leader: NodeId,
    term: u64,
}

/// Orders simultaneous candidates: the longer log wins, then the lower node id.
type Rank = (Option<LogPoint>, std::cmp::Reverse<NodeId>);

fn rank(node: NodeId, last: Option<LogPoint>) -> Rank {
    (last, std::cmp::Reverse(node))
}

/// A leader that was declared dead because its address refused connections.
#[derive(Clone, Copy, Debug)]
struct RefusedConnection {
    leader: NodeId,
    incarnation: Incarnation,
    detected_at: Duration,
}

/// A leader that is known to be dead.
#[derive(Clone, Debug)]
struct DeadLeader {
    leadership: Leadership,
    /// The evidence, for logs and status output.
    reason: String,
    detected_at: Duration,
}

#[derive(Debug, Default)]
struct State {
    /// The latest leader that is known to be dead.
    dead_leader: Option<DeadLeader>,
    /// The latest leader that refused connections.
    refused: Option<RefusedConnection>,
    /// The term of the last dead leader that this node campaigned to replace.
    campaigned_after: Option<u64>,
    /// This node's rank while its own pre-vote is in flight.
    campaign_rank: Option<Rank>,
    /// The term of the last dead leader after which this node yielded to another candidate.
    yielded_after: Option<u64>,
}

/// How this node reacts to another candidate's pre-vote.
enum Tiebreak {
    /// This node is campaigning too, and outranks the candidate.
    KeepCampaigning,
    /// This node has the longer log, so it should campaign now.
    HasLongerLog,
    /// This node would vote for the candidate.
    Yield,
}

/// Detects that the current leader has died, and starts an election.
pub(crate) struct DeadLeaderDetector {
    network: Arc<Network>,
    raft: RaftHandle,
    reader: LogReader,
    views: watch::Receiver<View>,
    clock: Arc<dyn Clock>,
    /// Timeout for pre-vote responses. After it, the election timeout takes over.
    response_timeout: Duration,
    rng: Mutex<StdRng>,
    state: Mutex<State>,
    /// Notified when this node rejects a candidate whose log is shorter than its own.
    has_longer_log: Notify,
}

/// The dependencies of a [`DeadLeaderDetector`].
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

    /// Probes the leader whenever a connection to it closes. Runs until the node stops.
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
                    // A refused connection only counts at an address where a handshake has succeeded, so
                    // connect to each new leader once.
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
            // Raft will reject the candidate.
            Tiebreak::HasLongerLog => self.has_longer_log.notify_one(),
            Tiebreak::Yield => self.release_lease(leadership).await,
        }
        true
    }

    /// Compares this node with another candidate, and records the term if it yields.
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

    /// The reason why the leader of `term` is considered dead, or `None` if it is not.
    pub(crate) fn death_reason(&self, term: u64) -> Option<String> {
        let dead_leader =
            self.state().dead_leader.clone().filter(|dead_leader| dead_leader.leadership.term == term)?;
        // A leader that has been heard from since is alive, even if this node cannot connect to it.
        let last_heard = self.network.last_heard_from_leader(dead_leader.leadership.leader, term);
        last_heard
            .is_none_or(|last_heard| last_heard <= dead_leader.detected_at + LATE_FRAME_GRACE)
            .then_some(dead_leader.reason)
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }

    /// The leader that this node currently follows, if it is a voter.
    fn leadership(&self) -> Option<Leadership> {
        let own_id = *self.raft.node_id();
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        let vote = &metrics.vote;
        let leader = vote.leader_id.voted_for;
        (vote.committed && leader != own_id && metrics.state == ServerState::Follower)
            .then_some(Leadership { leader, term: vote.leader_id.term })
    }

    /// Probes the leader until the result is conclusive or the attempts run out. Returns whether it is dead.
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
            let record = |end| self.network.term_end.record(leadership.term, end);
            let reason = match self.network.probe(leadership.leader, leadership.term, PROBE_TIMEOUT).await {
                ProbeResult::Leader => return false,
                ProbeResult::Inconclusive(_) => continue,
                ProbeResult::ConnectionRefused { addr } => {
                    record(TermEnd::Exited);
                    let refused = RefusedConnection {
                        leader: leadership.leader,
                        incarnation,
                        detected_at: self.clock.monotonic(),
                    };
                    if self.is_cooling_down(refused).await {
                        return false;
                    }
                    self.state().refused = Some(refused);
                    format!("connection refused at {addr}")
                }
                ProbeResult::Restarted => {
                    record(TermEnd::Exited);
                    "its process has restarted".to_owned()
                }
                ProbeResult::NotLeader => {
                    record(TermEnd::SteppedDown);
                    "it reports that it is not the leader".to_owned()
                }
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

    /// Whether a different leader was recently declared dead because of refused connections, and may have
    /// been alive.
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
        // The previous leader may have restarted without connecting to this node. A probe finds out.
        let _ = self.network.probe(previous.leader, 0, PROBE_TIMEOUT).await;
        if self.was_restarted(previous) {
            return false;
        }
        let (node, leader, other) =
            (node_name(*self.raft.node_id()), node_name(current.leader), node_name(previous.leader));
        warn!(
            node,
            leader,
            "the leader refuses connections, but so did {other} less than {COOLDOWN:?} ago, and it may \
             have been alive; waiting for the election timeout"
        );
        true
    }

    fn was_restarted(&self, refused: RefusedConnection) -> bool {
        self.network.peer_record(refused.leader).incarnation > refused.incarnation
    }

    /// Whether this voter is currently eligible to become the leader.
    fn may_campaign(&self) -> bool {
        self.network.fence() == Fence::Open && self.network.cannot_lead().is_none()
    }

    /// Runs a pre-vote, and starts an election if a majority agrees that the leader is dead.
    async fn campaign(&self, leadership: Leadership, skip_jitter: bool) {
        if !skip_jitter {
            let jitter_ms = self.rng.lock().random_range(0..=JITTER_MS_MAX);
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
                "the leader is gone, but this node is not starting an election"
            );
        }
        info!(node, leader, term = leadership.term + 1, "the leader is gone; starting an election");
        self.release_lease(leadership).await;
        // Skip openraft's pre-vote, since we have just run our own.
        if let Err(fatal) = self.raft.trigger().elect(false).await {
            warn!(node, %fatal, "failed to start an election");
        }
    }

    /// Returns whether a majority, including this node, would vote for this node.
    async fn run_pre_vote(&self, leadership: Leadership, last: Option<LogPoint>) -> bool {
        let own_id = *self.raft.node_id();
        let vote =
            Vote { leader_id: LeaderId { term: leadership.term + 1, voted_for: own_id }, committed: false };
        let last = last.map(log_id);
        let request_pre_vote =
            |id| self.network.request_pre_vote(id, &vote, last, true, self.response_timeout);
        slow_vote_election::poll_majority(&self.raft, Some(leadership.leader), request_pre_vote).await
    }

    /// Releases the dead leader's lease, so that this node can vote immediately.
    async fn release_lease(&self, leadership: Leadership) {
        let vote = Vote {
            leader_id: LeaderId { term: leadership.term, voted_for: leadership.leader },
            committed: true,
        };
        // openraft releases a lease when it sees a leadership transfer, and the target does not matter here.
        // It ignores the request unless that leader's vote is still the latest.
        let release = TransferLeaderRequest::new(vote, leadership.leader, None);
        if let Err(fatal) = self.raft.handle_transfer_leader(release).await {
            warn!(node = node_name(*self.raft.node_id()), %fatal, "failed to release the leader's lease");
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
