//! Damage tracking for an open log: detection, reporting and scrubbing.
//!
//! Damage is tracked per [`LogRange`]: a single entry in the active segment, or the entries between two
//! anchors of a sealed one. The bounds of a range come from the index, so they are known even if a header is
//! corrupt. Repair works on individual entries ([`super::repair`]), because entries with the same index and
//! term are byte-identical on every node, committed or not.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use bytes::Bytes;

use super::entry::StoredEntry;
use super::entry::verify_crc;
use super::error::ReadError;
use super::layout::{ENTRY_HEADER_BYTES, EntryError, EntryHeader};
use super::log_range::{DamageInfo, LogRange, LogRangeError};
use super::read::LogReader;
use super::shared::{LogState, Shared};
use crate::CommitlogOffset;
use crate::segment::Segment;

/// A damaged range of the log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Damage {
    /// The affected range.
    pub range: LogRange,
    /// The error that first revealed the damage.
    pub reason: String,
    /// No member of the group has the missing entries. Reads fail until one of them has them again.
    pub is_lost: bool,
}

impl Shared {
    /// Records that the data at `offset` is unreadable or corrupt. The range is verified again first, because
    /// the reader may have raced with a truncation or used a wrong offset.
    pub(super) fn report_damage(&self, offset: u64, reason: &str) {
        let Some((segment, range)) = self.range_at(offset) else { return };
        if self.damage.lock().contains_key(&range) || self.read_range(&segment, &range).is_ok() {
            return;
        }
        let info = DamageInfo { reason: reason.to_owned(), is_lost: false };
        if self.has_range(&range) && self.damage.lock().insert(range, info).is_none() {
            tracing::error!(
                from = %range.start, to = %range.end, first_index = range.first_index, reason,
                "the log is damaged; fetching the missing entries from another node"
            );
            self.damage_generation.fetch_add(1, Ordering::AcqRel);
        }
    }

    /// Whether the log still contains exactly this range.
    pub(super) fn has_range(&self, range: &LogRange) -> bool {
        self.range_at(range.start.0).is_some_and(|(_, current)| current == *range)
    }

    /// Returns the range that contains `offset`.
    pub(super) fn range_at(&self, offset: u64) -> Option<(Arc<Segment>, LogRange)> {
        self.state.read().range_at(offset)
    }

    pub(super) fn term_of(&self, log_index: u64) -> Option<u64> {
        let state = self.state.read();
        let part = state.segments.get(state.segment_of(log_index)?)?;
        Some(part.index.term_of(log_index))
    }

    /// Checks that `bytes` holds exactly the entries of `range`, all intact.
    pub(super) fn verify_range(&self, range: &LogRange, bytes: &[u8]) -> Result<(), LogRangeError> {
        let (found, expected) = (bytes.len() as u64, range.end.0 - range.start.0);
        if found != expected {
            return Err(LogRangeError::Length { found, expected });
        }
        let mut position = 0;
        for log_index in range.first_index..range.next_index {
            let offset = range.start.plus(position as u64);
            let invalid = |source| LogRangeError::Entry { log_index, offset, source };
            let rest = bytes.get(position..).unwrap_or_default();
            let too_short = |needed: u64| invalid(EntryError::Bytes { found: rest.len() as u64, needed });
            let header = rest.first_chunk().ok_or_else(|| too_short(ENTRY_HEADER_BYTES as u64))?;
            let header = EntryHeader::parse(header).map_err(invalid)?;
            let entry_bytes = header.entry_bytes as usize;
            let entry = rest.get(..entry_bytes).ok_or_else(|| too_short(entry_bytes as u64))?;
            verify_crc(entry).map_err(invalid)?;
            let term = self.term_of(log_index).unwrap_or(header.term);
            if (header.log_index, header.term, header.offset) != (log_index, term, offset) {
                let (found_index, found_term, found_offset) = (header.log_index, header.term, header.offset);
                return Err(LogRangeError::Mismatch {
                    found_index,
                    found_term,
                    found_offset,
                    log_index,
                    term,
                    offset,
                });
            }
            position += entry_bytes;
        }
        if position == bytes.len() {
            Ok(())
        } else {
            Err(LogRangeError::Length { found, expected: position as u64 })
        }
    }

