//! What time it is for queue locks.
//!
//! A lock runs out by the time that leaders write into the log. If that were the wall clock, one that is set forward would end
//! locks that were renewed a moment ago, and two clients would consume one ordered queue. So time goes on from the last lock in the
//! log as the monotonic clock says, whoever leads, and approaches the wall clock slowly.

use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use platform::Clock;

/// Time approaches the wall clock by this part of what passes: a lock holds nine tenths of its lease at least.
const SLEW_DIVISOR: i64 = 10;

/// The time of queue locks, as this node knows it.
pub struct LockClock {
    clock: Arc<dyn Clock>,
    /// Of the last lock that was applied here, with the monotonic time of that.
    last: Mutex<Option<(u64, Duration)>>,
}

impl LockClock {
    /// The wall clock, until a lock is applied.
    pub fn new(clock: Arc<dyn Clock>) -> Self {
        Self { clock, last: Mutex::default() }
    }

    /// A lock of that time is applied.
    pub fn observe(&self, now_ms: u64) {
        let now = Some((now_ms, self.clock.monotonic()));
        *self.last.lock().unwrap_or_else(PoisonError::into_inner) = now;
    }

    /// The time now, in milliseconds since 1970 or nearly so.
    pub fn now_ms(&self) -> u64 {
        let last = *self.last.lock().unwrap_or_else(PoisonError::into_inner);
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
