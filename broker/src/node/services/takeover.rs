//! The period after this group has taken over another's name. `consumer/takeover.rs` checks the consumers during it.

use std::collections::HashSet;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use protocol::command::route::RegisterBroker;
use tracing::info;

use crate::node::clients::QueueKey;

/// Times are monotonic.
#[derive(Default)]
pub struct Takeover {
    /// Pulls read this without the lock.
    is_in_progress: AtomicBool,
    has_heard_from_peer: AtomicBool,
    state: Mutex<State>,
    /// When a consumer first waited for a name server to say whether there was one.
    pub first_wait_at: OnceLock<Duration>,
}

#[derive(Default)]
struct State {
    ends_at: Option<Duration>,
    /// The queues whose consumers are known to have a position in this group's log.
    confirmed: HashSet<(String, String, i32)>,
}

impl Takeover {
    /// Begins the period, unless it is in progress.
    pub fn begin(&self) {
        let mut state = self.state.lock();
        if !self.is_in_progress.swap(true, Ordering::Relaxed) {
            state.ends_at = None;
            info!(
                "this group has taken over another's name; running consumers go back to their stored offsets"
            );
        }
    }

    /// Adopts what the first peer that knows says: whether a takeover is in progress. Later reports are ignored, or the
    /// members would keep renewing each other's periods.
    pub fn learn_from_peer(&self, is_in_progress: bool) {
        if !self.has_heard_from_peer() {
            if is_in_progress {
                self.begin();
            }
            self.has_heard_from_peer.store(true, Ordering::Release);
        }
    }

    pub fn has_heard_from_peer(&self) -> bool {
        self.has_heard_from_peer.load(Ordering::Acquire)
    }

    /// Records that there was no takeover after all, unless one is in progress.
    pub fn rule_out(&self) {
        let mut state = self.state.lock();
        if !self.is_in_progress.load(Ordering::Relaxed) {
            state.confirmed = HashSet::new();
        }
    }

    /// The period counts from the first call with `is_serving`, since filling the members may take hours.
    pub fn is_in_progress(&self, now: Duration, is_serving: impl FnOnce() -> bool) -> bool {
        if !self.is_in_progress.load(Ordering::Relaxed) {
            return false;
        }
        let (is_serving, mut state) = (is_serving(), self.state.lock());
        state.ends_at = state.ends_at.or(is_serving.then_some(now + RegisterBroker::TAKEOVER_PERIOD));
        let has_ended = state.ends_at.is_some_and(|at| now >= at);
        if has_ended {
            state.confirmed = HashSet::new();
            self.is_in_progress.store(false, Ordering::Relaxed);
        }
        !has_ended
    }

    pub fn confirm(&self, (group, topic, queue_id): QueueKey<'_>) {
        self.state.lock().confirmed.insert((group.to_owned(), topic.to_owned(), queue_id));
    }

    pub fn is_confirmed(&self, (group, topic, queue_id): QueueKey<'_>) -> bool {
        self.state.lock().confirmed.contains(&(group.to_owned(), topic.to_owned(), queue_id))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_period_counts_from_when_the_node_serves_and_peers_do_not_renew_it() {
        let takeover = Takeover::default();
        let is_on = |minutes: u64, is_serving| {
            takeover.is_in_progress(Duration::from_secs(60 * minutes), || is_serving)
        };
        takeover.learn_from_peer(true);
        takeover.confirm(("G", "T", 0));
        assert!(is_on(0, false) && is_on(60, true) && is_on(69, true) && !is_on(70, true));
        takeover.learn_from_peer(true);
        assert!(!is_on(71, true));
        takeover.begin();
        assert!(is_on(72, true) && !takeover.is_confirmed(("G", "T", 0)));
    }
}
