//! The table of light queues: where each one begins and ends, and the consumer offsets in it. It holds no queue's name.

use serde::{Deserialize, Serialize};
use store::CommitlogOffset;
use store::codec::Record;
use store::light::NameHash;

use super::section::{FIXED_BYTES, SECTION_BYTES_MAX, Section};
use super::shared::Table;

pub const LIGHT_QUEUES_SINCE: u16 = 10;
/// Bounds the time that the Raft thread spends on one send.
pub const NAMES_PER_BATCH_MAX: usize = 4_096;
/// Replaces the hash of a queue's parent once it has had several.
const SEVERAL_PARENTS: u32 = 0;

/// A consumer group and a light queue.
pub type CursorKey = (NameHash, NameHash);

/// One light queue. Its offsets increase in log order, but may have gaps.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Head {
    /// The queue offset of its first message, which may have expired.
    pub start: u64,
    /// The queue offset after its last message.
    pub end: u64,
    pub first: CommitlogOffset,
    pub last: CommitlogOffset,
    /// Identifies its [parents](LightQueues::parents_of).
    pub parent_hash: u32,
}

/// The effect that changes the table, other than by a message.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ChangeLightQueues {
    /// Makes messages count from this entry on. Earlier ones may have offsets that a client supplied.
    Enable,
    /// Stores a consumer offset, unless it is beyond the end.
    Commit(CursorKey, u64),
    /// Removes the queues that still end at these offsets.
    RemoveQueues(Vec<(NameHash, u64)>),
    /// Removes the consumer offsets that still have these values.
    RemoveCursors(Vec<(CursorKey, u64)>),
}

impl Record for ChangeLightQueues {
    const KIND: u16 = 0x0378;
    const NAME: &'static str = "change-light-queues";
    const SINCE: u16 = LIGHT_QUEUES_SINCE;
    const BYTES_MAX: usize = 1 << 20;
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct LightQueues {
    pub is_enabled: bool,
    /// The highest end of any removed queue. New ones start here, since a consumer may still hold an old offset.
    floor: u64,
    /// The topics that have had a message in a light queue, by the hashes of their names.
    parents: imbl::OrdSet<(u32, String)>,
    pub heads: Table<NameHash, Head>,
    pub cursors: Table<CursorKey, u64>,
}

impl Record for LightQueues {
    const KIND: u16 = 0x0379;
    const NAME: &'static str = "light-queues";
    const SINCE: u16 = LIGHT_QUEUES_SINCE;
    const BYTES_MAX: usize = SECTION_BYTES_MAX;
}

impl Section for LightQueues {
    /// The queues and the cursors have limits of their own.
    fn bytes(&self) -> u64 {
        self.parents.len() as u64 * FIXED_BYTES
    }

    fn drop_topic(&mut self, topic: &str) {
        self.parents.remove(&parent_row(topic));
    }
}

impl LightQueues {
    /// The lowest offset that the queue's next message may get.
    pub fn next_offset(&self, name: NameHash) -> u64 {
        self.heads.get(&name).map_or(self.floor, |head| head.end)
    }

    /// The topics that may hold a queue's messages.
    pub fn parents_of(&self, head: &Head) -> Vec<String> {
        let rows = self.parents.range((head.parent_hash, String::new())..);
        let rows = rows.take_while(|(hash, _)| [*hash, SEVERAL_PARENTS].contains(&head.parent_hash));
        rows.map(|(_, topic)| topic.clone()).collect()
    }

    /// Adds a message of `topic` to its queues. A salvage may add an old one again, at a later commitlog offset.
    pub(super) fn append(&mut self, topic: &str, at: CommitlogOffset, offsets: &[(&str, u64)]) {
        let parent @ (parent_hash, _) = parent_row(topic);
        self.parents.insert(parent);
        for &(name, start) in offsets {
            let new = Head { start, end: start + 1, first: at, last: at, parent_hash };
            let head = self.heads.entry(NameHash::of(name)).or_insert(new);
            (head.end, head.last) = (head.end.max(new.end), head.last.max(at));
            if head.parent_hash != parent_hash {
                head.parent_hash = SEVERAL_PARENTS;
            }
        }
    }

    /// Returns whether the change was accepted.
    pub(super) fn apply(&mut self, change: &ChangeLightQueues) -> bool {
        match change {
            ChangeLightQueues::Enable => self.is_enabled = true,
            ChangeLightQueues::Commit((_, name), offset) if *offset > self.next_offset(*name) => {
                return false;
            }
            ChangeLightQueues::Commit(key, offset) => {
                if self.heads.contains_key(&key.1) {
                    self.cursors.insert(*key, *offset);
                }
            }
            ChangeLightQueues::RemoveQueues(rows) => {
                for (name, end) in rows {
                    if self.next_offset(*name) == *end {
                        self.heads.remove(name);
                        self.floor = self.floor.max(*end);
                    }
                }
            }
            ChangeLightQueues::RemoveCursors(rows) => {
                for (key, offset) in rows {
                    if self.cursors.get(key) == Some(offset) {
                        self.cursors.remove(key);
                    }
                }
            }
        }
        true
    }
}

fn parent_row(topic: &str) -> (u32, String) {
    (crc32c::crc32c(topic.as_bytes()), topic.to_owned())
}

#[cfg(test)]
mod tests {
    use super::ChangeLightQueues::{Commit, Enable, RemoveCursors, RemoveQueues};
    use super::*;
    use crate::state::golden;

    #[test]
    fn encoding_is_stable() {
        let (mut table, key) = (LightQueues::default(), (NameHash::of("CG"), NameHash::of("%LMQ%a")));
        table.append("T", CommitlogOffset(100), &[("%LMQ%a", 7)]);
        let changes = [Enable, Commit(key, 8), RemoveQueues(vec![(key.1, 5)]), RemoveCursors(vec![(key, 6)])];
        assert!(changes.iter().all(|change| table.apply(change)));
        golden(&[table], &[]);
        golden(&changes, &[]);
    }

    #[test]
    fn a_send_that_races_with_the_removal_survives_in_either_order() {
        for is_removed_first in [true, false] {
            let (mut table, name) = (LightQueues::default(), NameHash::of("a"));
            table.append("T", CommitlogOffset(100), &[("a", 0)]);
            if is_removed_first {
                table.apply(&RemoveQueues(vec![(name, 1)]));
            }
            table.append("U", CommitlogOffset(200), &[("a", 1)]);
            table.apply(&RemoveQueues(vec![(name, 1)]));
            assert_eq!(table.heads[&name].end, 2);
            assert_eq!(table.parents_of(&table.heads[&name]).len(), if is_removed_first { 1 } else { 2 });
        }
    }
}
