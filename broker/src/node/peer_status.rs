//! Compares the clocks of the other nodes with this one's, to detect that its monotonic clock has stalled.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use raft::NodeId;

/// Clocks that moved on by less than this against this node's monotonic one have drifted, or were corrected.
const STALL_MS_MIN: i64 = 1_000;
/// Two clocks that moved on by amounts closer than this saw the same.
const TOLERANCE_MS: u64 = 500;

#[derive(Debug, Default)]
struct State {
    /// How far the clocks of [`PeerStatus::compare_clocks`] are ahead of this node's monotonic one.
    ahead_ms: BTreeMap<NodeId, i64>,
    /// For how long that clock has stood still in all.
    stalled: Duration,
    /// Those that do not understand the question, and when they are asked again.
    not_before: BTreeMap<NodeId, Duration>,
}

/// What is known of the others.
#[derive(Debug, Default)]
pub struct PeerStatus(Mutex<State>);

impl PeerStatus {
    fn lock(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Whether `node` is asked now.
    pub fn may_query(&self, node: NodeId, now: Duration) -> bool {
        self.lock().not_before.get(&node).is_none_or(|time| *time <= now)
    }

    pub fn defer_query(&self, node: NodeId, time: Duration) {
        self.lock().not_before.insert(node, time);
    }

    /// What this node's monotonic clock would say had it never been corrected: only such clocks can be compared.
    pub fn uncorrected(&self, now: Duration) -> Duration {
        now.saturating_sub(self.lock().stalled)
    }

    /// Takes in how far the monotonic clocks of the others, and this node's wall clock, are ahead of its own monotonic one, in
    /// milliseconds and uncorrected; those not asked in time are left out. Returns for how long that one stood still since
    /// they were told last, if as many clocks as make a majority of `members` have seen it: a wall clock alone may have been set.
    pub fn compare_clocks(&self, ahead_ms: &BTreeMap<NodeId, i64>, members: usize) -> Option<Duration> {
        let mut state = self.lock();
        let previous = std::mem::take(&mut state.ahead_ms);
        let moved = |(node, now): (&NodeId, &i64)| Some(now.saturating_sub(*previous.get(node)?));
        let moved: Vec<i64> = ahead_ms.iter().filter_map(moved).collect();
        let witnesses = (members / 2 + 1).max(2);
        let is_confirmed = |ms: &&i64| {
            **ms >= STALL_MS_MIN
                && moved.iter().filter(|other| other.abs_diff(**ms) <= TOLERANCE_MS).count() >= witnesses
        };
        let stalled = moved.iter().filter(is_confirmed).min().map(|ms| Duration::from_millis(*ms as u64));
        state.ahead_ms = previous;
        state.ahead_ms.extend(ahead_ms);
        state.stalled += stalled.unwrap_or_default();
        stalled
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn clocks(ahead_ms: [i64; 3]) -> BTreeMap<NodeId, i64> {
        (1..).zip(ahead_ms).collect()
    }

    #[test]
    fn a_stall_is_detected_if_a_majority_of_clocks_agree() {
        let status = PeerStatus::default();
        assert_eq!(status.compare_clocks(&clocks([100, 90, 5_000]), 3), None, "the first look");
        assert_eq!(status.compare_clocks(&clocks([160, 90, 4_990]), 3), None, "they drift");
        assert_eq!(status.compare_clocks(&clocks([60_160, 91, 4_990]), 3), None, "the wall clock was set");
        let stalled = status.compare_clocks(&clocks([60_160, 1_200_091, 1_204_995]), 3);
        assert_eq!(stalled, Some(Duration::from_mins(20)), "it is behind both others");
        assert_eq!(status.uncorrected(Duration::from_mins(21)), Duration::from_mins(1));
        assert_eq!(status.compare_clocks(&clocks([60_160, 1_200_091, 1_204_995]), 3), None, "it is known");
        assert_eq!(status.compare_clocks(&clocks([60_160, 9, 9]), 3), None, "both were restarted");
        assert_eq!(PeerStatus::default().compare_clocks(&clocks([0, 0, 0]), 1), None);
    }

    #[test]
    fn a_single_clock_proves_nothing() {
        let status = PeerStatus::default();
        let own = |ms| BTreeMap::from([(1, ms)]);
        status.compare_clocks(&own(0), 1);
        assert_eq!(status.compare_clocks(&own(60_000), 1), None);
    }
}
