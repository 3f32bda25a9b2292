//! Damage that shows while the log is open: told, served around, and written over with the bytes of another node.
//!
//! A stretch is what is looked at and told of at once: one entry of the segment being written, or what lies between two
//! anchors of a sealed one. Its ends and indexes come from the index, so a header that is damaged itself does not
//! matter. What is fetched and rewritten is entries ([`super::mend`]): of the same index and term they are the same
//! bytes on every node that has them, committed or not.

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
use crate::segment::Segment;
use crate::{CommitlogOffset, sync};

/// A damaged stretch.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Damage {
    /// Which.
    pub range: LogRange,
    /// How it showed first.
    pub reason: String,
    /// No member of the group has what is missing: it is refused until one of them has it again.
    pub is_lost: bool,
}

impl Shared {
    /// Takes in that something at `offset` cannot be read, or is not what was written: unless it is as it should be now,
    /// for whoever read it may have met a truncation, or have looked in the wrong place.
    pub(super) fn report_damage(&self, offset: u64, reason: &str) {
        let Some((segment, range)) = self.range_at(offset) else { return };
        if sync::lock(&self.damage).contains_key(&range) || self.read_range(&segment, &range).is_ok() {
            return;
        }
        let info = DamageInfo { reason: reason.to_owned(), is_lost: false };
        if self.has_range(&range) && sync::lock(&self.damage).insert(range, info).is_none() {
            tracing::error!(
                from = %range.start, to = %range.end, first_index = range.first_index, reason,
                "the log is damaged: what is missing in this stretch is fetched from another node"
            );
            self.damage_generation.fetch_add(1, Ordering::AcqRel);
        }
    }

    /// Whether the log still has this stretch.
    pub(super) fn has_range(&self, range: &LogRange) -> bool {
        self.range_at(range.start.0).is_some_and(|(_, current)| current == *range)
    }

    /// The stretch that `offset` lies in.
    pub(super) fn range_at(&self, offset: u64) -> Option<(Arc<Segment>, LogRange)> {
        sync::read(&self.state).range_at(offset)
    }

    pub(super) fn term_of(&self, log_index: u64) -> Option<u64> {
        let state = sync::read(&self.state);
        let part = state.segments.get(state.segment_of(log_index)?)?;
        Some(part.index.term_of(log_index))
    }

    /// Whether `bytes` are the entries of `stretch`, each intact.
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

    /// The stretch as it is on this disk.
    pub(super) fn read_range(&self, segment: &Segment, range: &LogRange) -> Result<Vec<u8>, ReadError> {
        let mut bytes = vec![0; (range.end.0 - range.start.0) as usize];
        let read = segment.read(range.start.0, &mut bytes);
        read.map_err(|source| ReadError::Io { path: segment.path().to_path_buf(), source })?;
        self.verify_range(range, &bytes).map_err(|source| ReadError::Range { source: Box::new(source) })?;
        Ok(bytes)
    }
}

impl LogState {
    /// The stretch that `offset` lies in.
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
    /// What is known to be damaged, oldest first.
    pub fn damage(&self) -> Vec<Damage> {
        let info: Vec<_> =
            sync::lock(&self.shared.damage).iter().map(|(range, info)| (*range, info.clone())).collect();
        let (present, gone): (Vec<_>, Vec<_>) =
            info.into_iter().partition(|(range, _)| self.shared.has_range(range));
        let mut damage = sync::lock(&self.shared.damage);
        for (range, _) in gone {
            damage.remove(&range); // purged, truncated, or cut at other anchors
        }
        let damage = |(range, DamageInfo { reason, is_lost })| Damage { range, reason, is_lost };
        present.into_iter().map(damage).collect()
    }

