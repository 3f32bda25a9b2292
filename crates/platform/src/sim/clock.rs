//! A node's clocks in simulated time.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use tokio::time::Instant;

use crate::clock::Clock;

/// Follows the time of the runtime it was made in; its wall clock may be wrong.
pub struct SimClock {
    start: Instant,
    /// For how long the monotonic clock stood still.
    suspended_ms: AtomicU64,
    wall_ms_at_start: AtomicU64,
}

impl SimClock {
    /// Its wall clock shows `wall_ms` now. Must be made and read inside a runtime whose time is paused.
    pub fn at(wall_ms: u64) -> Self {
        Self {
            start: Instant::now(),
            suspended_ms: AtomicU64::new(0),
            wall_ms_at_start: AtomicU64::new(wall_ms),
        }
    }

    /// The machine was suspended for so long, up to now: its monotonic clock stood still, and its wall clock has been put right.
    pub fn record_suspension(&self, time: Duration) {
        let ms = time.as_millis() as u64;
        self.suspended_ms.fetch_add(ms, Ordering::Relaxed);
        self.wall_ms_at_start.fetch_add(ms, Ordering::Relaxed);
    }

    /// Makes the wall clock jump; the monotonic one goes on.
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
