//! The newest large entries, kept in memory: raft reads each entry back for every follower, and once more to apply it.
//!
//! Their checksums were made or tested when they were appended, and no disk can change these copies.

use std::collections::VecDeque;
use std::ops::Range;

use super::entry::StoredEntry;

/// Bytes that are kept: some milliseconds of a busy log.
const BYTES_MAX: usize = 2 << 20;
/// Sizes of the entries that are kept. A smaller one is read with one cheap call, a larger one would push out all others.
pub(super) const ENTRY_BYTES: Range<u32> = 4 << 10..1 << 20;

/// In the order of their indexes, with gaps.
#[derive(Default)]
pub(super) struct RecentEntries {
    entries: VecDeque<StoredEntry>,
    bytes: usize,
}

impl RecentEntries {
    /// Those from `log_index` on. The log may have dropped them since.
    pub(super) fn iter_from(&self, log_index: u64) -> impl Iterator<Item = &StoredEntry> {
        self.entries.range(self.entries.partition_point(|entry| entry.header.log_index < log_index)..)
    }

    pub(super) fn push(&mut self, entry: StoredEntry) {
        if self.entries.back().is_some_and(|last| last.header.log_index >= entry.header.log_index) {
            *self = Self::default(); // the log was truncated
        }
        self.bytes += entry.bytes.len();
        self.entries.push_back(entry);
        while self.bytes > BYTES_MAX
            && let Some(oldest) = self.entries.pop_front()
        {
            self.bytes -= oldest.bytes.len();
        }
    }
}
