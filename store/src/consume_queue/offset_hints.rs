//! Where the newest messages of a queue lie in the log, roughly, known without a look at a file.

use std::collections::VecDeque;

use crate::{CommitlogOffset, QueueOffset};

/// One place is noted for so many bytes of the log.
const STEP_BYTES: u64 = 1 << 20;
/// So many are kept: with their steps they reach further back than what anybody takes for fresh.
const HINTS_MAX: usize = 80;

/// Queue offsets and the places of their messages, both rising.
#[derive(Default)]
pub(super) struct OffsetHints(VecDeque<(u64, CommitlogOffset)>);

impl OffsetHints {
    /// Takes note of the message at `at`, if the last one noted lies far enough before it.
    pub(super) fn record(&mut self, at: u64, offset: CommitlogOffset) {
        if self.0.back().is_some_and(|(_, last)| last.0.saturating_add(STEP_BYTES) > offset.0) {
            return;
        }
        if self.0.len() == HINTS_MAX {
            self.0.pop_front();
        }
        self.0.push_back((at, offset));
    }

    /// Where the message at `at` does not lie before; `None` if only a file could tell.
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
        assert_eq!(hints.lower_bound(QueueOffset(0)), None, "long forgotten");
        assert_eq!(hints.0.len(), HINTS_MAX);
        assert!(known.last().is_some_and(|(at, _)| *at == 999));
    }
}
