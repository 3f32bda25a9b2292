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
//! once. `tests/it/gone_model.rs` searches the rule in full.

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

use crate::election::probe::Sight;
use crate::election::slow_vote_election;
use crate::membership::fence::Fence;
use crate::membership::identity::Incarnation;
use crate::network::{KnowsLeaders, Network};
use crate::peer_handler::BoxFuture;
use crate::state::state_machine::RaftHandle;
use crate::types::{LeaderId, Vote, log_id};
use crate::view::View;
use crate::{NodeId, node_name};

/// One look, connection and handshake included, may take so long.
const LOOK_WITHIN: Duration = Duration::from_millis(150);
/// How long a new leader may take to answer when it is met.
const MEET_WITHIN: Duration = Duration::from_secs(1);
/// Between looks from which nothing followed: a process that ends closes its connections one by one, and its listener at
/// last. Afterwards the time-outs have decided.
const PAUSES_MS: [u64; 10] = [0, 1, 2, 4, 8, 16, 32, 64, 128, 256];
/// The longest random wait before others are asked, in milliseconds.
const WAIT_MS_MAX: u64 = 15;
/// After a leader was held for gone for its refusals, and may have lived, no other one is for so long.
const BRAKE: Duration = Duration::from_secs(60);
/// What was on its way from a leader that is gone is read within this time.
const LAST_WORDS: Duration = Duration::from_millis(200);

/// A leader, as a follower of it knows it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Led {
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
struct Refused {
    leader: NodeId,
    incarnation: Incarnation,
    at: Duration,
}

/// A leader that is known to be gone.
#[derive(Clone, Debug)]
struct Found {
    led: Led,
    /// How this node knows, in words.
    why: String,
    at: Duration,
}

#[derive(Debug, Default)]
struct State {
    /// The newest leader that is known to be gone.
    found: Option<Found>,
    /// The newest one that refused connections.
    refused: Option<Refused>,
    /// The term after which this node began its last election of this kind.
    campaigned_after: Option<u64>,
    /// What this node asks others with just now.
    asking: Option<Rank>,
    /// The term after which it has given way to another candidate.
    gave_way_after: Option<u64>,
}

/// What a node does beside another candidate.
enum Weighed {
    /// It asks for votes itself, and has more to show.
    GoesOn,
    /// Its log is longer, and it may ask now.
    IsLonger,
    /// It would vote for the other one.
    GivesWay,
}

/// Looks after the leader that this node follows.
pub(crate) struct LeaderWatch {
    network: Arc<Network>,
    raft: RaftHandle,
    reader: LogReader,
    views: watch::Receiver<View>,
    clock: Arc<dyn Clock>,
    /// How long others may take to answer; afterwards the time-outs decide.
    answer_within: Duration,
    rng: Mutex<StdRng>,
    state: Mutex<State>,
    /// A candidate with a shorter log than this node's was refused.
    outran: Notify,
}

/// What a watch works with.
pub(crate) struct Parts {
    pub(crate) network: Arc<Network>,
    pub(crate) raft: RaftHandle,
    pub(crate) reader: LogReader,
    pub(crate) views: watch::Receiver<View>,
    pub(crate) clock: Arc<dyn Clock>,
    pub(crate) answer_within: Duration,
    pub(crate) rng: StdRng,
}

impl LeaderWatch {
    pub(crate) fn new(parts: Parts) -> Self {
        let Parts { network, raft, reader, views, clock, answer_within, rng } = parts;
        let (rng, state) = (Mutex::new(rng), Mutex::default());
        Self { network, raft, reader, views, clock, answer_within, rng, state, outran: Notify::new() }
    }

    /// Looks whenever a connection with the leader ended, until the node ends.
    pub(crate) async fn run(self: Arc<Self>) {
        loop {
            let at_once = tokio::select! {
                biased;
                lost = self.network.next_lost() => {
                    if self.led().is_none_or(|led| led.leader != lost) {
                        continue;
                    }
                    false
                }
                () = self.outran.notified() => true,
                leader = self.network.next_leader() => {
                    let network = Arc::clone(&self.network);
                    // A refusal tells something only at an address that is known to be the right one.
                    let meet = async move { network.ask_last(leader, MEET_WITHIN).await };
                    platform::spawn(meet);
                    continue;
                }
            };
            if let Some(led) = self.led()
                && self.is_gone(led).await
            {
                self.campaign(led, at_once).await;
            }
        }
    }

