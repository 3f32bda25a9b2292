//! Elections that need patience, as far as they concern the connections: what is remembered of them, and who is told.

use std::sync::{MutexGuard, PoisonError};
use std::time::Duration;

use openraft::async_runtime::watch::WatchReceiver;
use openraft::raft::StreamAppendError;

use crate::NodeId;
use crate::network::{Network, VoteTracker};
use crate::types::{AppendResult, LeaderId, Vote};

/// So many times as long as its vote took to be written a voter waits for the candidate that has it.
const RESERVATION_FACTOR: u32 = 4;

impl Network {
    fn vote_tracker(&self) -> MutexGuard<'_, VoteTracker> {
        self.vote_tracker.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// openraft asks somebody for a vote in `term`.
    pub(crate) fn record_vote_request(&self, term: u64) {
        self.vote_tracker().record_request(term);
    }

    /// It has an answer, or knows that none will come.
    pub(crate) fn record_vote_response(&self, term: u64) {
        self.vote_tracker().record_response(term);
    }

    /// What openraft is told of a vote that `peer` knows of. openraft takes for granted that nobody knows of a vote for this node
    /// before it does, but [`crate::election::slow_vote_election`] asks early; a node that leads an older term meanwhile would go on as the leader of
    /// none. In a term in which openraft has not asked, this node's own vote is still free: it goes to the peer that told of the
    /// term.
    pub(crate) fn sanitize_vote(&self, peer: NodeId, vote: Vote) -> Vote {
        let term = vote.leader_id.term;
        if vote.leader_id.voted_for != self.node || self.vote_tracker().has_campaigned_in(term) {
            return vote;
        }
        Vote { leader_id: LeaderId { term, voted_for: peer }, committed: false }
    }

    /// The same, of what came of entries.
    pub(crate) fn sanitize_append_result(&self, peer: NodeId, result: AppendResult) -> AppendResult {
        result.map_err(|error| match error {
            StreamAppendError::HigherVote(vote) => {
                StreamAppendError::HigherVote(self.sanitize_vote(peer, vote))
            }
            conflict @ StreamAppendError::Conflict(_) => conflict,
        })
    }

    /// Whether the next election takes patience, because this node's last one came to nothing. Whoever sees to that is
    /// told.
    pub(crate) fn should_defer_to_slow_election(&self) -> bool {
        let has_failed = !self.knows_leader() && self.vote_tracker().has_failed(self.last_leader_term());
        if has_failed {
            self.slow_election_trigger.notify_one();
        }
        has_failed
    }

    /// Whether raft goes by the vote of somebody who won: then no election of this node is open, however its last one ended.
    fn knows_leader(&self) -> bool {
        self.raft.get().is_some_and(|raft| raft.metrics().borrow_watched().current_leader.is_some())
    }

    /// Returns when openraft would have begun an election that takes patience.
    pub(crate) async fn slow_election_requested(&self) {
        self.slow_election_trigger.notified().await;
    }

    /// This node has voted for `candidate`, which took so long.
    pub(crate) fn record_granted_vote(&self, candidate: NodeId, elapsed: Duration) {
        self.reserve_vote(candidate, elapsed * RESERVATION_FACTOR);
    }

    /// For so long everybody but `candidate` is told to wait.
    pub(crate) fn reserve_vote(&self, candidate: NodeId, duration: Duration) {
        self.vote_tracker().reserve(candidate, self.platform.clock.monotonic(), duration);
    }

    /// Whom this node waits for, if that is not `candidate`.
    pub(crate) fn reserved_for_other(&self, candidate: NodeId) -> Option<NodeId> {
        self.vote_tracker().reserved_for_other(candidate, self.platform.clock.monotonic())
    }
}
