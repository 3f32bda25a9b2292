//! Hooks through which the network layer tracks vote requests and triggers a slow-vote election.

use std::time::Duration;

use openraft::async_runtime::watch::WatchReceiver;
use openraft::raft::StreamAppendError;
use parking_lot::MutexGuard;

use crate::NodeId;
use crate::network::{Network, VoteTracker};
use crate::types::{AppendResult, LeaderId, Vote};

/// A voter reserves its vote for the candidate for this multiple of the time it took to write the vote.
const RESERVATION_FACTOR: u32 = 4;

impl Network {
    fn vote_tracker(&self) -> MutexGuard<'_, VoteTracker> {
        self.vote_tracker.lock()
    }

    /// Records that openraft has sent a vote request for `term`.
    pub(crate) fn record_vote_request(&self, term: u64) {
        self.vote_tracker().record_request(term);
    }

    /// Records that a vote request got a response, or certainly will not get one.
    pub(crate) fn record_vote_response(&self, term: u64) {
        self.vote_tracker().record_response(term);
    }

    /// Adjusts a vote that `peer` reported, before it is passed to openraft.
    ///
    /// openraft assumes that no peer knows of a vote for this node before openraft has requested it, but
    /// [`crate::election::slow_vote_election`] requests votes early. A node that meanwhile leads an older
    /// term would then keep acting as the leader without a valid term. If openraft has not campaigned in the
    /// term, this node's own vote is still free, so we give it to the peer that reported the term.
    pub(crate) fn sanitize_vote(&self, peer: NodeId, vote: Vote) -> Vote {
        let term = vote.leader_id.term;
        if vote.leader_id.voted_for != self.node || self.vote_tracker().has_campaigned_in(term) {
            return vote;
        }
        Vote { leader_id: LeaderId { term, voted_for: peer }, committed: false }
    }

    /// Applies [`Network::sanitize_vote`] to the result of an append.
    pub(crate) fn sanitize_append_result(&self, peer: NodeId, result: AppendResult) -> AppendResult {
        result.map_err(|error| match error {
            StreamAppendError::HigherVote(vote) => {
                StreamAppendError::HigherVote(self.sanitize_vote(peer, vote))
            }
            conflict @ StreamAppendError::Conflict(_) => conflict,
        })
    }

    /// Whether this node's last election timed out waiting for votes. If so, wakes the slow-vote election,
    /// which replaces openraft's next attempt.
    pub(crate) fn should_defer_to_slow_election(&self) -> bool {
        let has_failed = !self.knows_leader() && self.vote_tracker().has_failed(self.last_leader_term());
        if has_failed {
            self.slow_election_trigger.notify_one();
        }
        has_failed
    }

    /// Whether openraft knows an elected leader, in which case the outcome of this node's last election is
    /// irrelevant.
    fn knows_leader(&self) -> bool {
        self.raft.get().is_some_and(|raft| raft.metrics().borrow_watched().current_leader.is_some())
    }

    /// Waits until openraft has deferred an election to the slow-vote path.
    pub(crate) async fn slow_election_requested(&self) {
        self.slow_election_trigger.notified().await;
    }

    /// Records that this node voted for `candidate`, and that writing the vote took `elapsed`.
    pub(crate) fn record_granted_vote(&self, candidate: NodeId, elapsed: Duration) {
        self.reserve_vote(candidate, elapsed * RESERVATION_FACTOR);
    }

    /// Rejects pre-votes from every node except `candidate` for `duration`.
    pub(crate) fn reserve_vote(&self, candidate: NodeId, duration: Duration) {
        self.vote_tracker().reserve(candidate, self.platform.clock.monotonic(), duration);
    }

    /// The node that this node's vote is reserved for, unless that is `candidate`.
    pub(crate) fn reserved_for_other(&self, candidate: NodeId) -> Option<NodeId> {
        self.vote_tracker().reserved_for_other(candidate, self.platform.clock.monotonic())
    }
}
