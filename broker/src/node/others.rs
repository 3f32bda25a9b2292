//! Compares the clocks of the other nodes with this one's, to detect that its monotonic clock has stalled.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use raft::NodeId;

/// Clocks that moved on by less than this against this node's monotonic one have drifted, or were corrected.
const STOOD_MS_MIN: i64 = 1_000;
/// Two clocks that moved on by amounts closer than this saw the same.
const AGREE_MS: u64 = 500;

#[derive(Debug, Default)]
struct State {
    /// How far the clocks of [`Others::compare_clocks`] are ahead of this node's monotonic one.
    ahead_ms: BTreeMap<NodeId, i64>,
    /// For how long that clock has stood still in all.
    stood: Duration,
    /// Those that do not understand the question, and when they are asked again.
    not_before: BTreeMap<NodeId, Duration>,
}

/// What is known of the others.
#[derive(Debug, Default)]
pub struct Others(Mutex<State>);

impl Others {
    fn lock(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Whether `node` is asked now.
    pub fn may_ask(&self, node: NodeId, now: Duration) -> bool {
        self.lock().not_before.get(&node).is_none_or(|at| *at <= now)
    }

    pub fn ask_not_before(&self, node: NodeId, at: Duration) {
        self.lock().not_before.insert(node, at);
    }

    /// What this node's monotonic clock would say had it never been corrected: only such clocks can be compared.
    pub fn uncorrected(&self, now: Duration) -> Duration {
        now.saturating_sub(self.lock().stood)
    }

    /// Takes in how far the monotonic clocks of the others, and this node's wall clock, are ahead of its own monotonic one, in
    /// milliseconds and uncorrected; those not asked in time are left out. Returns for how long that one stood still since
    /// they were told last, if as many clocks as make a majority of `members` have seen it: a wall clock alone may have been set.
    pub fn compare_clocks(&self, ahead_ms: &BTreeMap<NodeId, i64>, members: usize) -> Option<Duration> {
        let mut state = self.lock();
        let before = std::mem::take(&mut state.ahead_ms);
        let moved = |(node, now): (&NodeId, &i64)| Some(now.saturating_sub(*before.get(node)?));
        let moved: Vec<i64> = ahead_ms.iter().filter_map(moved).collect();
        let witnesses = (members / 2 + 1).max(2);
        let saw_it = |ms: &&i64| {
            **ms >= STOOD_MS_MIN
                && moved.iter().filter(|other| other.abs_diff(**ms) <= AGREE_MS).count() >= witnesses
        };
        let stood = moved.iter().filter(saw_it).min().map(|ms| Duration::from_millis(*ms as u64));
        state.ahead_ms = before;
        state.ahead_ms.extend(ahead_ms);
        state.stood += stood.unwrap_or_default();
        stood
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn clocks(ahead_ms: [i64; 3]) -> BTreeMap<NodeId, i64> {
        (1..).zip(ahead_ms).collect()
    }

    #[test]
    fn the_monotonic_clock_stood_still_if_most_others_say_so() {
        let others = Others::default();
        assert_eq!(others.compare_clocks(&clocks([100, 90, 5_000]), 3), None, "the first look");
        assert_eq!(others.compare_clocks(&clocks([160, 90, 4_990]), 3), None, "they drift");
        assert_eq!(others.compare_clocks(&clocks([60_160, 91, 4_990]), 3), None, "the wall clock was set");
        let stood = others.compare_clocks(&clocks([60_160, 1_200_091, 1_204_995]), 3);
        assert_eq!(stood, Some(Duration::from_mins(20)), "it is behind both others");
        assert_eq!(others.uncorrected(Duration::from_mins(21)), Duration::from_mins(1));
        assert_eq!(others.compare_clocks(&clocks([60_160, 1_200_091, 1_204_995]), 3), None, "it is known");
        assert_eq!(others.compare_clocks(&clocks([60_160, 9, 9]), 3), None, "both were restarted");
        assert_eq!(Others::default().compare_clocks(&clocks([0, 0, 0]), 1), None);
    }

    #[test]
    fn a_clock_alone_proves_nothing() {
        let others = Others::default();
        let own = |ms| BTreeMap::from([(1, ms)]);
        others.compare_clocks(&own(0), 1);
        assert_eq!(others.compare_clocks(&own(60_000), 1), None);
    }
}
