//! The clock that queue locks expire by.
//!
//! Locks expire according to timestamps that leaders write into the log. With the plain wall clock, a forward
//! step would expire locks that were just renewed, and two clients would consume one ordered queue. So this
//! clock starts from the last lock in the log, advances with the monotonic clock on whichever node leads, and
//! slews toward the wall clock.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use platform::Clock;

/// The clock slews by at most a tenth of the elapsed time, so a lock lasts at least nine tenths of its lease.
const SLEW_DIVISOR: i64 = 10;

/// This node's lock clock.
pub struct LockClock {
    clock: Arc<dyn Clock>,
    /// Timestamp of the last applied lock, and the monotonic time when it was applied.
    last: Mutex<Option<(u64, Duration)>>,
}

impl LockClock {
    /// Creates a clock that follows the wall clock until the first lock is applied.
    pub fn new(clock: Arc<dyn Clock>) -> Self {
        Self { clock, last: Mutex::default() }
    }

    /// Records the timestamp of an applied lock.
    pub fn observe(&self, now_ms: u64) {
        let now = Some((now_ms, self.clock.monotonic()));
        *self.last.lock() = now;
    }

    /// Returns the current lock time, which is close to Unix time in milliseconds.
    pub fn now_ms(&self) -> u64 {
        let last = *self.last.lock();
        let wall_ms = self.clock.wall_ms();
        last.map_or(wall_ms, |(last_ms, applied_at)| {
            let elapsed_ms = self.clock.monotonic().saturating_sub(applied_at).as_millis() as u64;
            slew(last_ms.saturating_add(elapsed_ms), elapsed_ms, wall_ms)
        })
    }
}

fn slew(now_ms: u64, elapsed_ms: u64, wall_ms: u64) -> u64 {
    let max_step = elapsed_ms as i64 / SLEW_DIVISOR;
    let skew_ms = i128::from(wall_ms) - i128::from(now_ms);
    now_ms.saturating_add_signed(skew_ms.clamp((-max_step).into(), max_step.into()) as i64)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn slews_toward_the_wall_clock_by_at_most_ten_percent() {
        let at = |elapsed_ms: u64, wall_ms: u64| slew(1_000_000 + elapsed_ms, elapsed_ms, wall_ms);
        assert_eq!(at(20_000, 1_020_000), 1_020_000);
        assert_eq!(at(20_000, 1_020_500), 1_020_500, "a clock that runs a little fast is followed");
        assert_eq!(at(20_000, 1_081_000), 1_022_000);
        assert_eq!(at(20_000, 0), 1_018_000);
        assert_eq!(at(0, u64::MAX), 1_000_000);
        assert_eq!(slew(u64::MAX, u64::MAX, 0), u64::MAX, "nothing overflows");
    }
}
