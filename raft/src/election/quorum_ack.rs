//! The time at which a quorum last acknowledged this leader, which is the start of its lease.
//!
//! A follower that responds to a request accepted this node as its leader no earlier than the request was
//! sent, and will not elect another one for the length of a lease from then.
//!
//! openraft tracks the same thing by log id. Two requests can end at the same log id if the second has no
//! entries, and the response to the first then counts for both. A leader that was paused beyond its lease
//! could therefore treat a request that it had just sent as acknowledged, and serve stale reads. Here, each
//! response counts only for its own request.

use std::collections::BTreeSet;

use platform::mutants::is_active;

use crate::NodeId;
use crate::network::{FollowerAck, Network, Peer};
use crate::timestamp::Timestamp;

impl Peer {
    /// Records that the peer acknowledged a request as this node's follower.
    pub(crate) fn record_ack(&self, ack: FollowerAck) {
        let mut latest = self.last_ack.lock();
        *latest = (*latest).max(Some(ack));
    }

    fn last_ack_in_term(&self, term: u64) -> Option<Timestamp> {
        let latest = *self.last_ack.lock();
        latest.filter(|(ack_term, _)| *ack_term == term).map(|(_, sent_at)| sent_at)
    }
}

impl Network {
    /// The latest time at which a majority of each of `configs` is known to have followed this node in
    /// `term`, or `None` if there is no such time.
    pub(crate) fn quorum_acked_at(&self, term: u64, configs: &[BTreeSet<NodeId>]) -> Option<Timestamp> {
        let now = self.clocks().now();
        if is_active("answers-mixed-up") {
            return Some(now);
        }
        let acked_at = |id: &NodeId| {
            if *id == self.node { Some(now) } else { self.peer(*id)?.last_ack_in_term(term) }
        };
        configs.iter().map(|voters| majority_time(voters.iter().map(acked_at).collect())).min()?
    }
}

/// The latest time that more than half of `ack_times` have reached.
fn majority_time(mut ack_times: Vec<Option<Timestamp>>) -> Option<Timestamp> {
    ack_times.sort_unstable_by(|a, b| b.cmp(a));
    *ack_times.get(ack_times.len() / 2)?
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::time::Duration;

    use platform::ManualClock;

    use super::*;
    use crate::timestamp::Clocks;

    #[test]
    fn the_quorum_time_is_that_of_the_slowest_node_in_the_majority() {
        let start = Clocks(Arc::new(ManualClock::default())).now();
        let at = |ms| Some(Timestamp { instant: start.instant + Duration::from_millis(ms), ..start });
        assert_eq!(majority_time(vec![at(9), at(3), at(5)]), at(5));
        assert_eq!(majority_time(vec![at(9), None, at(5)]), at(5));
        assert_eq!(majority_time(vec![at(9), None, None]), None, "two of three are needed");
        assert_eq!(majority_time(vec![at(9), at(5)]), at(5), "two of two");
        assert_eq!(majority_time(vec![at(9), at(1), at(5), None]), at(1), "and three of four");
        assert_eq!(majority_time(vec![]), None);
    }
}
