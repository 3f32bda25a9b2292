//! State for slow-vote elections: whether this node's last election timed out, and which candidate its vote
//! is reserved for. There is no I/O here, and all times are monotonic.

use std::time::Duration;

use crate::NodeId;

/// Upper bound on a reservation, however slow the disk is.
const RESERVATION_MAX: Duration = Duration::from_secs(10);

/// Tracks this node's outstanding vote requests and its vote reservation.
#[derive(Debug, Default)]
pub(crate) struct VoteTracker {
    /// The latest term in which this node requested votes.
    campaign_term: Option<u64>,
    /// Requests in that term that have had no response.
    pending: usize,
    /// The candidate that this node's vote is reserved for, and when that expires.
    reserved_for: Option<(NodeId, Duration)>,
}

impl VoteTracker {
    /// Records a vote request for `term`.
    pub(crate) fn record_request(&mut self, term: u64) {
        if self.campaign_term < Some(term) {
            (self.campaign_term, self.pending) = (Some(term), 0);
        }
        self.pending += usize::from(self.campaign_term == Some(term));
    }

    /// Records a response, or that the peer is unreachable.
    pub(crate) fn record_response(&mut self, term: u64) {
        if self.campaign_term == Some(term) {
            self.pending = self.pending.saturating_sub(1);
        }
    }

    /// Whether this node has requested votes in `term` or a later term.
    pub(crate) fn has_campaigned_in(&self, term: u64) -> bool {
        self.campaign_term >= Some(term)
    }

    /// Whether this node's last election failed because a voter did not respond in time. A rejection counts
    /// as a response. `leader_term` is the latest term known to have had a leader.
    pub(crate) fn has_failed(&self, leader_term: Option<u64>) -> bool {
        self.campaign_term > leader_term && self.pending > 0
    }

    /// Reserves this node's vote for `candidate` for `duration`.
    pub(crate) fn reserve(&mut self, candidate: NodeId, now: Duration, duration: Duration) {
        self.reserved_for = Some((candidate, now + duration.min(RESERVATION_MAX)));
    }

    /// The node that the vote is reserved for, unless that is `candidate`.
    pub(crate) fn reserved_for_other(&self, candidate: NodeId, now: Duration) -> Option<NodeId> {
        let (reserved_for, until) = self.reserved_for?;
        (reserved_for != candidate && now < until).then_some(reserved_for)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const fn ms(ms: u64) -> Duration {
        Duration::from_millis(ms)
    }

    #[test]
    fn an_unanswered_election_without_a_winner_has_failed() {
        let mut tracker = VoteTracker::default();
        assert!(!tracker.has_failed(None) && !tracker.has_failed(Some(3)));
        tracker.record_request(4);
        tracker.record_request(2);
        assert!(tracker.has_failed(None) && tracker.has_failed(Some(3)));
        assert!(!tracker.has_failed(Some(4)), "another node won it");
        assert!(
            tracker.has_campaigned_in(3) && tracker.has_campaigned_in(4) && !tracker.has_campaigned_in(5)
        );
    }

    #[test]
    fn a_timely_rejection_is_not_a_slow_vote() {
        let mut tracker = VoteTracker::default();
        tracker.record_request(4);
        tracker.record_request(4);
        tracker.record_response(4);
        assert!(tracker.has_failed(None));
        tracker.record_response(4);
        assert!(!tracker.has_failed(None));
        tracker.record_request(5);
        tracker.record_response(4);
        assert!(tracker.has_failed(None), "the response was for an older election");
    }

    #[test]
    fn a_reservation_blocks_other_candidates_until_it_expires() {
        let mut tracker = VoteTracker::default();
        assert_eq!(tracker.reserved_for_other(1, ms(0)), None);
        tracker.reserve(2, ms(100), ms(50));
        assert_eq!([1, 2].map(|id| tracker.reserved_for_other(id, ms(149))), [Some(2), None]);
        assert_eq!(tracker.reserved_for_other(1, ms(150)), None);
        tracker.reserve(2, ms(100), Duration::from_secs(3_600));
        assert_eq!(tracker.reserved_for_other(1, ms(100) + RESERVATION_MAX), None);
    }
}
