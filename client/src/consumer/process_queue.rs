//! The buffer of messages that have been pulled from one queue but not yet consumed.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use crate::received::ReceivedMessage;

/// Tracks a queue's messages from the pull until their handler finishes.
///
/// Invariant: every message below [`ProcessQueue::consumed_to`] has been consumed or filtered out, and
/// `next_pull` is never below that offset.
#[derive(Debug)]
pub(crate) struct ProcessQueue {
    /// The body size of each unconsumed message, by queue offset.
    pending: BTreeMap<i64, usize>,
    pending_bytes: usize,
    /// Messages that have not been dispatched yet, in order.
    undispatched: VecDeque<Arc<ReceivedMessage>>,
    /// The first queue offset that has not been pulled.
    next_pull: i64,
}

impl ProcessQueue {
    /// Creates an empty buffer whose first pull starts at `next_pull`.
    pub(crate) fn new(next_pull: i64) -> Self {
        Self { pending: BTreeMap::new(), pending_bytes: 0, undispatched: VecDeque::new(), next_pull }
    }

    /// Adds the messages of a pull that passed the filter, and records where the next pull starts.
    pub(crate) fn put(&mut self, messages: impl IntoIterator<Item = Arc<ReceivedMessage>>, next_pull: i64) {
        for message in messages {
            let bytes = message.body.len();
            if self.pending.insert(message.queue_offset, bytes).is_none() {
                self.pending_bytes += bytes;
                self.undispatched.push_back(message);
            }
        }
        self.next_pull = self.next_pull.max(next_pull);
    }

    /// Whether there is a message to dispatch.
    pub(crate) fn has_next(&self) -> bool {
        !self.undispatched.is_empty()
    }

    /// Takes the next message to dispatch.
    pub(crate) fn take(&mut self) -> Option<Arc<ReceivedMessage>> {
        self.undispatched.pop_front()
    }

    /// Returns a message to the front, for an ordered retry.
    pub(crate) fn put_back(&mut self, message: Arc<ReceivedMessage>) {
        assert!(self.pending.contains_key(&message.queue_offset), "only a pending message can be put back");
        self.undispatched.push_front(message);
    }

    /// Marks a message as consumed and returns [`Self::consumed_to`].
    pub(crate) fn mark_consumed(&mut self, queue_offset: i64) -> i64 {
        if let Some(bytes) = self.pending.remove(&queue_offset) {
            self.pending_bytes -= bytes;
        }
        self.consumed_to()
    }

    /// The offset below which everything is consumed: the lowest pending offset, or else `next_pull`.
    pub(crate) fn consumed_to(&self) -> i64 {
        self.pending.keys().next().copied().unwrap_or(self.next_pull)
    }

    /// The offset at which the next pull starts.
    pub(crate) fn next_pull(&self) -> i64 {
        self.next_pull
    }

    /// Whether pulling should pause.
    pub(crate) fn is_full(&self, messages_max: usize, bytes_max: usize) -> bool {
        self.pending.len() >= messages_max || self.pending_bytes >= bytes_max
    }

    /// The number of pending messages.
    pub(crate) fn pending_count(&self) -> usize {
        self.pending.len()
    }

    /// The total body size of the pending messages.
    pub(crate) fn pending_bytes(&self) -> usize {
        self.pending_bytes
    }

    /// The lowest and highest pending offsets.
    pub(crate) fn pending_range(&self) -> Option<(i64, i64)> {
        Some((*self.pending.keys().next()?, *self.pending.keys().next_back()?))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::received::tests::message;

    #[test]
    fn the_lowest_pending_message_holds_the_offset_back() {
        let mut queue = ProcessQueue::new(10);
        queue.put([10, 11, 12].map(|offset| Arc::new(message(offset, "x"))), 13);
        assert_eq!(queue.mark_consumed(11), 10);
        assert_eq!(queue.mark_consumed(10), 12);
        assert_eq!(queue.mark_consumed(12), 13);
    }

    #[test]
    fn filtered_messages_are_consumed_at_once() {
        let mut queue = ProcessQueue::new(0);
        queue.put([], 32);
        assert_eq!((queue.consumed_to(), queue.next_pull()), (32, 32));
    }

    #[test]
    fn a_message_pulled_twice_is_dispatched_once() {
        let mut queue = ProcessQueue::new(0);
        queue.put([Arc::new(message(0, "x"))], 1);
        queue.put([Arc::new(message(0, "x"))], 1);
        assert!(queue.take().is_some());
        assert!(queue.take().is_none());
        assert_eq!(queue.pending_bytes(), 1);
    }

    #[test]
    fn it_is_full_by_messages_or_by_bytes() {
        let mut queue = ProcessQueue::new(0);
        queue.put([0, 1].map(|offset| Arc::new(message(offset, "12345"))), 2);
        assert!(!queue.is_full(3, 11));
        assert!(queue.is_full(2, 11));
        assert!(queue.is_full(3, 10));
        queue.mark_consumed(0);
        assert!(!queue.is_full(2, 10));
    }

    #[test]
    fn a_message_put_back_is_the_next_one() {
        let mut queue = ProcessQueue::new(0);
        queue.put([0, 1].map(|offset| Arc::new(message(offset, "x"))), 2);
        let first = queue.take().unwrap();
        queue.put_back(first);
        assert_eq!(queue.take().unwrap().queue_offset, 0);
    }
}
