//! A cache of the newest large entries. Raft reads each entry back once per follower, and once more to apply
//! it.
//!
//! Their checksums were computed or verified on append, and disk corruption cannot reach these copies.

use std::collections::VecDeque;
use std::ops::Range;

use super::entry::StoredEntry;

/// Cache capacity: a few milliseconds of a busy log.
const BYTES_MAX: usize = 2 << 20;
/// The entry sizes worth caching. A smaller entry costs one cheap read, and a larger one would evict all
/// others.
pub(super) const ENTRY_BYTES: Range<u32> = 4 << 10..1 << 20;

/// Cached entries in index order, possibly with gaps.
#[derive(Default)]
pub(super) struct RecentEntries {
    entries: VecDeque<StoredEntry>,
    bytes: usize,
}

impl RecentEntries {
    /// Iterates from `log_index` on. The entries may have been truncated or purged since they were cached.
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
