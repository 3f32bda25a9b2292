//! Compares the outcomes of numbered sends with the contents of the queue that they went to.
//!
//! An acknowledgement names a queue offset. A message is *lost* only once the reader has read past that
//! offset without finding the message anywhere. Until then it is *unchecked*, however long the group is down.

use std::collections::{BTreeMap, BTreeSet};

/// The most messages to remember that were sent but never read. Beyond that, the oldest of those that were
/// not acknowledged are forgotten.
const UNREAD_MAX: usize = 100_000;
/// Sending waits while this many acknowledged messages are unchecked, so that none has to be forgotten.
const UNCHECKED_MAX: usize = UNREAD_MAX / 2;

/// The result of a send.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum SendOutcome {
    /// Acknowledged, with its queue offset.
    Acknowledged(i64),
    /// Certainly not stored.
    Failed,
    /// It may or may not be stored.
    Unknown,
}

/// Totals since `up` started.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Counts {
    pub acknowledged: u64,
    /// Acknowledged, and found in the queue.
    pub verified: u64,
    /// Acknowledged, and missing from the queue.
    pub lost: u64,
    /// Acknowledged, but in a part of the queue that was deleted before the reader got there.
    pub skipped: u64,
    /// Copies of a message after the first.
    pub duplicated: u64,
    pub failed: u64,
    pub unknown: u64,
}

impl Counts {
    /// The acknowledged messages that the reader has not reached yet.
    pub(super) fn unchecked(&self) -> u64 {
        self.acknowledged.saturating_sub(self.verified + self.lost + self.skipped)
    }
}

/// What is known about a message that has not been read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Unread {
    InFlight,
    /// Acknowledged at this queue offset.
    Unchecked(i64),
    Lost,
    /// It need not be in the queue.
    Optional,
}

/// The checker. It remembers only the messages that have not been read, so any other that turns up is a
/// duplicate.
#[derive(Debug, Default)]
pub(super) struct Checker {
    counts: Counts,
    next_number: u64,
    unread: BTreeMap<u64, Unread>,
    /// The queue offset and number of every [`Unread::Unchecked`] message.
    unchecked: BTreeSet<(i64, u64)>,
    /// Messages below this number may have been forgotten without being read.
    forgotten_below: u64,
    /// The queue offsets that were read without a gap.
    read: std::ops::Range<i64>,
}

impl Checker {
    pub(super) fn counts(&self) -> Counts {
        self.counts
    }

    /// The queue offset to read next.
    pub(super) fn position(&self) -> i64 {
        self.read.end
    }

    /// Numbers a new message. Returns `None` while the reader is too far behind.
    pub(super) fn begin_send(&mut self) -> Option<u64> {
        if self.unchecked.len() >= UNCHECKED_MAX {
            return None;
        }
        if self.unread.len() >= UNREAD_MAX {
            self.forget_oldest();
        }
        let number = self.next_number;
        self.next_number += 1;
        self.unread.insert(number, Unread::InFlight);
        Some(number)
    }

    fn forget_oldest(&mut self) {
        let mut forgettable =
            self.unread.iter().skip_while(|(_, state)| !matches!(state, Unread::Optional | Unread::Lost));
        if let Some(number) = forgettable.next().map(|(number, _)| *number) {
            self.unread.remove(&number);
            self.forgotten_below = self.forgotten_below.max(number + 1);
        }
    }

    /// Records the result of a send. The message may have been read already.
    pub(super) fn end_send(&mut self, number: u64, outcome: SendOutcome) {
        let unread = self.unread.get_mut(&number);
        match outcome {
            SendOutcome::Acknowledged(_) => self.counts.acknowledged += 1,
            SendOutcome::Failed => self.counts.failed += 1,
            SendOutcome::Unknown => self.counts.unknown += 1,
        }
        match (outcome, unread) {
            (SendOutcome::Acknowledged(_), None) => self.counts.verified += 1,
            (SendOutcome::Acknowledged(offset), Some(unread)) => {
                *unread = Unread::Unchecked(offset);
                self.unchecked.insert((offset, number));
                self.settle();
            }
            (_, Some(unread)) => *unread = Unread::Optional,
            (_, None) => {}
        }
    }

