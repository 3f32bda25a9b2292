//! The clock that queue locks expire by.
//!
//! Locks expire according to timestamps that leaders write into the log. With the plain wall clock, a forward
//! step would expire locks that were just renewed, and two clients would consume one ordered queue. So this
//! clock starts from the last lock in the log, advances with the monotonic clock on whichever node leads, and
//! slews toward the wall clock.
//!
//! A node that replays a lock or loads it from a checkpoint cannot tell how old it is. It counts the lock as new, which is
//! safe, until a peer reports its age.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use platform::Clock;
use serde::{Deserialize, Serialize};

/// The clock slews by at most a tenth of the elapsed time, so a lock lasts at least nine tenths of its lease.
const SLEW_DIVISOR: i64 = 10;

/// This node's lock clock.
pub struct LockClock {
    clock: Arc<dyn Clock>,
    /// The last applied lock, and the monotonic time at which it had that age.
    last: Mutex<Option<(LastLock, Duration)>>,
}

/// The last lock that a node has applied.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct LastLock {
    timestamp_ms: u64,
    /// A lower bound on the time since it was granted.
    age_ms: u64,
}

impl LockClock {
    /// Creates a clock that follows the wall clock until the first lock is applied.
    pub fn new(clock: Arc<dyn Clock>) -> Self {
        Self { clock, last: Mutex::default() }
    }

    /// Records the timestamp of an applied lock.
    pub fn observe(&self, now_ms: u64) {
        *self.last.lock() = Some((LastLock { timestamp_ms: now_ms, age_ms: 0 }, self.clock.monotonic()));
    }

    /// The last applied lock, with its current age.
    pub fn last(&self) -> Option<LastLock> {
        self.last.lock().map(|last| self.aged(last))
    }

    fn aged(&self, (lock, as_of): (LastLock, Duration)) -> LastLock {
        let elapsed_ms = self.clock.monotonic().saturating_sub(as_of).as_millis() as u64;
        LastLock { age_ms: lock.age_ms.saturating_add(elapsed_ms), ..lock }
    }

    /// Adopts the age that a peer reports for the same lock, if it is greater.
    pub fn learn(&self, theirs: LastLock) {
        let mut last = self.last.lock();
        let ours = last.map(|last| self.aged(last));
        if ours.is_some_and(|ours| ours.timestamp_ms == theirs.timestamp_ms && ours.age_ms < theirs.age_ms) {
            *last = Some((theirs, self.clock.monotonic()));
        }
    }

    /// Returns the current lock time, which is close to Unix time in milliseconds.
    pub fn now_ms(&self) -> u64 {
        let wall_ms = self.clock.wall_ms();
        self.last()
            .map_or(wall_ms, |last| slew(last.timestamp_ms.saturating_add(last.age_ms), last.age_ms, wall_ms))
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