    /// Reads the range from disk and verifies it.
    pub(super) fn read_range(&self, segment: &Segment, range: &LogRange) -> Result<Vec<u8>, ReadError> {
        let mut bytes = vec![0; (range.end.0 - range.start.0) as usize];
        let read = segment.read(range.start.0, &mut bytes);
        read.map_err(|source| ReadError::Io { path: segment.path().to_path_buf(), source })?;
        self.verify_range(range, &bytes).map_err(|source| ReadError::Range { source: Box::new(source) })?;
        Ok(bytes)
    }
}

impl LogState {
    /// Returns the range that contains `offset`.
    pub(super) fn range_at(&self, offset: u64) -> Option<(Arc<Segment>, LogRange)> {
        if offset < self.min || offset >= self.appended {
            return None;
        }
        let after = self.segments.partition_point(|part| part.segment.base() <= offset);
        let part = self.segments.get(after.checked_sub(1)?)?;
        let (start, end) = part.index.range_at(offset)?;
        let range = LogRange {
            start: CommitlogOffset(start.offset),
            end: CommitlogOffset(end.offset),
            first_index: start.log_index,
            next_index: end.log_index,
        };
        Some((Arc::clone(&part.segment), range))
    }
}

impl LogReader {
    /// Lists the known damage, oldest first.
    pub fn damage(&self) -> Vec<Damage> {
        let known = || -> Vec<_> {
            self.shared.damage.lock().iter().map(|(range, info)| (*range, info.clone())).collect()
        };
        for (range, info) in known().into_iter().filter(|(range, _)| !self.shared.has_range(range)) {
            self.shared.damage.lock().remove(&range);
            // Unless it was purged or truncated, sealing its segment has changed its bounds.
            self.shared.report_damage(range.start.0, &info.reason);
        }
        let damage = |(range, DamageInfo { reason, is_lost })| Damage { range, reason, is_lost };
        known().into_iter().filter(|(range, _)| self.shared.has_range(range)).map(damage).collect()
    }

    /// Returns the first log index at or after `log_index` that is in a damaged range.
    pub fn first_damaged(&self, log_index: u64) -> Option<u64> {
        let damaged: Vec<_> = self.shared.damage.lock().keys().copied().collect();
        let mut later = damaged.iter().filter(|range| log_index < range.next_index);
        let first = later.find(|range| self.shared.has_range(range))?;
        Some(first.first_index.max(log_index))
    }

    /// If the entry is damaged on every node, returns the start of its range.
    pub(crate) fn lost_at(&self, log_index: u64) -> Option<CommitlogOffset> {
        let damage = self.shared.damage.lock();
        let found = damage
            .iter()
            .find(|(range, info)| info.is_lost && (range.first_index..range.next_index).contains(&log_index));
        found.map(|(range, _)| range.start)
    }

    /// Whether the entry is in a range that is damaged on every node.
    pub fn is_lost(&self, log_index: u64) -> bool {
        self.lost_at(log_index).is_some()
    }

    /// A counter that advances whenever damage is found, repaired or declared lost. Waiters poll it for
    /// changes.
    pub fn damage_generation(&self) -> u64 {
        self.shared.damage_generation.load(Ordering::Acquire)
    }

    /// Records whether the entries missing from a damaged range are missing on every member of the group.
    pub fn set_lost(&self, range: &LogRange, is_lost: bool) {
        if let Some(info) = self.shared.damage.lock().get_mut(range)
            && info.is_lost != is_lost
        {
            info.is_lost = is_lost;
            self.shared.damage_generation.fetch_add(1, Ordering::AcqRel);
        }
    }

    /// Reports that the data at `offset` is unreadable or corrupt. Has no effect if it is purged or turns out
    /// to be intact.
    pub fn report_damage(&self, offset: CommitlogOffset, reason: &str) {
        self.shared.report_damage(offset.0, reason);
    }