    /// The first entry from `log_index` on that lies in a damaged stretch.
    pub fn first_damaged(&self, log_index: u64) -> Option<u64> {
        let damaged: Vec<_> = sync::lock(&self.shared.damage).keys().copied().collect();
        let mut later = damaged.iter().filter(|range| log_index < range.next_index);
        let first = later.find(|range| self.shared.has_range(range))?;
        Some(first.first_index.max(log_index))
    }

    /// Where an entry lies, or the stretch with it, if it is damaged on every node.
    pub(crate) fn lost_at(&self, log_index: u64) -> Option<CommitlogOffset> {
        let damage = sync::lock(&self.shared.damage);
        let found = damage
            .iter()
            .find(|(range, info)| info.is_lost && (range.first_index..range.next_index).contains(&log_index));
        found.map(|(range, _)| range.start)
    }

    /// Whether an entry lies in a stretch that is damaged on every node.
    pub fn is_lost(&self, log_index: u64) -> bool {
        self.lost_at(log_index).is_some()
    }

    /// Counts what was found damaged, and what was mended: whoever waits for either looks again when it has changed.
    pub fn damage_generation(&self) -> u64 {
        self.shared.damage_generation.load(Ordering::Acquire)
    }

    /// Takes in whether no member of the group has what is missing in a damaged stretch.
    pub fn set_lost(&self, range: &LogRange, is_lost: bool) {
        if let Some(info) = sync::lock(&self.shared.damage).get_mut(range)
            && info.is_lost != is_lost
        {
            info.is_lost = is_lost;
            self.shared.damage_generation.fetch_add(1, Ordering::AcqRel);
        }
    }

    /// Takes in that what lies at `offset` cannot be read, or is not what was written. Nothing if it is purged, or
    /// intact after all.
    pub fn report_damage(&self, offset: CommitlogOffset, reason: &str) {
        self.shared.report_damage(offset.0, reason);
    }

    /// Reads what is committed and on disk from `from` on, until it was about `bytes_max` bytes, and takes in what is
    /// damaged. Returns where to go on; `None` at the end.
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
                // Behind the last entry of its segment.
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

    /// Tests the checksums of all entries around `from..to`, which must be committed, and takes in what is damaged.
    ///
    /// # Errors
    /// The first damage.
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
            // The rest of the last stretch may still change.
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

    /// A copy of the committed entries around `offset`, and where it begins. The checksums were tested on the copy, so it stays
    /// right whatever the disk does. `None` if they have more than `bytes_max`, are damaged, or cannot be read: [`LogReader::verify`]
    /// says why.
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

    /// Below it entries may have come from the disk: they are older than this run of the log, or in a segment that is
    /// no longer written. Above it they are as they were appended, unless somebody changed them in memory.
    pub fn cached_start(&self) -> CommitlogOffset {
        self.sealed_end().max(CommitlogOffset(self.shared.opened_at))
    }

    /// How many stretches were mended since the log was opened.
    pub fn repair_count(&self) -> u64 {
        self.shared.repair_count.load(Ordering::Relaxed)
    }

    /// Where the segment being written begins: what lies below is sealed.
    pub fn sealed_end(&self) -> CommitlogOffset {
        CommitlogOffset(sync::read(&self.shared.state).tail().segment.base())
    }

    /// The bytes of a stretch, each entry intact.
    ///
    /// # Errors
    /// If it is not: that is taken in too.
    pub(crate) fn read_verified(&self, read_verified: &LogRange) -> Result<Bytes, ReadError> {
        let bytes = read_verified
            .end
            .0
            .checked_sub(read_verified.start.0)
            .and_then(|bytes| u32::try_from(bytes).ok());
        let (offset, end) = (read_verified.start, read_verified.end);
        let slice = self.slice(offset, bytes.ok_or(ReadError::AcrossSegments { offset, end })?)?;
        self.shared.verify_range(read_verified, &slice).map_err(|source| {
            self.shared.report_damage(offset.0, &source.to_string());
            ReadError::Range { source: Box::new(source) }
        })?;
        Ok(slice)
    }
}
