//! Approximate commitlog offsets of a queue's newest messages, available without file I/O.

use std::collections::VecDeque;

use crate::{CommitlogOffset, QueueOffset};

/// Minimum distance between two samples, in bytes of log.
const STEP_BYTES: u64 = 1 << 20;
/// Number of samples kept. Together they cover more of the log than any caller considers recent.
const HINTS_MAX: usize = 80;

/// Sampled (queue offset, commitlog offset) pairs, both ascending.
#[derive(Default)]
pub(super) struct OffsetHints(VecDeque<(u64, CommitlogOffset)>);

impl OffsetHints {
    /// Samples the message at `at`, unless it is too close to the previous sample.
    pub(super) fn record(&mut self, at: u64, offset: CommitlogOffset) {
        if self.0.back().is_some_and(|(_, last)| last.0.saturating_add(STEP_BYTES) > offset.0) {
            return;
        }
        if self.0.len() == HINTS_MAX {
            self.0.pop_front();
        }
        self.0.push_back((at, offset));
    }

    /// Returns a lower bound on the commitlog offset of the message at `at`, or `None` if it predates the
    /// samples.
    pub(super) fn lower_bound(&self, at: QueueOffset) -> Option<CommitlogOffset> {
        let count = self.0.partition_point(|(sampled, _)| *sampled <= at.0);
        count.checked_sub(1).map(|last| self.0[last].1)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hint_is_a_close_lower_bound() {
        let mut hints = OffsetHints::default();
        let offset = |at: u64| CommitlogOffset(at * 300_000);
        for at in 0..1_000 {
            hints.record(at, offset(at));
        }
        let known: Vec<_> =
            (0..1_000).filter_map(|at| Some((at, hints.lower_bound(QueueOffset(at))?))).collect();
        assert!(known.iter().all(|(at, bound)| *bound <= offset(*at)));
        assert!(known.iter().all(|(at, bound)| bound.0 + 2 * STEP_BYTES > offset(*at).0));
        assert_eq!(hints.lower_bound(QueueOffset(0)), None, "evicted long ago");
        assert_eq!(hints.0.len(), HINTS_MAX);
        assert!(known.last().is_some_and(|(at, _)| *at == 999));
    }
}
