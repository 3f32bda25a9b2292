//! Detection of process pauses, so that stale requests are not executed.
//!
//! When a stopped process or machine resumes, its sockets still hold requests that clients gave up on long
//! ago, and those clients may since have sent newer requests to another node. So their connections are closed
//! before anything is read from them.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use platform::watch;
use tracing::warn;

use crate::node::Node;
use crate::node::ticks::Ticks;
use crate::request::forward::FORWARD_TIMEOUT;

const TICK_INTERVAL: Duration = Duration::from_millis(250);

/// The monotonic time of the last tick in milliseconds, or 0 before the first one.
#[derive(Default)]
pub struct PauseDetector(AtomicU64);

impl PauseDetector {
    /// Returns whether the last tick is so long ago that clients have stopped waiting for responses.
    pub fn was_paused(&self, now: Duration) -> bool {
        let last_ms = self.0.load(Ordering::Relaxed);
        last_ms > 0 && now.saturating_sub(Duration::from_millis(last_ms)) > FORWARD_TIMEOUT + TICK_INTERVAL
    }

    fn tick(&self, now: Duration) {
        self.0.store((now.as_millis() as u64).max(1), Ordering::Relaxed);
    }
}

/// Ticks until shutdown, and closes all client connections after a pause.
pub async fn watch(node: Arc<Node>, shutdown: watch::Receiver<bool>) {
    let detector = node.own::<PauseDetector>();
    let mut ticks = Ticks::new(TICK_INTERVAL, shutdown);
    while ticks.next().await {
        let now = node.monotonic();
        if detector.was_paused(now) {
            let connections: Vec<_> = node.lock_connections().values().cloned().collect();
            warn!(clients = connections.len(), "this process was paused; closing client connections");
            for connection in connections {
                connection.close();
            }
            node.clients().reset();
        }
        // Tick last, so that tasks that read from a socket in the meantime still see the pause.
        detector.tick(now);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn detects_a_long_gap_between_ticks() {
        let (detector, second) = (PauseDetector::default(), Duration::from_secs(1));
        assert!(!detector.was_paused(60 * second), "no tick yet");
        detector.tick(60 * second);
        assert!(!detector.was_paused(62 * second));
        assert!(detector.was_paused(63 * second));
        assert!(!detector.was_paused(second), "the clock went back");
    }
}
