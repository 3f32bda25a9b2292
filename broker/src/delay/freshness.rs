//! Whether this node sees records as they are stored, so that its own clock tells when that was.

use std::time::Duration;

use crate::node::Node;

/// A node that has been level with its group for so long sees records as they are stored.
const CAUGHT_UP_MIN: Duration = Duration::from_secs(1);
/// A node that did not look for so long may have missed when a record came.
const POLL_GAP_MAX: Duration = Duration::from_secs(1);
/// A node without a leader for so long may have missed what was stored meanwhile.
const LEADERLESS_MAX: Duration = Duration::from_secs(10);
/// A node that has more entries to apply than this is not level with its group.
const APPLY_LAG_MAX: u64 = 256;

/// How long it has been so.
#[derive(Debug, Default)]
pub struct FreshnessTracker {
    last_poll: Option<Duration>,
    caught_up_since: Option<Duration>,
}

impl FreshnessTracker {
    /// To be told at each look whether the node is level with its group. Returns whether what is new since the last look came
    /// just now.
    pub fn poll(&mut self, now: Duration, is_caught_up: bool) -> bool {
        let was_paused = self.last_poll.is_none_or(|last| now.saturating_sub(last) > POLL_GAP_MAX);
        self.last_poll = Some(now);
        if !is_caught_up || was_paused {
            self.caught_up_since = None;
        }
        let is_fresh = self.caught_up_since.is_some_and(|since| now.saturating_sub(since) >= CAUGHT_UP_MIN);
        if is_caught_up {
            self.caught_up_since.get_or_insert(now);
        }
        is_fresh
    }
}

/// Whether this node has applied what its group has committed. `leader_seen_at`: when it last had a leader; through an election it stays
/// level with its group.
pub fn is_up_to_date(node: &Node, leader_seen_at: &mut Option<Duration>, now: Duration) -> bool {
    let view = node.group.views.borrow();
    if view.leader.is_some() {
        *leader_seen_at = Some(now);
    }
    leader_seen_at.is_some_and(|seen_at| now.saturating_sub(seen_at) < LEADERLESS_MAX)
        && view.halted.is_none()
        && view.applied_index + APPLY_LAG_MAX >= view.known_commit_index
}
