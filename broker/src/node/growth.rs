//! How fast this node's log grows. Work that can wait gives way to sends while it grows fast.

use std::num::NonZero;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use store::CommitlogOffset;

/// The rate is the mean over about this time.
const WINDOW: Duration = Duration::from_millis(500);

/// The rate of one log.
pub struct Growth {
    cores: u64,
    seen: Mutex<Seen>,
}

#[derive(Default)]
struct Seen {
    last: Option<(Duration, CommitlogOffset)>,
    bytes_a_second: f64,
}

impl Default for Growth {
    fn default() -> Self {
        let cores = std::thread::available_parallelism().map_or(1, NonZero::get) as u64;
        Self { cores, seen: Mutex::default() }
    }
}

impl Growth {
    fn lock(&self) -> MutexGuard<'_, Seen> {
        self.seen.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The log ends at `end` at the monotonic time `now`.
    pub fn note(&self, now: Duration, end: CommitlogOffset) {
        let mut seen = self.lock();
        let Some((then, before)) = seen.last.replace((now, end)) else { return };
        let passed = now.saturating_sub(then);
        let earlier = seen.bytes_a_second * WINDOW.saturating_sub(passed).as_secs_f64();
        seen.bytes_a_second =
            (earlier + end.0.saturating_sub(before.0) as f64) / WINDOW.max(passed).as_secs_f64();
    }

    /// Bytes a second, if they exceed `busy_bytes_per_core` for each core. With 0 no rate counts as busy.
    pub fn if_busy(&self, busy_bytes_per_core: u64) -> Option<NonZero<u64>> {
        let limit = NonZero::new(busy_bytes_per_core.saturating_mul(self.cores))?;
        NonZero::new(self.lock().bytes_a_second as u64).filter(|rate| *rate > limit)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_is_busy_while_its_log_grows_fast() {
        let growth = Growth { cores: 2, seen: Mutex::default() };
        let note = |ms, end| growth.note(Duration::from_millis(ms), CommitlogOffset((1 << 40) + end));
        note(0, 0);
        assert_eq!(growth.if_busy(1), None, "what was there at the start does not count");
        (1..=50).for_each(|tick| note(tick * 100, tick * 1_000));
        assert!(growth.if_busy(4_000).is_some_and(|rate| (9_990..=10_000).contains(&rate.get())));
        assert_eq!((growth.if_busy(5_000), growth.if_busy(0)), (None, None));
        note(6_000, 40_000);
        assert_eq!(growth.if_busy(1), None, "a log that was cut does not grow");
    }
}
