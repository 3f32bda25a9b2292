//! The policy for waking the subscribers of a [`View`].
//!
//! Every view replaces the previous one, so a borrowed view is always current. But waking the subscribers wakes
//! their threads, so that depends on what has changed:
//!
//! | change | subscribers wake |
//! |---|---|
//! | only the time of a punctual heartbeat | never |
//! | only log indexes, in a stable group | at most once per [`PROGRESS_INTERVAL`] |
//! | anything else | immediately |

use std::time::Duration;

use crate::view::View;

/// Minimum interval between wakeups for log indexes alone.
pub(crate) const PROGRESS_INTERVAL: Duration = Duration::from_millis(20);
/// A group is stable this long after any other change. Until then, a failover may be waiting for an index.
pub(crate) const STABLE_AFTER: Duration = Duration::from_millis(500);

/// Classifies the changes between successive views. All times are monotonic.
#[derive(Default)]
pub(crate) struct ViewChanges {
    /// Whether the node was caught up and, as the leader, ready. Both expire while a view stays the same.
    was_healthy: bool,
    state_changed_at: Duration,
    woken_at: Duration,
    has_unreported_progress: bool,
}

impl ViewChanges {
    /// Returns whether the step from `before` to `view` wakes the subscribers.
    pub(crate) fn should_wake(
        &mut self,
        mut before: View,
        view: &View,
        heartbeat: Duration,
        now: Duration,
    ) -> bool {
        let is_healthy = is_serving(view);
        let was_healthy = std::mem::replace(&mut self.was_healthy, is_healthy);
        // A subscriber may have seen the previous view expire, and be waiting for its renewal.
        if was_healthy && is_healthy && is_serving(&before) {
            copy_heartbeat_times(&mut before, view, 2 * heartbeat);
        }
        self.has_unreported_progress |= copy_indexes(&mut before, view);
        let has_new_state = was_healthy != is_healthy || before != *view;
        if has_new_state {
            self.state_changed_at = now;
        }
        let wakes = has_new_state || self.progress_due_in(now) == Some(Duration::ZERO);
        if wakes {
            (self.woken_at, self.has_unreported_progress) = (now, false);
        }
        wakes
    }

    /// The time until a postponed wakeup is due, if there is one.
    pub(crate) fn progress_due_in(&self, now: Duration) -> Option<Duration> {
        let is_stable = now >= self.state_changed_at + STABLE_AFTER;
        let due = if is_stable { self.woken_at + PROGRESS_INTERVAL } else { now };
        self.has_unreported_progress.then(|| due.saturating_sub(now))
    }
}

fn is_serving(view: &View) -> bool {
    view.is_caught_up() && view.is_ready() == view.is_leader()
}

/// Copies the fields that change with every heartbeat. A peer whose heartbeat or response is more than
/// `silence_max` old is left out, because subscribers may be timing its silence.
fn copy_heartbeat_times(to: &mut View, from: &View, silence_max: Duration) {
    to.serving.clone_from(&from.serving);
    to.freshness.clone_from(&from.freshness);
    for (to, peer) in to.peers.iter_mut().zip(&from.peers) {
        let has_heartbeats = from.is_leader() || from.leader == Some(peer.id);
        let is_punctual = |ms| !has_heartbeats || Duration::from_millis(ms) <= silence_max;
        if to.last_contact_ms.is_some_and(is_punctual) && peer.last_contact_ms.is_some_and(is_punctual) {
            to.last_contact_ms = peer.last_contact_ms;
        }
    }
}

/// Copies the fields that change with every entry, and returns whether any differed.
fn copy_indexes(to: &mut View, from: &View) -> bool {
    let indexes =
        |view: &View| (view.last_log_index, view.commit_index, view.known_commit_index, view.applied_index);
    let mut differs = indexes(to) != indexes(from);
    (to.last_log_index, to.commit_index, to.known_commit_index, to.applied_index) = indexes(from);
    for (to, peer) in to.peers.iter_mut().zip(&from.peers) {
        differs |= std::mem::replace(&mut to.matched_index, peer.matched_index) != peer.matched_index;
    }
    differs
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::view::{PeerView, Role, Serving};

    /// A leader that became ready at time 0.
    struct Leader(ViewChanges, View);

    impl Leader {
        fn new() -> Self {
            let mut leader = Self(ViewChanges::default(), View::default());
            assert!(leader.wakes(0, |view| {
                (view.role, view.serving) = (Role::Leader, Serving::Alone);
                view.group_feature_level = store::codec::LEVEL_MIN;
                view.peers.push(PeerView { last_contact_ms: Some(0), ..PeerView::default() });
            }));
            leader
        }

        fn wakes(&mut self, at_ms: u64, change: impl FnOnce(&mut View)) -> bool {
            let before = self.1.clone();
            change(&mut self.1);
            self.0.should_wake(before, &self.1, Duration::from_millis(50), Duration::from_millis(at_ms))
        }
    }

    #[test]
    fn only_late_heartbeats_wake_subscribers() {
        let mut leader = Leader::new();
        let wakes = [50, 0, 100, 110, 120, 0, 10]
            .map(|ms| leader.wakes(1_000, |view| view.peers[0].last_contact_ms = Some(ms)));
        assert_eq!(wakes, [false, false, false, true, true, true, false]);
    }

    #[test]
    fn progress_is_coalesced_but_never_dropped() {
        let mut leader = Leader::new();
        assert!(leader.wakes(1_000, |view| view.applied_index += 1));
        assert!(!leader.wakes(1_005, |view| view.applied_index += 1));
        assert_eq!(leader.0.progress_due_in(Duration::from_millis(1_005)), Some(Duration::from_millis(15)));
        assert!(leader.wakes(1_020, |_| ()));
        assert!(!leader.wakes(2_000, |_| ()));
    }

    #[test]
    fn renewing_a_lapsed_lease_wakes_subscribers() {
        let mut leader = Leader::new();
        leader.1.serving = Serving::No; // stands for a lease that expired between two views
        assert!(leader.wakes(1_000, |view| view.serving = Serving::Alone));
    }

    #[test]
    fn a_failover_is_never_delayed() {
        let mut leader = Leader::new();
        assert!(leader.wakes(1_000, |view| view.applied_index += 1));
        assert!(leader.wakes(1_001, |view| view.serving = Serving::No));
        assert!(leader.wakes(1_002, |view| view.term += 1));
        assert!(leader.wakes(1_003, |view| view.applied_index += 1));
    }
}
