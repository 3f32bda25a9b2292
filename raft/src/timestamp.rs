//! When something happened, by all clocks of the machine.
//!
//! A timeout on one clock proves nothing about time elsewhere: while a virtual machine is suspended, or its hypervisor
//! stops it, its monotonic clock may stand still, and the others elect another leader meanwhile. Mostly one of its clocks
//! shows it afterwards, so the clock that says most counts.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use openraft::async_runtime::Instant as _;
use openraft::{AsyncRuntime, RaftTypeConfig};
use platform::Clock;
use platform::mutants::is_active;

use crate::types::TypeConfig;

/// A moment of the clock that timers go by, as openraft has it. It stands still while the machine is suspended.
pub(crate) type RaftInstant = <<TypeConfig as RaftTypeConfig>::AsyncRuntime as AsyncRuntime>::Instant;

/// One moment by three clocks.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Timestamp {
    pub(crate) instant: RaftInstant,
    pub(crate) since_boot: Duration,
    pub(crate) wall_ms: u64,
}

impl Timestamp {
    /// The longest time that any clock has seen pass since. A wall clock that was set forward makes it too long, never too short.
    fn max_elapsed_until(&self, now: &Self) -> Duration {
        let by_wall = Duration::from_millis(now.wall_ms.saturating_sub(self.wall_ms));
        if is_active("lease-on-wall-clock") {
            return by_wall;
        }
        let since_boot = now.since_boot.saturating_sub(self.since_boot);
        now.instant.saturating_duration_since(self.instant).max(since_boot).max(by_wall)
    }
}

/// The clocks of this machine.
#[derive(Clone)]
pub(crate) struct Clocks(pub(crate) Arc<dyn Clock>);

impl Clocks {
    pub(crate) fn now(&self) -> Timestamp {
        Timestamp { instant: RaftInstant::now(), since_boot: self.0.monotonic(), wall_ms: self.0.wall_ms() }
    }

    /// How long ago that was, at least, on any machine.
    pub(crate) fn since(&self, timestamp: &Timestamp) -> Duration {
        timestamp.max_elapsed_until(&self.now())
    }
}

impl fmt::Debug for Clocks {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Clocks")
    }
}

/// There is one set of them.
impl PartialEq for Clocks {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

impl Eq for Clocks {}

#[cfg(test)]
mod tests {
    use platform::ManualClock;

    use super::*;

    #[test]
    fn elapsed_time_is_the_maximum_over_all_clocks() {
        let clock = Arc::new(ManualClock::at(1_000_000));
        let clocks = Clocks(Arc::clone(&clock) as Arc<dyn Clock>);
        let (sent_at, second) = (clocks.now(), Duration::from_secs(1));
        assert!(clocks.since(&sent_at) < second);
        clock.set_wall_ms(1_002_000);
        assert!((2 * second..3 * second).contains(&clocks.since(&sent_at)), "only the wall clock went on");
        clock.set_wall_ms(0);
        assert!(clocks.since(&sent_at) < second, "set back it proves nothing");
        clock.catch_up(5 * second);
        assert!(clocks.since(&sent_at) >= 5 * second, "a clock that goes on in a suspended machine");
        let later = Timestamp { instant: sent_at.instant + 9 * second, ..sent_at };
        assert_eq!(sent_at.max_elapsed_until(&later), 9 * second);
    }
}
