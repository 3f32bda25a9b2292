//! Slows consumers of old messages down while sends keep a node busy.
//!
//! Each consumer still gets more than all producers together write, so it catches up. A consumer is one group on one
//! connection: the members of a broadcasting group each need everything.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::num::NonZero;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

/// How much faster than the log grows a consumer may read.
const CATCH_UP_FACTOR: f64 = 1.25;
/// A consumer may be so far ahead of its pace without a delay.
const BURST: Duration = Duration::from_millis(250);
/// Well below the time-out of a pull in any client.
const DELAY_MAX: Duration = Duration::from_secs(1);

/// The consumers of one node that have just read old messages.
#[derive(Default)]
pub struct Throttle {
    /// The monotonic time at which each would be done with what it got, had it kept its pace.
    due: Mutex<BTreeMap<(SocketAddr, String), Duration>>,
    delayed: AtomicU64,
}

impl Throttle {
    fn lock(&self) -> MutexGuard<'_, BTreeMap<(SocketAddr, String), Duration>> {
        self.due.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// How long an answer of `bytes` has to wait while the log grows by `rate` bytes a second; `None` if not at all.
    pub fn delay(
        &self,
        client: SocketAddr,
        group: &str,
        bytes: u64,
        rate: NonZero<u64>,
        now: Duration,
    ) -> Option<Duration> {
        let cost = Duration::try_from_secs_f64(bytes as f64 / rate.get() as f64 / CATCH_UP_FACTOR);
        let mut consumers = self.lock();
        let due = consumers.entry((client, group.to_owned())).or_default();
        let ahead =
            due.saturating_sub(now).saturating_add(cost.unwrap_or(Duration::MAX)).min(BURST + DELAY_MAX);
        *due = now + ahead;
        let delay = ahead.checked_sub(BURST)?;
        self.delayed.fetch_add(1, Ordering::Relaxed);
        Some(delay)
    }

    /// How many answers had to wait.
    pub fn delayed(&self) -> u64 {
        self.delayed.load(Ordering::Relaxed)
    }

    /// Forgets the consumers that are not ahead of their pace.
    pub fn expire(&self, now: Duration) {
        self.lock().retain(|_, due| *due > now);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const RATE: NonZero<u64> = NonZero::new(1_000_000).unwrap();

    fn client(port: u16) -> SocketAddr {
        SocketAddr::from(([127, 0, 0, 1], port))
    }

    /// Bytes a second for a consumer that needs `processing_time` for each answer of 10,000 bytes.
    fn rate_of(processing_time: Duration) -> u64 {
        let (throttle, mut now, mut bytes) = (Throttle::default(), Duration::ZERO, 0);
        while now < Duration::from_secs(100) {
            now += throttle.delay(client(1), "g", 10_000, RATE, now).unwrap_or_default() + processing_time;
            throttle.expire(now);
            bytes += 10_000;
        }
        bytes / 100
    }

    #[test]
    fn a_fast_consumer_still_catches_up_and_a_slow_one_is_not_delayed() {
        for own_ms in [0, 7] {
            assert!((1_250_000..1_260_000).contains(&rate_of(Duration::from_millis(own_ms))));
        }
        assert_eq!(rate_of(Duration::from_millis(10)), 1_000_000);
    }

    #[test]
    fn delays_are_bounded_and_per_consumer() {
        let throttle = Throttle::default();
        let delay = |port, group, bytes| throttle.delay(client(port), group, bytes, RATE, Duration::ZERO);
        assert_eq!([delay(1, "g", u64::MAX), delay(1, "g", 1)], [Some(DELAY_MAX); 2]);
        assert_eq!([delay(2, "g", 1), delay(1, "other", 1)], [None; 2]);
        throttle.expire(BURST + DELAY_MAX);
        assert!(throttle.lock().is_empty());
    }
}
