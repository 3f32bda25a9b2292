//! Clocks: wall time for timestamps that users and clients see, and monotonic time for all timeouts.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use rustix::time::{ClockId, clock_gettime};

/// A source of time.
pub trait Clock: Send + Sync + 'static {
    /// Milliseconds since the epoch. May jump in either direction.
    fn wall_ms(&self) -> u64;

    /// Time since a fixed point in this process, including any time the machine was suspended. Never
    /// decreases.
    fn monotonic(&self) -> Duration;

    /// Advances the monotonic clock by `missed`, after other nodes have shown that it stalled along with the
    /// machine. Clocks that cannot stall ignore this.
    fn catch_up(&self, missed: Duration) {
        let _ = missed;
    }
}

/// The operating system's clocks.
pub struct OsClock {
    start: Duration,
    /// The total added by [`Clock::catch_up`], in milliseconds.
    missed_ms: AtomicU64,
}

impl OsClock {
    /// Creates a clock whose monotonic time starts at zero.
    pub fn new() -> Self {
        Self { start: since_boot(), missed_ms: AtomicU64::new(0) }
    }
}

/// Unlike `Instant`, this clock keeps running while the machine is suspended.
fn since_boot() -> Duration {
    let now = clock_gettime(ClockId::Boottime);
    Duration::new(now.tv_sec as u64, now.tv_nsec as u32)
}

impl Default for OsClock {
    fn default() -> Self {
        Self::new()
    }
}

impl Clock for OsClock {
    #[expect(clippy::disallowed_methods, reason = "this is the platform layer")]
    fn wall_ms(&self) -> u64 {
        SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |since| since.as_millis() as u64)
    }

    fn monotonic(&self) -> Duration {
        since_boot().saturating_sub(self.start)
            + Duration::from_millis(self.missed_ms.load(Ordering::Relaxed))
    }

    fn catch_up(&self, missed: Duration) {
        self.missed_ms.fetch_add(missed.as_millis() as u64, Ordering::Relaxed);
    }
}

/// A clock that only moves on request, for testing time-dependent decisions.
#[derive(Default)]
pub struct ManualClock {
    wall_ms: AtomicU64,
    monotonic_ms: AtomicU64,
}

impl ManualClock {
    /// A clock whose wall time is `wall_ms` and whose monotonic time is zero.
    pub fn at(wall_ms: u64) -> Self {
        Self { wall_ms: AtomicU64::new(wall_ms), monotonic_ms: AtomicU64::new(0) }
    }

    /// Moves both clocks forward.
    pub fn advance(&self, by: Duration) {
        let ms = by.as_millis() as u64;
        self.wall_ms.fetch_add(ms, Ordering::Relaxed);
        self.monotonic_ms.fetch_add(ms, Ordering::Relaxed);
    }

    /// Sets the wall clock without affecting the monotonic one.
    pub fn set_wall_ms(&self, wall_ms: u64) {
        self.wall_ms.store(wall_ms, Ordering::Relaxed);
    }
}

impl Clock for ManualClock {
    fn wall_ms(&self) -> u64 {
        self.wall_ms.load(Ordering::Relaxed)
    }

    fn monotonic(&self) -> Duration {
        Duration::from_millis(self.monotonic_ms.load(Ordering::Relaxed))
    }

    fn catch_up(&self, missed: Duration) {
        self.monotonic_ms.fetch_add(missed.as_millis() as u64, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn catch_up_advances_the_monotonic_clock() {
        let clock = OsClock::new();
        assert!(clock.monotonic() < Duration::from_secs(3_600));
        clock.catch_up(Duration::from_secs(3_600));
        assert!(clock.monotonic() >= Duration::from_secs(3_600));
    }

    #[test]
    fn manual_clock_moves_only_on_request() {
        let clock = ManualClock::at(1_000);
        assert_eq!(clock.wall_ms(), 1_000);
        clock.advance(Duration::from_millis(5));
        assert_eq!((clock.wall_ms(), clock.monotonic()), (1_005, Duration::from_millis(5)));
        clock.set_wall_ms(10);
        assert_eq!((clock.wall_ms(), clock.monotonic()), (10, Duration::from_millis(5)));
    }
}