    /// See [`KnowsLeaders::asked`].
    async fn weigh_candidate(&self, candidate: NodeId, term: u64, last: Option<LogPoint>) -> bool {
        let Some(led) = self.led().filter(|led| led.term + 1 == term && led.leader != candidate) else {
            return true;
        };
        if !self.is_gone(led).await {
            return true;
        }
        match self.weigh(led, candidate, last) {
            Weighed::GoesOn => return false,
            // Raft refuses the candidate.
            Weighed::IsLonger => self.outran.notify_one(),
            Weighed::GivesWay => self.pass_over_lease(led).await,
        }
        true
    }

    /// What this node does beside another candidate; remembers it where it gives way.
    fn weigh(&self, led: Led, candidate: NodeId, last: Option<LogPoint>) -> Weighed {
        let mut state = self.state();
        if state.asking.is_some_and(|asking| asking > rank(candidate, last)) {
            return Weighed::GoesOn;
        }
        if self.reader.last() > last {
            return Weighed::IsLonger;
        }
        state.gave_way_after = Some(led.term);
        Weighed::GivesWay
    }

    /// Why the leader of `term` is held for gone, if it is.
    pub(crate) fn why_gone(&self, term: u64) -> Option<String> {
        let found = self.state().found.clone().filter(|found| found.led.term == term)?;
        // One that lives, though this node cannot reach it, goes on to lead.
        let heard = self.network.led_by_at(found.led.leader, term);
        heard.is_none_or(|heard| heard <= found.at + LAST_WORDS).then_some(found.why)
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Whom this node follows as a voter.
    fn led(&self) -> Option<Led> {
        let this = *self.raft.node_id();
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        let vote = &metrics.vote;
        let leader = vote.leader_id.voted_for;
        (vote.committed && leader != this && metrics.state == ServerState::Follower)
            .then_some(Led { leader, term: vote.leader_id.term })
    }

    /// Looks until something follows from it.
    async fn is_gone(&self, led: Led) -> bool {
        for pause_ms in PAUSES_MS {
            if self.why_gone(led.term).is_some() {
                return true;
            }
            if pause_ms > 0 {
                sleep(Duration::from_millis(pause_ms)).await;
            }
            if self.led() != Some(led) {
                return false;
            }
            let incarnation = self.network.remembers(led.leader).incarnation;
            let why = match self.network.look_at(led.leader, led.term, LOOK_WITHIN).await {
                Sight::Leads => return false,
                Sight::Unknown(_) => continue,
                Sight::Refused { addr } => {
                    let refused = Refused { leader: led.leader, incarnation, at: self.clock.monotonic() };
                    if self.is_braked(refused).await {
                        return false;
                    }
                    self.state().refused = Some(refused);
                    format!("nobody listens at {addr}")
                }
                Sight::Restarted => "its process was started again".to_owned(),
                Sight::LeadsNot => "it says that it does not lead".to_owned(),
            };
            if self.led() == Some(led) {
                self.found(led, why);
            }
        }
        self.why_gone(led.term).is_some()
    }

    fn found(&self, led: Led, why: String) {
        if self.why_gone(led.term).is_none() {
            let (node, leader) = (node_name(*self.raft.node_id()), node_name(led.leader));
            info!(node, term = led.term, leader, why, "the leader is gone");
            self.state().found = Some(Found { led, why, at: self.clock.monotonic() });
            self.network.tell_news();
        }
    }

    /// Whether another leader was held for gone a short time ago for the same reason, and may have lived.
    async fn is_braked(&self, now: Refused) -> bool {
        let before = self.state().refused;
        let Some(before) = before.filter(|before| {
            (before.leader, before.incarnation) != (now.leader, now.incarnation) && now.at < before.at + BRAKE
        }) else {
            return false;
        };
        if self.was_restarted(before) {
            return false;
        }
        // It may be there again, and nobody has told this node.
        let _ = self.network.look_at(before.leader, 0, LOOK_WITHIN).await;
        if self.was_restarted(before) {
            return false;
        }
        let (node, leader, other) =
            (node_name(*self.raft.node_id()), node_name(now.leader), node_name(before.leader));
        warn!(
            node,
            leader,
            "connections to the leader are refused, as they were to {other} less than {BRAKE:?} ago, which may have lived: \
             left to the time-outs"
        );
        true
    }

    fn was_restarted(&self, refused: Refused) -> bool {
        self.network.remembers(refused.leader).incarnation > refused.incarnation
    }

    /// Whether this node may ask for votes now, which is less than being a voter.
    fn may_campaign(&self) -> bool {
        self.network.fence() == Fence::Open && self.network.cannot_lead().is_none()
    }

    /// Asks the others, and begins an election if a majority sees what this node sees.
    async fn campaign(&self, led: Led, at_once: bool) {
        if !at_once {
            let wait_ms =
                self.rng.lock().unwrap_or_else(PoisonError::into_inner).random_range(0..=WAIT_MS_MAX);
            sleep(Duration::from_millis(wait_ms)).await;
        }
        let this = *self.raft.node_id();
        if self.led() != Some(led) || !self.may_campaign() {
            return;
        }
        let last = self.reader.last();
        {
            let mut state = self.state();
            if state.campaigned_after == Some(led.term) || state.gave_way_after == Some(led.term) {
                return;
            }
            state.campaigned_after = Some(led.term);
            state.asking = Some(rank(this, last));
        }
        let is_wanted = self.has_majority(led, last).await;
        let gave_way = {
            let mut state = self.state();
            state.asking = None;
            state.gave_way_after == Some(led.term)
        };
        let (node, leader) = (node_name(this), node_name(led.leader));
        if !is_wanted || gave_way || self.led() != Some(led) {
            return info!(node, leader, term = led.term, gave_way, "no election because the leader is gone");
        }
        info!(node, leader, term = led.term + 1, "asks for votes because the leader is gone");
        self.pass_over_lease(led).await;
        // Without raft's own pre-vote: that was the question.
        if let Err(fatal) = self.raft.trigger().elect(false).await {
            warn!(node, %fatal, "no election");
        }
    }

    /// Whether a majority, this node with it, would vote for this node.
    async fn has_majority(&self, led: Led, last: Option<LogPoint>) -> bool {
        let this = *self.raft.node_id();
        let vote = Vote { leader_id: LeaderId { term: led.term + 1, voted_for: this }, committed: false };
        let last = last.map(log_id);
        let ask = |id| self.network.would_vote(id, &vote, last, true, self.answer_within);
        slow_vote_election::has_majority(&self.raft, Some(led.leader), ask).await
    }

    /// From now on this node's vote does not wait for the end of the lease of that leader.
    async fn pass_over_lease(&self, led: Led) {
        let vote = Vote { leader_id: LeaderId { term: led.term, voted_for: led.leader }, committed: true };
        // That a leader hands over is what raft calls this; who is to lead then is none of this call's matter. Raft takes
        // it only while that leader's vote is the newest one that it knows.
        let release = TransferLeaderRequest::new(vote, led.leader, None);
        if let Err(fatal) = self.raft.handle_transfer_leader(release).await {
            warn!(node = node_name(*self.raft.node_id()), %fatal, "no vote");
        }
    }
}

impl KnowsLeaders for LeaderWatch {
    fn leads(&self, term: u64) -> bool {
        let view = self.views.borrow();
        let is_told = view.is_leader() && view.term == term && view.fatal.is_none();
        drop(view);
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        let leads = metrics.state == ServerState::Leader && metrics.current_term == term;
        is_told || (leads && metrics.running_state.is_ok())
    }

    fn views(&self) -> &watch::Receiver<View> {
        &self.views
    }

    fn asked(&self, candidate: NodeId, term: u64, last: Option<LogPoint>) -> BoxFuture<'_, bool> {
        Box::pin(self.weigh_candidate(candidate, term, last))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_longer_log_wins_and_then_the_lower_number() {
        let point = |term, log_index| Some(LogPoint { term, log_index });
        assert!(rank(3, point(2, 9)) > rank(1, point(2, 8)));
        assert!(rank(1, point(2, 9)) > rank(2, point(2, 9)));
        assert!(rank(2, point(2, 1)) > rank(1, point(1, 9)) && rank(2, point(1, 0)) > rank(1, None));
    }
}
