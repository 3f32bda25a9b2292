//! Headroom: the last stretch of log before the disks are full, which the topics share.
//!
//! A topic may take only as much of it as it leaves. A flood thus stops halfway, and quiet topics keep sending.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use arc_swap::ArcSwap;
use parking_lot::Mutex;

use super::overdraft::Overdraft;

/// A quiet topic may take this many times as much as it leaves.
const QUIET_FACTOR: u64 = 8;

/// The headroom's place in the log.
#[derive(Clone, Copy, Debug, Default)]
pub struct Extent {
    /// The log end at which the disks are full.
    pub end: u64,
    pub bytes: u64,
    /// Whether a segment can be deleted. Otherwise the log must grow first, so only promised topics are refused,
    /// unless a block shows that they have filled the disks.
    pub can_delete: bool,
}

/// The sends of a topic that are refused for as long as the disks are short of space.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Block {
    All,
    Delayed,
}

#[derive(Default)]
pub struct Headroom {
    /// Spares sends the lock while the disks have plenty of room.
    is_near: AtomicBool,
    state: Mutex<State>,
    blocks: ArcSwap<BTreeMap<String, Block>>,
    pub overdraft: Mutex<Overdraft>,
}

#[derive(Default)]
struct State {
    extent: Extent,
    /// Where the log will end once the admitted sends are appended.
    admitted_end: u64,
    taken: BTreeMap<String, u64>,
    /// The log end at the last move, plus the sends that were admitted since.
    sent_end: u64,
    /// What the broker has written by itself, and has yet to free. Relocating a segment gains nothing.
    own_bytes: u64,
    /// When each topic was last refused, since the headroom last moved.
    refused_at: BTreeMap<String, Duration>,
}

impl State {
    fn is_quiet(&self, topic: &str) -> bool {
        *self.taken.get(topic).unwrap_or(&0) <= self.quiet_bytes()
    }

    /// The most that a quiet topic has taken. All are quiet until they have taken a third of the headroom between them.
    fn quiet_bytes(&self) -> u64 {
        let most = *self.taken.values().max().unwrap_or(&0);
        if 3 * self.taken.values().sum::<u64>() > self.extent.bytes { most / 3 } else { most }
    }
}

impl Headroom {
    pub fn is_near(&self) -> bool {
        self.is_near.load(Ordering::Relaxed)
    }

    pub fn block_of(&self, topic: &str) -> Option<Block> {
        self.blocks.load().get(topic).copied()
    }

    pub fn blocks(&self) -> BTreeMap<String, Block> {
        BTreeMap::clone(&self.blocks.load())
    }

    pub fn set_blocks(&self, blocks: BTreeMap<String, Block>) {
        self.blocks.store(blocks.into());
    }

    /// Moves the headroom. Every topic gets back as much as was gained.
    pub fn set(&self, extent: Option<Extent>, appended: u64) {
        self.is_near.store(extent.is_some(), Ordering::Relaxed);
        let (mut state, extent) =
            (self.state.lock(), extent.unwrap_or(Extent { end: u64::MAX, ..Extent::default() }));
        let freed = extent.end.saturating_sub(state.extent.end);
        let own_bytes = if state.taken.is_empty() {
            0
        } else {
            state.own_bytes + appended.saturating_sub(state.sent_end)
        };
        let gained = freed.saturating_sub(own_bytes);
        (state.own_bytes, state.sent_end) = (own_bytes.saturating_sub(freed).min(2 * extent.bytes), appended);
        if freed > 0 {
            state.refused_at.clear();
            state.taken.retain(|_, bytes| {
                *bytes = bytes.saturating_sub(gained);
                *bytes > 0
            });
        }
        (state.extent, state.admitted_end) = (extent, 0);
    }

    /// Whether `topic` may add `bytes` to a log that ends at `appended`.
    pub fn admit(&self, topic: &str, is_promised: bool, bytes: u64, appended: u64, now: Duration) -> bool {
        let mut state = self.state.lock();
        let end = state.admitted_end.max(appended) + bytes;
        let left = state.extent.end.saturating_sub(end);
        if left < state.extent.bytes
            && (state.extent.can_delete || is_promised || !self.blocks.load().is_empty())
        {
            let taken = state.taken.get(topic).unwrap_or(&0) + bytes;
            let fits = taken <= left
                || (taken <= QUIET_FACTOR * left && taken - bytes <= state.quiet_bytes() && bytes <= left);
            if !fits && !self.draw(&state, topic, bytes, now) {
                state.refused_at.insert(topic.to_owned(), now);
                return false;
            }
            state.taken.insert(topic.to_owned(), taken);
        }
        state.admitted_end = end;
        state.sent_end += bytes;
        true
    }

    /// Whether a quiet topic may add `bytes` although the disk is full.
    pub fn may_overdraw(&self, topic: &str, bytes: u64, now: Duration) -> bool {
        self.state.lock().is_quiet(topic) && self.overdraft.lock().allows(topic, bytes, now)
    }

    /// Like [`Self::may_overdraw`], but also charges the bytes.
    pub fn overdraw(&self, topic: &str, bytes: u64, now: Duration) -> bool {
        let mut state = self.state.lock();
        let is_admitted = self.draw(&state, topic, bytes, now);
        if is_admitted && self.is_near() {
            *state.taken.entry(topic.to_owned()).or_default() += bytes;
            state.sent_end += bytes;
        }
        is_admitted
    }

    fn draw(&self, state: &State, topic: &str, bytes: u64, now: Duration) -> bool {
        state.is_quiet(topic) && self.overdraft.lock().draw(topic, bytes, now)
    }

    /// The topics that are using up the headroom, sorted.
    pub fn busiest(&self) -> Vec<String> {
        let state = self.state.lock();
        let limit = state.quiet_bytes();
        state.taken.iter().filter(|(_, bytes)| **bytes > limit).map(|(topic, _)| topic.clone()).collect()
    }

    /// The topics that were refused at or after `time`, sorted.
    pub fn refused_since(&self, time: Duration) -> Vec<String> {
        self.state
            .lock()
            .refused_at
            .iter()
            .filter(|(_, at)| **at >= time)
            .map(|(topic, _)| topic.clone())
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn floods_leave_room_for_a_quiet_topic_and_resume_once_space_is_freed() {
        let (headroom, extent) = (Headroom::default(), Extent { end: 2_000, bytes: 1_000, can_delete: true });
        let admit = |topic, bytes| headroom.admit(topic, false, bytes, 1_000, Duration::ZERO);
        headroom.set(Some(extent), 1_000);
        assert_eq!(["a", "b"].map(|topic| (0..100).filter(|_| admit(topic, 50)).count()), [10, 5]);
        assert!(admit("quiet", 100));
        assert_eq!(headroom.refused_since(Duration::ZERO), ["a", "b"]);
        headroom.set(Some(Extent { end: 2_500, ..extent }), 1_000);
        assert!(admit("a", 600));
    }

    #[test]
    fn relocating_a_segment_gives_a_busy_topic_nothing_back() {
        let (headroom, extent) =
            (Headroom::default(), |end| Some(Extent { end, bytes: 1_000, can_delete: true }));
        headroom.set(extent(2_000), 1_000);
        assert!(headroom.admit("a", false, 500, 1_000, Duration::ZERO));
        headroom.set(extent(3_000), 2_500);
        assert!(!headroom.admit("a", false, 1, 2_500, Duration::ZERO));
        assert_eq!(headroom.busiest(), ["a"]);
        headroom.set(extent(4_000), 2_500);
        assert!(headroom.admit("a", false, 700, 2_500, Duration::ZERO));
    }
}
