//! Commitlog reads with checksum verification. A damaged entry is reported to the caller; nothing here waits
//! for a repair.

use std::io;
use std::ops::{Bound, Range, RangeBounds};

use store::{EntryKind, LogReader, StoredEntry};

use crate::types::{Entry, decode_membership};

/// Maximum bytes to read at a time for applying.
pub(crate) const APPLY_BYTES: u64 = 4 << 20;

/// Which entries a read verifies.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Verify {
    All,
    /// All except message entries that are damaged on every node. The state machine applies those if enough
    /// of them is left.
    ForApply,
    /// Only entries that may have been read from the disk.
    FromDisk,
}

/// A commitlog reader that verifies checksums.
#[derive(Clone)]
pub(crate) struct VerifiedReader(pub(crate) LogReader);

impl VerifiedReader {
    /// The index of the first damaged entry in `range`. Recovery does not scan sealed segments, so only a
    /// read finds damage there.
    pub(crate) fn first_unreadable(&self, range: &impl RangeBounds<u64>) -> io::Result<Option<u64>> {
        let mut range = self.existing(range);
        while !range.is_empty() {
            match self.read(range.clone(), APPLY_BYTES, Verify::All)? {
                Ok(read) if read.is_empty() => break,
                Ok(read) => range.start += read.len() as u64,
                Err(damaged) => return Ok(Some(damaged)),
            }
        }
        Ok(None)
    }

    /// The part of `range` that exists, as a half-open range.
    fn existing(&self, range: &impl RangeBounds<u64>) -> Range<u64> {
        let reader = &self.0;
        let (Some(first), Some(last)) = (reader.first_index(), reader.last()) else { return 0..0 };
        let (start, end) = bounds(range);
        start.max(first)..end.min(last.log_index + 1)
    }

    /// Like [`Self::read_existing`], for a range that is entirely in the log.
    fn read(&self, range: Range<u64>, bytes_max: u64, verify: Verify) -> io::Result<Result<Vec<Entry>, u64>> {
        let reader = &self.0;
        let first = range.start;
        let recent =
            if verify == Verify::All { Vec::new() } else { reader.recent_entries(range.clone(), bytes_max) };
        if !recent.is_empty() {
            return Ok(Ok(recent.into_iter().map(Entry::from).collect()));
        }
        let mut entries = match reader.entries(range, bytes_max) {
            Ok(entries) => entries,
            Err(error) if error.is_damage() => return Ok(Err(first)),
            Err(error) => return Err(io::Error::other(error)),
        };
        let old_end = reader.cached_start();
        let needs_verifying = |entry: &StoredEntry| match verify {
            Verify::All => true,
            Verify::ForApply => {
                entry.header.kind != EntryKind::Units || !reader.is_lost(entry.header.log_index)
            }
            Verify::FromDisk => entry.header.offset < old_end || entry.header.kind == EntryKind::Membership,
        };
        let to_verify = entries.iter().enumerate().filter(|(_, entry)| needs_verifying(entry));
        let damaged =
            to_verify.into_iter().find_map(|(position, entry)| Some((position, entry.verify().err()?)));
        let is_truncated = damaged.is_some();
        if let Some((position, error)) = damaged {
            reader.report_damage(entries[position].header.offset, &error.to_string());
            entries.truncate(position);
        }
        for entry in entries.iter().filter(|entry| entry.header.kind == EntryKind::Membership) {
            // openraft assumes that a membership can be decoded, but a newer build may have written it.
            decode_membership(&entry.payload())
                .map_err(|error| io::Error::other(format!("entry {}: {error}", entry.header.log_index)))?;
        }
        let is_damaged = entries.is_empty() && is_truncated;
        Ok(if is_damaged { Err(first) } else { Ok(entries.into_iter().map(Entry::from).collect()) })
    }

    /// Reads the part of `range` that exists, stopping at `bytes_max` or before a damaged entry. If the first
    /// entry is damaged, the inner result is an `Err` with its index.
    pub(crate) fn read_existing(
        &self,
        range: &impl RangeBounds<u64>,
        bytes_max: u64,
        verify: Verify,
    ) -> io::Result<Result<Vec<Entry>, u64>> {
        let existing = self.existing(range);
        if existing.is_empty() { Ok(Ok(Vec::new())) } else { self.read(existing, bytes_max, verify) }
    }

    /// Reads all of `range`, with a placeholder for each damaged entry. Used before Raft starts, when nothing
    /// can be repaired yet.
    pub(crate) fn read_at_start(&self, range: &impl RangeBounds<u64>) -> io::Result<Vec<Entry>> {
        let range = self.existing(range);
        let mut entries: Vec<Entry> = Vec::new();
        let mut next = range.start;
        while next < range.end {
            match self.read(next..range.end, APPLY_BYTES, Verify::All)? {
                Ok(read) if read.is_empty() => break,
                Ok(read) => {
                    next += read.len() as u64;
                    entries.extend(read);
                }
                Err(damaged) => {
                    let point = self.0.point(damaged);
                    entries.extend(point.map(Entry::damaged));
                    next = damaged + 1;
                }
            }
        }
        Ok(entries)
    }
}

/// Converts a range to half-open bounds.
pub(crate) fn bounds(range: &impl RangeBounds<u64>) -> (u64, u64) {
    let start = match range.start_bound() {
        Bound::Included(start) => *start,
        Bound::Excluded(before) => before + 1,
        Bound::Unbounded => 0,
    };
    let end = match range.end_bound() {
        Bound::Included(last) => last.saturating_add(1),
        Bound::Excluded(end) => *end,
        Bound::Unbounded => u64::MAX,
    };
    (start, end)
}
