//! Limits that keep browsers from taking more than a small share of a node.

use std::collections::HashMap;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

/// Requests that are queued or running.
pub const REQUESTS_MAX: usize = 64;
/// The share of one address, which may be a proxy for many people.
const REQUESTS_PER_ADDRESS_MAX: usize = 24;
/// The sustained interval between the starts of two requests.
const START_INTERVAL: Duration = Duration::from_millis(20);
/// The idle time that can be saved up for a burst.
const BURST: Duration = Duration::from_millis(500);

/// The number of requests in flight, by address.
#[derive(Default)]
pub struct Slots(Mutex<HashMap<IpAddr, usize>>);

/// One request's place, released on drop.
pub struct Slot {
    slots: Arc<Slots>,
    from: IpAddr,
}

impl Slots {
    /// Returns `None` if the console or this address is at its limit.
    pub fn acquire(self: &Arc<Self>, from: IpAddr) -> Option<Slot> {
        let mut counts = self.0.lock();
        if counts.values().sum::<usize>() >= REQUESTS_MAX
            || counts.get(&from) == Some(&REQUESTS_PER_ADDRESS_MAX)
        {
            return None;
        }
        *counts.entry(from).or_default() += 1;
        Some(Slot { slots: Arc::clone(self), from })
    }
}

impl Drop for Slot {
    fn drop(&mut self) {
        self.slots.0.lock().retain(|from, count| {
            *count -= usize::from(*from == self.from);
            *count > 0
        });
    }
}

/// Spaces out requests, so that a flood cannot occupy a whole core.
pub struct Pacer {
    /// When the next request would start if there were no bursts.
    next: Instant,
}

impl Pacer {
    pub fn new() -> Self {
        Self { next: Instant::now() }
    }

    /// Waits until another request may start.
    pub async fn wait(&mut self) {
        let now = Instant::now();
        if self.next > now + BURST {
            tokio::time::sleep_until(self.next - BURST).await;
        }
        self.next = self.next.max(now) + START_INTERVAL;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_address_cannot_take_every_slot() {
        let slots = Arc::<Slots>::default();
        let take_all =
            |last: u8| std::iter::from_fn(|| slots.acquire([10, 0, 0, last].into())).collect::<Vec<_>>();
        let held = [1, 2, 3, 4].map(take_all);
        assert_eq!(held.each_ref().map(Vec::len), [24, 24, 16, 0]);
        drop(held);
        assert!(slots.0.lock().is_empty());
    }
}
