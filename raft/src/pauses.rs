//! Measures the longest recent pause of the Raft thread, by how late a timer fires there.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use platform::AlignedTimer;
use tokio::time::Instant;

/// A leader's pause is underestimated by up to this much.
const INTERVAL_LEADER: Duration = Duration::from_millis(50);
/// The same for other nodes, whose pauses cause no election. The thread wakes at this interval anyway.
const INTERVAL: Duration = Duration::from_millis(200);
/// A pause is reported for one to two of these, so that a scrape every minute sees it.
const WINDOW: Duration = Duration::from_secs(60);

/// The longest pause, in milliseconds.
#[derive(Debug, Default)]
pub(crate) struct Pauses(AtomicU64);

impl Pauses {
    pub(crate) fn longest(&self) -> Duration {
        Duration::from_millis(self.0.load(Ordering::Relaxed))
    }

    /// Measures the runtime that polls it, forever.
    pub(crate) async fn measure(self: Arc<Self>, timer: AlignedTimer, is_leader: impl Fn() -> bool) {
        let (mut previous, mut current, mut window_end) = (0, 0, Instant::now() + WINDOW);
        loop {
            let tick = timer.tick(if is_leader() { INTERVAL_LEADER } else { INTERVAL });
            let due = tick.deadline();
            tick.await;
            let now = Instant::now();
            if now >= window_end {
                (previous, current, window_end) = (current, 0, now + WINDOW);
            }
            current = current.max((now - due).as_millis() as u64);
            self.0.store(current.max(previous), Ordering::Relaxed);
        }
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::{advance, sleep};

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_pause_is_reported_for_at_least_one_window() {
        for (is_leader, expected_ms) in [(true, 275), (false, 125)] {
            let pauses = Arc::new(Pauses::default());
            tokio::spawn(Arc::clone(&pauses).measure(AlignedTimer::start(), move || is_leader));
            sleep(INTERVAL_LEADER / 2).await;
            advance(Duration::from_millis(300)).await;
            sleep(WINDOW).await;
            assert_eq!(pauses.longest(), Duration::from_millis(expected_ms));
            sleep(2 * WINDOW).await;
            assert_eq!(pauses.longest(), Duration::ZERO);
        }
    }
}
