//! Consumer offsets, and offset resets that are still pending.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use store::codec::Record;

use super::section::{ENTRY_BYTES, SECTION_BYTES_MAX, Section, string_bytes};
use super::shared::{Shared, Table};
use super::{OffsetRow, Version};

/// One group's offsets: topic -> queue id -> next queue offset to consume.
pub(super) type GroupOffsets = Shared<BTreeMap<String, BTreeMap<i32, i64>>>;
/// The offsets of all groups.
pub(super) type QueueOffsets = Table<String, GroupOffsets>;

/// The offsets that consumer groups have committed.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct ConsumerOffsets {
    pub(super) offsets: QueueOffsets,
    pub(super) version: Version,
}

impl Record for ConsumerOffsets {
    const KIND: u16 = 0x0308;
    const NAME: &'static str = "consumer-offsets";
    const BYTES_MAX: usize = SECTION_BYTES_MAX;
}

impl Section for ConsumerOffsets {
    fn bytes(&self) -> u64 {
        bytes(&self.offsets)
    }

    fn drop_topic(&mut self, topic: &str) {
        drop_topic(&mut self.offsets, topic);
    }
}

impl ConsumerOffsets {
    /// Stores `rows` and returns whether there were any.
    pub(super) fn set(&mut self, rows: &[OffsetRow], now_ms: u64) -> bool {
        for row in rows {
            set(&mut self.offsets, row);
        }
        if !rows.is_empty() {
            self.version.bump(now_ms);
        }
        !rows.is_empty()
    }

    /// Estimates how many bytes storing `row` would add.
    pub(super) fn growth(&self, row: &OffsetRow) -> u64 {
        let Some(topics) = self.offsets.get(&row.group) else {
            return string_bytes(&row.group) + string_bytes(&row.topic) + ENTRY_BYTES;
        };
        match topics.get(&row.topic) {
            None => string_bytes(&row.topic) + ENTRY_BYTES,
            Some(queues) if queues.contains_key(&row.queue_id) => 0,
            Some(_) => ENTRY_BYTES,
        }
    }
}

/// Offsets that an operator has reset and that consumers have not picked up yet.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct PendingResets {
    pub(super) resets: QueueOffsets,
}

impl Record for PendingResets {
    const KIND: u16 = 0x0309;
    const NAME: &'static str = "pending-resets";
    const BYTES_MAX: usize = SECTION_BYTES_MAX;
}

impl Section for PendingResets {
    fn bytes(&self) -> u64 {
        bytes(&self.resets)
    }

    fn drop_topic(&mut self, topic: &str) {
        drop_topic(&mut self.resets, topic);
    }
}

impl PendingResets {
    pub(super) fn set(&mut self, rows: &[OffsetRow]) {
        for row in rows {
            set(&mut self.resets, row);
        }
    }

    pub(super) fn get(&self, group: &str, topic: &str, queue_id: i32) -> Option<i64> {
        self.resets.get(group)?.get(topic)?.get(&queue_id).copied()
    }

    /// Clears a pending reset and returns whether there was one.
    pub(super) fn take(&mut self, group: &str, topic: &str, queue_id: i32) -> bool {
        // Check first, because a mutable access copies a table that a checkpoint shares.
        if self.get(group, topic, queue_id).is_none() {
            return false;
        }
        let queues = self.resets.get_mut(group).and_then(|topics| topics.get_mut(topic));
        queues.is_some_and(|queues| queues.remove(&queue_id).is_some())
    }
}

fn bytes(table: &QueueOffsets) -> u64 {
    let group_bytes = |(group, topics): (&String, &GroupOffsets)| {
        let topics =
            topics.iter().map(|(topic, queues)| string_bytes(topic) + ENTRY_BYTES * queues.len() as u64);
        string_bytes(group) + topics.sum::<u64>()
    };
    table.iter().map(group_bytes).sum()
}

fn drop_topic(table: &mut QueueOffsets, topic: &str) {
    let groups: Vec<_> = table
        .iter()
        .filter(|(_, topics)| topics.contains_key(topic))
        .map(|(group, _)| group.clone())
        .collect();
    for group in &groups {
        let Some(topics) = table.get_mut(group) else { continue };
        topics.remove(topic);
        if topics.is_empty() {
            table.remove(group);
        }
    }
}

fn set(table: &mut QueueOffsets, row: &OffsetRow) {
    // Try a lookup first, so that the names are cloned only for a new group or topic.
    if let Some(queues) = table.get_mut(&row.group).and_then(|topics| topics.get_mut(&row.topic)) {
        queues.insert(row.queue_id, row.queue_offset);
        return;
    }
    let topics = table.entry(row.group.clone()).or_default();
    topics.entry(row.topic.clone()).or_default().insert(row.queue_id, row.queue_offset);
}

#[cfg(test)]
mod tests {
    use crate::state::tests::{filled, golden};

    #[test]
    fn encoding_is_stable() {
        golden(&[filled().offsets], &[]);
        golden(&[filled().resets], &[]);
    }
}
