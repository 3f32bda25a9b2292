//! Since when a majority has followed this node, as far as it can know: each follower did when the last request was sent that it
//! answered, and elects nobody else for a lease from then on.
//!
//! openraft keeps the same by the log ids that it sent. Two requests may end at the same one, the later without an entry, and the
//! answer to the first then counts for both: a leader that was stopped past its lease took a request of this moment for answered,
//! and told what had been true before. Here each answer counts for its own request.

use std::collections::BTreeSet;
use std::sync::PoisonError;

use platform::mutants::is_active;

use crate::NodeId;
use crate::network::{FollowerAck, Network, Peer};
use crate::timestamp::Timestamp;

impl Peer {
    /// It answered, as a follower, what was sent then.
    pub(crate) fn record_ack(&self, ack: FollowerAck) {
        let mut latest = self.last_ack.lock().unwrap_or_else(PoisonError::into_inner);
        *latest = (*latest).max(Some(ack));
    }

    fn last_ack_in_term(&self, term: u64) -> Option<Timestamp> {
        let latest = *self.last_ack.lock().unwrap_or_else(PoisonError::into_inner);
        latest.filter(|(ack_term, _)| *ack_term == term).map(|(_, sent_at)| sent_at)
    }
}

impl Network {
    /// Since when a majority of each of `configs` has certainly followed this node in `term`; `None` if none ever has.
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

/// The latest moment since which more than half of them have followed.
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
