//! Topics that were deleted while messages of the delay levels waited for them.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use store::codec::{MESSAGING_SINCE, Record};

use super::section::{ENTRY_BYTES, SECTION_BYTES_MAX, Section, string_bytes};
use super::shared::Shared;

/// A topic is deleted: what waits for it at a delay level is not for a topic of the same name made anew. It comes with the
/// command that deletes the topic, in groups whose members all know it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CancelDelayed {
    /// Its name.
    pub topic: String,
}

impl Record for CancelDelayed {
    const KIND: u16 = 0x0311;
    const NAME: &'static str = "end-delayed";
    const SINCE: u16 = MESSAGING_SINCE;
    const BYTES_MAX: usize = 4 << 10;
}

/// Topic -> delay level -> where the level's queue ended when the topic was deleted.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct DelayTombstones {
    topics: Shared<BTreeMap<String, BTreeMap<i32, i64>>>,
}

impl Record for DelayTombstones {
    const KIND: u16 = 0x0312;
    const NAME: &'static str = "delayed-gone";
    const SINCE: u16 = MESSAGING_SINCE;
    const BYTES_MAX: usize = SECTION_BYTES_MAX;
}

impl Section for DelayTombstones {
    fn bytes(&self) -> u64 {
        self.topics
            .iter()
            .map(|(topic, levels)| string_bytes(topic) + ENTRY_BYTES * levels.len() as u64)
            .sum()
    }
}

impl DelayTombstones {
    /// Whether the record at `offset` of a level is for a topic that was deleted since it was stored.
    pub(super) fn is_cancelled(&self, topic: &str, level: i32, offset: i64) -> bool {
        self.topics.get(topic).and_then(|levels| levels.get(&level)).is_some_and(|end| offset < *end)
    }

    /// `level_ends`: each level that has something to deliver, and its next record to be stored.
    pub(super) fn insert(&mut self, topic: &str, level_ends: BTreeMap<i32, i64>) {
        if !level_ends.is_empty() {
            self.topics.insert(topic.to_owned(), level_ends);
        }
    }

    /// A level is delivered below `next`.
    pub(super) fn prune(&mut self, level: i32, next: i64) {
        let is_expired = |levels: &BTreeMap<i32, i64>| levels.get(&level).is_some_and(|end| *end <= next);
        if self.topics.values().any(is_expired) {
            self.topics.retain(|_, levels| {
                levels.retain(|key, end| *key != level || *end > next);
                !levels.is_empty()
            });
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::state::tests::{filled, golden};

    #[test]
    fn encoding_is_stable() {
        golden(&[filled().delay_tombstones], &[]);
        golden(&[CancelDelayed { topic: "T".into() }], &[]);
    }

    #[test]
    fn tombstone_lasts_until_every_level_passes_it() {
        let mut tombstones = DelayTombstones::default();
        tombstones.insert("T", BTreeMap::from([(1, 10), (3, 5)]));
        tombstones.insert("U", BTreeMap::new());
        assert!(tombstones.is_cancelled("T", 1, 9) && !tombstones.is_cancelled("T", 1, 10));
        assert!(!tombstones.is_cancelled("T", 2, 0) && !tombstones.is_cancelled("U", 1, 0));
        tombstones.prune(1, 9);
        tombstones.prune(3, 5);
        assert!(tombstones.is_cancelled("T", 1, 9) && !tombstones.is_cancelled("T", 3, 4));
        tombstones.prune(1, 10);
        assert_eq!(tombstones, DelayTombstones::default());
    }
}
