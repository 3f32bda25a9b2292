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
use crate::request::forward::FORWARD_WITHIN;

const PERIOD: Duration = Duration::from_millis(250);

/// When this process was last seen to move, in milliseconds of monotonic time; 0 before that.
#[derive(Default)]
pub struct Standstill(AtomicU64);

impl Standstill {
    /// Whether nothing moved for so long before `now` that nobody waits for an answer any more.
    pub fn is_long(&self, now: Duration) -> bool {
        let last_ms = self.0.load(Ordering::Relaxed);
        last_ms > 0 && now.saturating_sub(Duration::from_millis(last_ms)) > FORWARD_WITHIN + PERIOD
    }

    fn moves(&self, now: Duration) {
        self.0.store((now.as_millis() as u64).max(1), Ordering::Relaxed);
    }
}

/// Looks, as long as the node lives, and ends the connections after a standstill.
pub async fn watch(node: Arc<Node>, stopping: watch::Receiver<bool>) {
    let standstill = node.own::<Standstill>();
    let mut ticks = Ticks::new(PERIOD, stopping);
    while ticks.next().await {
        let now = node.monotonic();
        if standstill.is_long(now) {
            let connections: Vec<_> = node.lock_connections().values().cloned().collect();
            warn!(clients = connections.len(), "this process stood still: its clients connect again");
            for connection in connections {
                connection.close();
            }
            node.clients().reset();
        }
        // Only now: a task that reads meanwhile still sees the standstill.
        standstill.moves(now);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_time_without_a_move_is_a_standstill() {
        let (standstill, second) = (Standstill::default(), Duration::from_secs(1));
        assert!(!standstill.is_long(60 * second), "it has just begun");
        standstill.moves(60 * second);
        assert!(!standstill.is_long(62 * second));
        assert!(standstill.is_long(63 * second));
        assert!(!standstill.is_long(second), "a clock that goes back");
    }
}
