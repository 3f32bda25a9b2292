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
/// How old a lock may count as when it is applied. Its leader's clock may have paused, so this node's is only a hint.
const APPLY_DELAY_MAX_MS: u64 = 1_000;

/// This node's lock clock.
pub struct LockClock {
    clock: Arc<dyn Clock>,
    anchor: Mutex<Option<Anchor>>,
}

/// The reading from which the clock advances.
#[derive(Clone, Copy)]
struct Anchor {
    lock: LastLock,
    /// The monotonic time at which the lock had that age.
    as_of: Duration,
    /// The part of that age for which the clock has already slewed.
    slewed_ms: u64,
}

/// The last lock that a node has applied.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct LastLock {
    timestamp_ms: u64,
    /// The time since it was proposed, overstated by at most [`APPLY_DELAY_MAX_MS`].
    age_ms: u64,
}

impl LockClock {
    /// Creates a clock that follows the wall clock until the first lock is applied.
    pub fn new(clock: Arc<dyn Clock>) -> Self {
        Self { clock, anchor: Mutex::default() }
    }

    /// Records the timestamp of an applied lock.
    ///
    /// The clock keeps the time that has passed since the lock was proposed. Otherwise a client that asks for a lock in
    /// a tight loop would stop it, and no lock would expire.
    pub fn observe(&self, timestamp_ms: u64) {
        let (mut anchor, now) = (self.anchor.lock(), self.clock.monotonic());
        let (age_ms, fraction) = anchor.map_or((0, Duration::ZERO), |anchor| {
            let age_ms = anchor.time_ms(now, self.clock.wall_ms()).saturating_sub(timestamp_ms);
            let fraction_ns = now.saturating_sub(anchor.as_of).subsec_nanos() % 1_000_000;
            (age_ms.min(APPLY_DELAY_MAX_MS), Duration::from_nanos(fraction_ns.into()))
        });
        let (lock, as_of) = (LastLock { timestamp_ms, age_ms }, now.saturating_sub(fraction));
        *anchor = Some(Anchor { lock, as_of, slewed_ms: age_ms });
    }

    /// The last applied lock, with its current age.
    pub fn last(&self) -> Option<LastLock> {
        self.anchor.lock().map(|anchor| anchor.aged(self.clock.monotonic()))
    }

    /// Adopts the age that a peer reports for the same lock, if it is greater.
    pub fn learn(&self, theirs: LastLock) {
        let (mut anchor, now) = (self.anchor.lock(), self.clock.monotonic());
        let ours = anchor.map(|anchor| anchor.aged(now));
        if ours.is_some_and(|ours| ours.timestamp_ms == theirs.timestamp_ms && ours.age_ms < theirs.age_ms) {
            *anchor = Some(Anchor { lock: theirs, as_of: now, slewed_ms: 0 });
        }
    }

    /// Returns the current lock time, which is close to Unix time in milliseconds.
    pub fn now_ms(&self) -> u64 {
        let wall_ms = self.clock.wall_ms();
        self.anchor.lock().map_or(wall_ms, |anchor| anchor.time_ms(self.clock.monotonic(), wall_ms))
    }
}

impl Anchor {
    fn aged(self, now: Duration) -> LastLock {
        let elapsed_ms = now.saturating_sub(self.as_of).as_millis() as u64;
        LastLock { age_ms: self.lock.age_ms.saturating_add(elapsed_ms), ..self.lock }
    }

    fn time_ms(self, now: Duration, wall_ms: u64) -> u64 {
        let LastLock { timestamp_ms, age_ms } = self.aged(now);
        slew(timestamp_ms.saturating_add(age_ms), age_ms - self.slewed_ms, wall_ms)
    }
}

fn slew(now_ms: u64, elapsed_ms: u64, wall_ms: u64) -> u64 {
    let max_step = elapsed_ms as i64 / SLEW_DIVISOR;
    let skew_ms = i128::from(wall_ms) - i128::from(now_ms);
    now_ms.saturating_add_signed(skew_ms.clamp((-max_step).into(), max_step.into()) as i64)
}

#[cfg(test)]
mod tests {
    use platform::ManualClock;

    use super::*;

    #[test]
    fn keeps_running_while_locks_are_always_in_flight() {
        for (wall_ms, expected_ms) in [(1_000_000, 1_020_000), (9_000_000, 1_022_000)] {
            let clock = Arc::new(ManualClock::at(wall_ms));
            let locks = LockClock::new(clock.clone());
            locks.observe(1_000_000);
            for _ in 0..1_000 {
                let proposed_ms = locks.now_ms();
                clock.advance(Duration::from_millis(20));
                locks.observe(proposed_ms);
            }
            assert_eq!(locks.now_ms(), expected_ms);
        }
    }

    #[test]
    fn a_lock_from_a_leader_whose_clock_has_paused_is_still_new() {
        let clock = Arc::new(ManualClock::at(1_000_000));
        let locks = LockClock::new(clock.clone());
        locks.observe(1_000_000);
        clock.advance(Duration::from_secs(3_600));
        locks.observe(1_005_000);
        assert_eq!(locks.now_ms(), 1_005_000 + APPLY_DELAY_MAX_MS);
    }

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
