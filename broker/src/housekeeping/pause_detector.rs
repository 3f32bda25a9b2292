//! Requests that are older than they look. When a process goes on that was stopped, or a machine, its sockets hold what clients asked long
//! ago. They have given that up, and may have asked another node for something newer. So their connections end before anything is
//! read from them.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use platform::watch;
use tracing::warn;

use crate::node::Node;
use crate::node::ticks::Ticks;
use crate::request::forward::FORWARD_TIMEOUT;

const TICK_INTERVAL: Duration = Duration::from_millis(250);

/// When this process was last seen to move, in milliseconds of monotonic time; 0 before that.
#[derive(Default)]
pub struct PauseDetector(AtomicU64);

impl PauseDetector {
    /// Whether nothing moved for so long before `now` that nobody waits for an answer any more.
    pub fn was_paused(&self, now: Duration) -> bool {
        let last_ms = self.0.load(Ordering::Relaxed);
        last_ms > 0 && now.saturating_sub(Duration::from_millis(last_ms)) > FORWARD_TIMEOUT + TICK_INTERVAL
    }

    fn tick(&self, now: Duration) {
        self.0.store((now.as_millis() as u64).max(1), Ordering::Relaxed);
    }
}

/// Looks, as long as the node lives, and ends the connections after a standstill.
pub async fn watch(node: Arc<Node>, shutdown: watch::Receiver<bool>) {
    let detector = node.own::<PauseDetector>();
    let mut ticks = Ticks::new(TICK_INTERVAL, shutdown);
    while ticks.next().await {
        let now = node.monotonic();
        if detector.was_paused(now) {
            let connections: Vec<_> = node.lock_connections().values().cloned().collect();
            warn!(clients = connections.len(), "this process stood still: its clients connect again");
            for connection in connections {
                connection.close();
            }
            node.clients().reset();
        }
        // Only now: a task that reads meanwhile still sees the standstill.
        detector.tick(now);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn detects_a_long_gap_between_ticks() {
        let (detector, second) = (PauseDetector::default(), Duration::from_secs(1));
        assert!(!detector.was_paused(60 * second), "it has just begun");
        detector.tick(60 * second);
        assert!(!detector.was_paused(62 * second));
        assert!(detector.was_paused(63 * second));
        assert!(!detector.was_paused(second), "a clock that goes back");
    }
}
