//! A node's clocks in simulated time.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use tokio::time::Instant;

use crate::clock::Clock;

/// A clock that follows its runtime's paused time. Its wall time can be skewed.
pub struct SimClock {
    start: Instant,
    /// Total time that the monotonic clock missed during suspensions.
    suspended_ms: AtomicU64,
    wall_ms_at_start: AtomicU64,
}

impl SimClock {
    /// Creates a clock whose wall time is `wall_ms`. It must be created and read inside a runtime with paused
    /// time.
    pub fn at(wall_ms: u64) -> Self {
        Self {
            start: Instant::now(),
            suspended_ms: AtomicU64::new(0),
            wall_ms_at_start: AtomicU64::new(wall_ms),
        }
    }

    /// Simulates a suspension that ends now: the monotonic clock missed `time`, and the wall clock has been
    /// corrected.
    pub fn record_suspension(&self, time: Duration) {
        let ms = time.as_millis() as u64;
        self.suspended_ms.fetch_add(ms, Ordering::Relaxed);
        self.wall_ms_at_start.fetch_add(ms, Ordering::Relaxed);
    }

    /// Sets the wall clock without affecting the monotonic one.
    pub fn set_wall_ms(&self, wall_ms: u64) {
        let since_start = self.monotonic().as_millis() as u64;
        self.wall_ms_at_start.store(wall_ms.saturating_sub(since_start), Ordering::Relaxed);
    }
}

impl Clock for SimClock {
    fn wall_ms(&self) -> u64 {
        self.wall_ms_at_start.load(Ordering::Relaxed) + self.monotonic().as_millis() as u64
    }

    fn monotonic(&self) -> Duration {
        let suspended = Duration::from_millis(self.suspended_ms.load(Ordering::Relaxed));
        self.start.elapsed().saturating_sub(suspended)
    }
}