    /// Verifies about `bytes_max` bytes of the committed, flushed log starting at `from`, and records any
    /// damage. Returns the offset to resume at, or `None` at the end.
    pub fn scrub(&self, from: CommitlogOffset, bytes_max: u64) -> Option<CommitlogOffset> {
        let ends = self.ends();
        let end = ends.committed.min(ends.flushed).0;
        let mut position = from.0.max(self.ends().min.0);
        let until = position.saturating_add(bytes_max);
        while position < until {
            if position >= end {
                return None;
            }
            let Some((segment, range)) = self.shared.range_at(position) else {
                // Past the last entry of this segment.
                position = position - position % self.shared.segment_bytes + self.shared.segment_bytes;
                continue;
            };
            if let Err(error) = self.shared.read_range(&segment, &range) {
                self.shared.report_damage(range.start.0, &error.to_string());
            }
            position = range.end.0;
        }
        Some(CommitlogOffset(position))
    }

    /// Verifies the checksums of all entries that overlap `from..to`, which must be committed, and records
    /// any damage.
    ///
    /// # Errors
    /// The first damage found.
    pub fn verify(&self, from: CommitlogOffset, to: CommitlogOffset) -> Result<(), ReadError> {
        let committed = self.ends().committed;
        let mut position = from;
        while position < to {
            let Some((_, range)) = self.shared.range_at(position.0) else { return Ok(()) };
            if range.end <= committed {
                self.read_verified(&range)?;
                position = range.end;
                continue;
            }
            // The uncommitted rest of the last range may still change.
            let Some(entry) = self.entry_at_offset(position)? else { return Ok(()) };
            let log_index = entry.header.log_index;
            entry.verify().map_err(|source| {
                self.shared.report_damage(entry.header.offset.0, &source.to_string());
                ReadError::Damaged { log_index, source }
            })?;
            position = entry.header.end();
        }
        Ok(())
    }

    /// Copies the committed entries around `offset`, and returns the copy with its start offset. The
    /// checksums are verified on the copy, so later disk corruption cannot affect it.
    ///
    /// Returns `None` if the entries exceed `bytes_max`, or are corrupt or unreadable; [`LogReader::verify`]
    /// reports the cause.
    pub fn verified_copy(&self, offset: CommitlogOffset, bytes_max: u32) -> Option<(CommitlogOffset, Bytes)> {
        let (_, range) = self.shared.range_at(offset.0)?;
        let bytes = range.end.0.checked_sub(range.start.0).filter(|bytes| *bytes <= u64::from(bytes_max))?;
        if range.end <= self.ends().committed {
            let copy = Bytes::copy_from_slice(&self.slice(range.start, bytes as u32).ok()?);
            return self.shared.verify_range(&range, &copy).ok().map(|()| (range.start, copy));
        }
        let StoredEntry { header, bytes } = self.entry_at_offset(offset).ok()??;
        let copy = StoredEntry { header, bytes: Bytes::copy_from_slice(&bytes) };
        copy.verify().ok().map(|()| (header.offset, copy.bytes))
    }

    /// Entries below this offset may have been read from disk, because they predate this process or are in a
    /// sealed segment. Entries above it are still as they were appended, barring memory corruption.
    pub fn cached_start(&self) -> CommitlogOffset {
        self.sealed_end().max(self.opened_at())
    }

    /// Where the log ended when it was opened.
    pub fn opened_at(&self) -> CommitlogOffset {
        CommitlogOffset(self.shared.opened_at)
    }

    /// Number of ranges repaired since the log was opened.
    pub fn repair_count(&self) -> u64 {
        self.shared.repair_count.load(Ordering::Relaxed)
    }

    /// The base of the active segment. Everything below it is sealed.
    pub fn sealed_end(&self) -> CommitlogOffset {
        CommitlogOffset(self.shared.state.read().tail().segment.base())
    }

    /// Reads a range and verifies every entry.
    ///
    /// # Errors
    /// If the range is damaged, which is also recorded.
    pub(crate) fn read_verified(&self, range: &LogRange) -> Result<Bytes, ReadError> {
        let bytes = range.end.0.checked_sub(range.start.0).and_then(|bytes| u32::try_from(bytes).ok());
        let (offset, end) = (range.start, range.end);
        let slice = self.slice(offset, bytes.ok_or(ReadError::AcrossSegments { offset, end })?)?;
        self.shared.verify_range(range, &slice).map_err(|source| {
            self.shared.report_damage(offset.0, &source.to_string());
            ReadError::Range { source: Box::new(source) }
        })?;
        Ok(slice)
    }
}
