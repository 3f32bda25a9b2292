//! Headroom: the last stretch of log before the disks are full, which the topics share.
//!
//! A topic may take only as much of it as it leaves. A flood thus stops halfway, and quiet topics keep sending.
//! Sends that outrun a deletion wait for it instead. `space/plan.rs` places the stretch, and decides what each topic gets back.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use parking_lot::Mutex;

/// More than the log can grow between two plans.
const NEAR_BYTES: u64 = 4 << 30;
/// The longest that sends wait for space. It is shorter than their wait for an overloaded Raft, which ends in a refusal.
const PAUSE_MAX: Duration = Duration::from_millis(700);

/// Bytes of the headroom, by topic.
pub type Shares = BTreeMap<String, u64>;

#[derive(Default)]
pub struct Headroom {
    /// Spares sends the lock while the disks have plenty of room.
    is_near: AtomicBool,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    is_placed: bool,
    range: Range<u64>,
    /// Where the log will end once the admitted sends are appended.
    admitted_end: u64,
    taken: Shares,
    refused_at: BTreeMap<String, Duration>,
    /// Present while space is being freed, or may be: the log start that `range` assumes.
    paced_from: Option<u64>,
    /// Since when sends have been waiting.
    paused_at: Option<Duration>,
}

impl Headroom {
    /// Whether the log is in the headroom, or may soon be.
    pub fn is_near(&self) -> bool {
        self.is_near.load(Ordering::Relaxed)
    }

    /// Whether a plan of this term has located the headroom.
    pub fn is_placed(&self) -> bool {
        self.state.lock().is_placed
    }

    /// Whether sends of `bytes` should wait. The log will reach `end`, and then take `stored_bytes` of this node's disk,
    /// together with the unlisted parts.
    ///
    /// Sends wait a quarter of the way in, and large ones before the start. A topic is refused only beyond the middle.
    pub fn must_wait(&self, bytes: u64, end: u64, stored_bytes: u64, now: Duration) -> bool {
        let mut state = self.state.lock();
        let quarter = (state.range.end - state.range.start) / 4;
        let is_ahead = state.paced_from.is_some_and(|start| {
            end.max(start + stored_bytes) + bytes.min(quarter) >= state.range.start + quarter
        });
        state.paused_at = is_ahead.then(|| state.paused_at.unwrap_or(now));
        state.paused_at.is_some_and(|since| now < since + PAUSE_MAX)
    }

    /// Admits every send from now on.
    pub fn clear(&self) {
        self.is_near.store(false, Ordering::Relaxed);
        *self.state.lock() = State::default();
    }

    pub fn shares(&self) -> Shares {
        self.state.lock().taken.clone()
    }

    /// Moves the headroom to `range`.
    pub fn place(&self, range: Range<u64>, paced_from: Option<u64>, appended: u64) {
        self.is_near.store(appended + NEAR_BYTES >= range.start, Ordering::Relaxed);
        let mut state = self.state.lock();
        if appended < range.start {
            state.refused_at.clear();
        }
        state.is_placed = true;
        (state.range, state.paced_from, state.admitted_end) = (range, paced_from, 0);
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
    pub fn admit(&self, topic: &str, bytes: u64, appended: u64, now: Duration) -> bool {
        let mut state = self.state.lock();
        let end = state.admitted_end.max(appended) + bytes;
        if end > state.range.start && !state.range.is_empty() {
            let taken = state.taken.get(topic).unwrap_or(&0) + bytes;
            // The headroom may have moved since the shares were settled.
            if taken.min(end - state.range.start) > state.range.end.saturating_sub(end) {
                state.refused_at.insert(topic.to_owned(), now);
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
    fn sends_wait_for_each_deletion_but_not_for_long() {
        let headroom = Headroom::default();
        headroom.place(400..800, Some(0), 0);
        let waits = |bytes, end, stored_bytes| headroom.must_wait(bytes, end, stored_bytes, Duration::ZERO);
        assert_eq!([waits(200, 399, 399), waits(200, 400, 400)], [false, true], "a large send");
        assert_eq!([waits(0, 499, 499), waits(0, 400, 500), waits(0, 500, 400)], [false, true, true]);
        assert_eq!(
            [500, 499, 500].map(|end| headroom.must_wait(0, end, end, PAUSE_MAX)),
            [false, false, true]
        );
    }

    #[test]
    fn floods_leave_room_for_a_quiet_topic_and_resume_once_their_share_is_returned() {
        let headroom = Headroom::default();
        let admit = |topic, bytes| headroom.admit(topic, bytes, 1_000, Duration::ZERO);
        headroom.place(1_000..2_000, None, 1_000);
        assert_eq!(["a", "b"].map(|topic| (0..100).filter(|_| admit(topic, 50)).count()), [10, 5]);
        let before = headroom.shares();
        assert!(admit("quiet", 100));
        assert_eq!(headroom.refused_since(Duration::ZERO), ["a", "b"]);
        headroom.settle(&before, &[("b".into(), 250)].into());
        assert_eq!(headroom.shares(), [("b".into(), 250), ("quiet".into(), 100)].into());
        assert!(admit("a", 50) && !admit("b", 50));
    }
}
