//! The definition of "caught up".
//!
//! A node is caught up while its applied state includes everything that the group had committed a short time
//! ago. A leader knows this from its lease. A follower requests the leader's commit index, and once it has
//! applied that entry, its state is current as of the time it *sent the request*. Heartbeats are not
//! evidence, because stale ones are still read from the socket after a pause or a partition.

use std::time::Duration;

use crate::config::Timing;
use crate::timestamp::{Clocks, Timestamp};

/// With default timeouts, a node whose state is older than this is behind. The limit outlasts an election,
/// and lets consumers move to another node within three seconds.
const AGE_MAX: Duration = Duration::from_millis(2_500);

/// The time as of which a node's applied state is current, and how long that remains valid.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Freshness {
    as_of: Timestamp,
    age_max: Duration,
    clocks: Clocks,
}

impl Freshness {
    /// Whether the state is still recent enough.
    pub(crate) fn is_recent(&self) -> bool {
        self.clocks.since(&self.as_of) <= self.age_max
    }
}

/// Tracks how current this node's applied state is.
#[derive(Debug)]
pub(crate) struct CatchUpTracker {
    clocks: Clocks,
    age_max: Duration,
    /// Commit indexes from the leader that are not applied yet, each with the time it was requested.
    targets: Vec<(Timestamp, u64)>,
    freshness: Option<Freshness>,
}

impl CatchUpTracker {
    pub(crate) fn new(clocks: Clocks, timing: Timing) -> Self {
        let election_ms = timing.election_timeout_ms_min.saturating_add(timing.election_timeout_ms_max);
        let age_max = AGE_MAX.max(Duration::from_millis(election_ms.saturating_mul(2)));
        Self { clocks, age_max, targets: Vec::new(), freshness: None }
    }

    /// Records the commit index that the leader returned for a request sent at `requested_at`.
    pub(crate) fn add_target(&mut self, requested_at: Timestamp, commit_index: u64) {
        self.targets.retain(|(requested_at, _)| self.clocks.since(requested_at) <= self.age_max);
        self.targets.push((requested_at, commit_index));
    }

    /// Updates the tracker with the applied index and, on a leader, the start of its lease. Returns `None`
    /// until the node has caught up for the first time.
    pub(crate) fn advance(
        &mut self,
        applied_index: u64,
        lease_start: Option<Timestamp>,
    ) -> Option<Freshness> {
        let mut reached = lease_start;
        self.targets.retain(|(requested_at, commit_index)| {
            let is_applied = *commit_index <= applied_index;
            reached = reached.max(is_applied.then_some(*requested_at));
            !is_applied
        });
        // A node that is behind must get well within the limit, or it would flap while it closes the gap.
        let is_caught_up = self.freshness.as_ref().is_some_and(Freshness::is_recent);
        let is_usable = |as_of: &Timestamp| match &self.freshness {
            Some(freshness) if is_caught_up => *as_of > freshness.as_of,
            _ => self.clocks.since(as_of) <= self.age_max / 2,
        };
        if let Some(as_of) = reached.filter(is_usable) {
            self.freshness = Some(Freshness { as_of, age_max: self.age_max, clocks: self.clocks.clone() });
        }
        self.freshness.clone()
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use platform::{Clock, ManualClock};

    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    fn tracker() -> (Arc<ManualClock>, Clocks, CatchUpTracker) {
        let clock = Arc::new(ManualClock::default());
        let clocks = Clocks(Arc::clone(&clock) as Arc<dyn Clock>);
        (clock, clocks.clone(), CatchUpTracker::new(clocks, Timing::default()))
    }

    fn is_caught_up(tracker: &mut CatchUpTracker, applied_index: u64) -> bool {
        tracker.advance(applied_index, None).is_some_and(|freshness| freshness.is_recent())
    }

    #[test]
    fn a_follower_is_caught_up_for_a_limited_time_after_it_applied_the_commit_index() {
        let (clock, clocks, mut tracker) = tracker();
        assert!(!is_caught_up(&mut tracker, 99), "it has not heard from a leader");
        tracker.add_target(clocks.now(), 100);
        assert!(!is_caught_up(&mut tracker, 99));
        assert!(is_caught_up(&mut tracker, 100));
        tracker.add_target(clocks.now(), 101);
        clock.advance(2 * SECOND);
        assert!(is_caught_up(&mut tracker, 100), "ordinary lag");
        clock.advance(SECOND);
        assert!(!is_caught_up(&mut tracker, 100), "a single missing entry counts once it is old");
        assert!(!is_caught_up(&mut tracker, 101), "an old response does not count");
    }

    #[test]
    fn catching_up_needs_a_smaller_lag_than_staying_caught_up() {
        let (clock, clocks, mut tracker) = tracker();
        tracker.add_target(clocks.now(), 100);
        clock.advance(2 * SECOND);
        assert!(!is_caught_up(&mut tracker, 100));
        tracker.add_target(clocks.now(), 200);
        clock.advance(SECOND / 2);
        assert!(is_caught_up(&mut tracker, 200));
        tracker.add_target(clocks.now(), 300);
        clock.advance(SECOND * 3 / 2);
        assert!(is_caught_up(&mut tracker, 300));
        clock.advance(SECOND * 3 / 4);
        assert!(is_caught_up(&mut tracker, 300), "a response from 2.25 s ago still counts");
    }
}
