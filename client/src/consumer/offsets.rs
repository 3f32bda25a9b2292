//! The in-memory table of consumer offsets, which tracks the ones that still need to be stored.

use std::collections::BTreeMap;

use crate::queue::MessageQueue;

/// The consumer offsets of the assigned queues.
#[derive(Debug, Default)]
pub(crate) struct OffsetTable {
    table: BTreeMap<MessageQueue, Entry>,
}

#[derive(Debug, Clone, Copy)]
struct Entry {
    /// The next message to consume: everything below is consumed.
    offset: i64,
    /// The offset that we last stored on, or loaded from, the broker.
    stored: Option<i64>,
}

impl OffsetTable {
    /// Starts tracking a queue.
    pub(crate) fn insert(&mut self, queue: MessageQueue, offset: i64, stored: Option<i64>) {
        self.table.insert(queue, Entry { offset, stored });
    }

    /// Moves a queue's offset forward, but never back, since handlers can finish in any order. Unassigned
    /// queues are ignored.
    pub(crate) fn advance(&mut self, queue: &MessageQueue, offset: i64) {
        if let Some(entry) = self.table.get_mut(queue) {
            entry.offset = entry.offset.max(offset);
        }
    }

    /// The offsets that differ from the stored ones.
    pub(crate) fn unstored(&self) -> Vec<(MessageQueue, i64)> {
        self.table
            .iter()
            .filter(|(_, entry)| entry.stored != Some(entry.offset))
            .map(|(queue, entry)| (queue.clone(), entry.offset))
            .collect()
    }

    /// Records that the broker has stored `offset`.
    pub(crate) fn mark_stored(&mut self, queue: &MessageQueue, offset: i64) {
        if let Some(entry) = self.table.get_mut(queue) {
            entry.stored = Some(offset);
        }
    }

    /// Stops tracking a queue, and returns its offset if that still needs to be stored.
    pub(crate) fn remove(&mut self, queue: &MessageQueue) -> Option<i64> {
        let entry = self.table.remove(queue)?;
        (entry.stored != Some(entry.offset)).then_some(entry.offset)
    }

    /// Iterates over the queues and their offsets.
    pub(crate) fn iter(&self) -> impl Iterator<Item = (&MessageQueue, i64)> {
        self.table.iter().map(|(queue, entry)| (queue, entry.offset))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn queue(id: i32) -> MessageQueue {
        MessageQueue::new("T", "b", id)
    }

    #[test]
    fn only_changed_offsets_are_unstored() {
        let mut offsets = OffsetTable::default();
        offsets.insert(queue(0), 5, Some(5));
        offsets.insert(queue(1), 0, None);
        assert_eq!(offsets.unstored(), [(queue(1), 0)]);
        offsets.mark_stored(&queue(1), 0);
        offsets.advance(&queue(0), 9);
        assert_eq!(offsets.unstored(), [(queue(0), 9)]);
    }

    #[test]
    fn an_offset_that_moved_while_it_was_stored_is_stored_again() {
        let mut offsets = OffsetTable::default();
        offsets.insert(queue(0), 5, Some(5));
        offsets.advance(&queue(0), 7);
        let pending = offsets.unstored();
        offsets.advance(&queue(0), 8);
        offsets.mark_stored(&pending[0].0, pending[0].1);
        assert_eq!(offsets.unstored(), [(queue(0), 8)]);
    }

    #[test]
    fn offsets_advance_only_forward_and_only_for_assigned_queues() {
        let mut offsets = OffsetTable::default();
        offsets.insert(queue(0), 5, Some(5));
        offsets.advance(&queue(0), 3);
        offsets.advance(&queue(9), 1);
        assert_eq!(offsets.iter().collect::<Vec<_>>(), [(&queue(0), 5)]);
    }

    #[test]
    fn removing_a_queue_returns_its_unstored_offset() {
        let mut offsets = OffsetTable::default();
        offsets.insert(queue(0), 5, Some(5));
        assert_eq!(offsets.remove(&queue(0)), None);
        offsets.insert(queue(0), 6, Some(5));
        assert_eq!(offsets.remove(&queue(0)), Some(6));
    }
}
