//! Pausing openraft's ticker on a healthy follower.
//!
//! openraft ticks five times per heartbeat, and a follower uses the ticks only to check its election timeout.
//! The configuration guarantees that the timeout exceeds one and a half heartbeats, so the ticker can rest for
//! that long after each message from the leader without delaying an election.

use std::time::Duration;

use crate::network::Network;
use crate::view::{Role, View};

impl Network {
    /// Pauses or resumes the ticker. If it is paused, returns the time within which this must be called again.
    pub(crate) fn update_ticker(&self, view: &View, heartbeat: Duration) -> Option<Duration> {
        let leader = view.leader.filter(|_| view.role == Role::Follower && view.is_caught_up());
        let pause = leader
            .and_then(|leader| self.last_heard_from_leader(leader, view.term))
            .map(|heard_at| (heard_at + heartbeat * 3 / 2).saturating_sub(self.platform.clock.monotonic()))
            .filter(|pause| !pause.is_zero());
        self.raft.get()?.runtime_config().tick(pause.is_none());
        pause
    }
}
