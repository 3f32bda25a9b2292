//! A cache of the newest entries. Each is read back once per follower, once to apply it, and once for the
//! consumers at the tail. The flusher empties the cache when the log goes idle.
//!
//! Their checksums were computed or verified on append, and disk corruption cannot reach these copies.

use std::collections::VecDeque;

use super::entry::StoredEntry;
use crate::CommitlogOffset;

/// Cache capacity: a few milliseconds of a busy log.
const BYTES_MAX: usize = 2 << 20;
/// Small entries are needed no longer than large ones, and their memory is best reused while the CPU caches it.
const ENTRIES_MAX: usize = 128;
/// A larger entry would evict all others.
pub(super) const ENTRY_BYTES_MAX: u32 = 1 << 20;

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

    /// The entry that contains `offset`. It may have been truncated or purged since it was cached.
    pub(super) fn containing(&self, offset: CommitlogOffset) -> Option<&StoredEntry> {
        let entry = self.entries.get(self.entries.partition_point(|entry| entry.header.end() <= offset))?;
        (entry.header.offset <= offset).then_some(entry)
    }

    pub(super) fn push(&mut self, entry: StoredEntry) {
        if self.entries.back().is_some_and(|last| last.header.log_index >= entry.header.log_index) {
            *self = Self::default(); // the log was truncated
        }
        self.bytes += entry.bytes.len();
        self.entries.push_back(entry);
        while (self.bytes > BYTES_MAX || self.entries.len() > ENTRIES_MAX)
            && let Some(oldest) = self.entries.pop_front()
        {
            self.bytes -= oldest.bytes.len();
        }
    }
}