    /// Records the `numbers` that were found between [`Self::position`] and the queue offset `end`.
    pub(super) fn on_read(&mut self, numbers: impl IntoIterator<Item = u64>, end: i64) {
        for number in numbers {
            match self.unread.remove(&number) {
                Some(Unread::Unchecked(offset)) => {
                    self.unchecked.remove(&(offset, number));
                    self.counts.verified += 1;
                }
                // It is in the queue after all, although not where it was acknowledged.
                Some(Unread::Lost) => {
                    self.counts.lost -= 1;
                    self.counts.verified += 1;
                }
                None if (self.forgotten_below..self.next_number).contains(&number) => {
                    self.counts.duplicated += 1;
                }
                Some(Unread::InFlight | Unread::Optional) | None => {}
            }
        }
        self.read.end = self.read.end.max(end);
        self.settle();
    }

    /// Continues at the queue offset `start`, because the topic was deleted or its messages have expired.
    /// Nothing can be said about the messages that were unchecked.
    pub(super) fn seek(&mut self, start: i64) {
        self.read = start..start;
        for (_, number) in std::mem::take(&mut self.unchecked) {
            self.unread.insert(number, Unread::Optional);
            self.counts.skipped += 1;
        }
    }

    /// Decides on the unread messages whose offsets the reader has passed.
    fn settle(&mut self) {
        while let Some(&(offset, number)) =
            self.unchecked.first().filter(|(offset, _)| *offset < self.read.end)
        {
            self.unchecked.pop_first();
            if self.read.contains(&offset) {
                self.unread.insert(number, Unread::Lost);
                self.counts.lost += 1;
            } else {
                self.unread.insert(number, Unread::Optional);
                self.counts.skipped += 1;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::SendOutcome::{Acknowledged, Failed, Unknown};
    use super::*;

    fn after_sends(outcomes: &[SendOutcome]) -> Checker {
        let mut checker = Checker::default();
        for outcome in outcomes {
            let number = checker.begin_send().unwrap();
            checker.end_send(number, *outcome);
        }
        checker
    }

    #[test]
    fn a_bad_history_has_a_lost_and_a_duplicated_message() {
        let mut checker = after_sends(&[Acknowledged(0), Acknowledged(1), Acknowledged(2)]);
        checker.on_read([0, 0, 2], 3);
        let expected = Counts { acknowledged: 3, verified: 2, lost: 1, duplicated: 1, ..Counts::default() };
        assert_eq!(checker.counts(), expected);
    }

    #[test]
    fn unread_failed_and_unknown_messages_are_not_lost() {
        let mut checker = after_sends(&[Acknowledged(0), Failed, Unknown, Unknown, Acknowledged(2)]);
        checker.on_read([0, 3], 2);
        let expected = Counts { acknowledged: 2, verified: 1, failed: 1, unknown: 2, ..Counts::default() };
        assert_eq!((checker.counts(), checker.counts().unchecked()), (expected, 1));
    }

    #[test]
    fn an_acknowledgement_may_arrive_after_its_offset_was_read() {
        let mut checker = Checker::default();
        let (stored, missing) = (checker.begin_send().unwrap(), checker.begin_send().unwrap());
        checker.on_read([stored], 2);
        checker.end_send(stored, Acknowledged(0));
        checker.end_send(missing, Acknowledged(1));
        assert_eq!((checker.counts().verified, checker.counts().lost), (1, 1));
        checker.on_read([missing], 3);
        assert_eq!(checker.counts(), Counts { acknowledged: 2, verified: 2, ..Counts::default() });
    }

    #[test]
    fn messages_of_a_deleted_topic_are_skipped() {
        let mut checker = after_sends(&[Acknowledged(0), Acknowledged(1)]);
        let late = checker.begin_send().unwrap();
        checker.seek(10);
        checker.end_send(late, Acknowledged(2));
        checker.on_read([], 11);
        assert_eq!(checker.counts(), Counts { acknowledged: 3, skipped: 3, ..Counts::default() });
    }

    #[test]
    fn memory_is_bounded_without_forgetting_an_acknowledged_message() {
        let mut checker = after_sends(&[&[Acknowledged(0)][..], &vec![Unknown; UNREAD_MAX + 10]].concat());
        assert_eq!(checker.unread.len(), UNREAD_MAX);
        checker.on_read([1], 1);
        assert_eq!((checker.counts().lost, checker.counts().duplicated), (1, 0));

        let unread: Vec<_> = (0..UNCHECKED_MAX as i64).map(Acknowledged).collect();
        let mut checker = after_sends(&unread);
        assert_eq!(checker.begin_send(), None);
        checker.on_read([0], 1);
        assert!(checker.begin_send().is_some());
    }
}
