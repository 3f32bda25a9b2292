//! Headroom: the last stretch of log before the disks are full, which the topics share.
//!
//! A topic may take only as much of it as it leaves. A flood thus stops halfway, and quiet topics keep sending.
//! `space/plan.rs` places the stretch, and decides what each topic gets back.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::Mutex;

/// More than the sends that can be admitted but not yet appended.
const IN_FLIGHT_BYTES: u64 = 256 << 20;

/// Bytes of the headroom, by topic.
pub type Shares = BTreeMap<String, u64>;

pub struct Headroom {
    /// Below this log end, sends are spared the lock.
    near_from: AtomicU64,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    range: Range<u64>,
    /// Where the log will end once the admitted sends are appended.
    admitted_end: u64,
    taken: Shares,
    refused_at: BTreeMap<String, Duration>,
}

impl Default for Headroom {
    fn default() -> Self {
        Self { near_from: u64::MAX.into(), state: Mutex::default() }
    }
}

impl Headroom {
    /// Whether a log that ends at `appended` is in the headroom, or about to enter it.
    pub fn is_near(&self, appended: u64) -> bool {
        appended >= self.near_from.load(Ordering::Relaxed)
    }

    /// Admits every send from now on.
    pub fn clear(&self) {
        self.near_from.store(u64::MAX, Ordering::Relaxed);
        *self.state.lock() = State::default();
    }

    pub fn shares(&self) -> Shares {
        self.state.lock().taken.clone()
    }

    /// Moves the headroom to `range`.
    pub fn place(&self, range: Range<u64>, appended: u64) {
        self.near_from.store(range.start.saturating_sub(IN_FLIGHT_BYTES), Ordering::Relaxed);
        let mut state = self.state.lock();
        if appended < range.start {
            state.refused_at.clear();
        }
        (state.range, state.admitted_end) = (range, 0);
    }

    /// Replaces the shares `before` with `after`, and keeps what the topics have taken since.
    pub fn settle(&self, before: &Shares, after: &Shares) {
        let taken = &mut self.state.lock().taken;
        for (topic, bytes) in after {
            *taken.entry(topic.clone()).or_default() += bytes;
        }
        taken.retain(|topic, bytes| {
            *bytes = bytes.saturating_sub(*before.get(topic).unwrap_or(&0));
            *bytes > 0
        });
    }

    /// Whether `topic` may add `bytes` to a log that ends at `appended`.
    pub fn admit(&self, topic: &str, bytes: u64, appended: u64, now: impl FnOnce() -> Duration) -> bool {
        if !self.is_near(appended) {
            return true;
        }
        let mut state = self.state.lock();
        let end = state.admitted_end.max(appended) + bytes;
        if end > state.range.start && !state.range.is_empty() {
            let taken = state.taken.get(topic).unwrap_or(&0) + bytes;
            if taken > state.range.end.saturating_sub(end) {
                state.refused_at.insert(topic.to_owned(), now());
                return false;
            }
            state.taken.insert(topic.to_owned(), taken);
        }
        state.admitted_end = end;
        true
    }

    /// The topics that were refused at or after `time`, sorted. It forgets the others.
    pub fn refused_since(&self, time: Duration) -> Vec<String> {
        let refused_at = &mut self.state.lock().refused_at;
        refused_at.retain(|_, at| *at >= time);
        refused_at.keys().cloned().collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn floods_leave_room_for_a_quiet_topic_and_resume_once_their_share_is_returned() {
        let headroom = Headroom::default();
        let admit = |topic, bytes| headroom.admit(topic, bytes, 1_000, || Duration::ZERO);
        headroom.place(1_000..2_000, 1_000);
        assert_eq!(["a", "b"].map(|topic| (0..100).filter(|_| admit(topic, 50)).count()), [10, 5]);
        let before = headroom.shares();
        assert!(admit("quiet", 100));
        assert_eq!(headroom.refused_since(Duration::ZERO), ["a", "b"]);
        headroom.settle(&before, &[("b".into(), 250)].into());
        assert_eq!(headroom.shares(), [("b".into(), 250), ("quiet".into(), 100)].into());
        assert!(admit("a", 50) && !admit("b", 50));
    }
}
