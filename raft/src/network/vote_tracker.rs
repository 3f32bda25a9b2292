//! What a node remembers of elections while nobody leads: whether one of its own came to nothing, and whom it waits for
//! because it has given him its vote. Pure; times are those of the node's monotonic clock.

use std::time::Duration;

use crate::NodeId;

/// Nobody is waited for longer than this, however slow the disk is.
const RESERVATION_MAX: Duration = Duration::from_secs(10);

/// See the module.
#[derive(Debug, Default)]
pub(crate) struct VoteTracker {
    /// The newest term in which this node asked for votes.
    campaign_term: Option<u64>,
    /// Questions of that term that nobody has answered.
    pending: usize,
    /// Whom this node waits for, and until when.
    reserved_for: Option<(NodeId, Duration)>,
}

impl VoteTracker {
    /// This node asks somebody for a vote in `term`.
    pub(crate) fn record_request(&mut self, term: u64) {
        if self.campaign_term < Some(term) {
            (self.campaign_term, self.pending) = (Some(term), 0);
        }
        self.pending += usize::from(self.campaign_term == Some(term));
    }

    /// It was answered, or nobody is there to do so.
    pub(crate) fn record_response(&mut self, term: u64) {
        if self.campaign_term == Some(term) {
            self.pending = self.pending.saturating_sub(1);
        }
    }

    /// Whether this node has asked for votes in `term`, or in a newer one.
    pub(crate) fn has_campaigned_in(&self, term: u64) -> bool {
        self.campaign_term >= Some(term)
    }

    /// Whether an election of this node came to nothing because a voter was too slow, where `leader_term` is the newest term with a
    /// leader. One that refused its vote was not.
    pub(crate) fn has_failed(&self, leader_term: Option<u64>) -> bool {
        self.campaign_term > leader_term && self.pending > 0
    }

    /// For so long everybody but `candidate` has to wait.
    pub(crate) fn reserve(&mut self, candidate: NodeId, now: Duration, duration: Duration) {
        self.reserved_for = Some((candidate, now + duration.min(RESERVATION_MAX)));
    }

    /// Whom this node waits for, if that is not `candidate`.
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
        assert!(!tracker.has_failed(Some(4)), "somebody won it");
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
        assert!(tracker.has_failed(None), "an answer of an older election");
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
