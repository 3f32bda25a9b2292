//! [`LogReader`], the read handle of the log. Large reads come from the segment mapping without a copy.

use std::io;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use platform::HistogramSnapshot;

use super::entry::StoredEntry;
use super::entry::verify_crc;
use super::error::ReadError;
use super::layout::EntryHeader;
use super::positions::{Digest, EncodedEntries, EntryPosition, LogEnds, SegmentInfo};
use super::shared::{IndexedSegment, Shared};
use crate::log_index::{EntryStart, read_header};
use crate::segment::Segment;
use crate::{CommitlogOffset, LogPoint};

/// Bytes read at a time for a digest.
const DIGEST_BYTES: u64 = 8 << 20;

/// Reads the log concurrently with its writer. Cloning is cheap.
#[derive(Clone)]
pub struct LogReader {
    pub(super) shared: Arc<Shared>,
}

/// Iterates over the entry headers of one segment.
pub(super) struct HeaderCursor {
    shared: Arc<Shared>,
    segment: Arc<Segment>,
    position: EntryStart,
    /// The end offset of this segment's entries.
    end: u64,
    /// The end offset of the log.
    appended: u64,
}

impl HeaderCursor {
    fn new(shared: &Arc<Shared>, part: &IndexedSegment, position: EntryStart, appended: u64) -> Self {
        let segment = Arc::clone(&part.segment);
        Self { shared: Arc::clone(shared), segment, position, end: part.index.end(), appended }
    }

    /// Returns the next header, or `None` after the last entry of the segment.
    pub(super) fn next(&mut self) -> Result<Option<EntryHeader>, ReadError> {
        if self.position.offset >= self.end {
            return Ok(None);
        }
        let header = read_header(&self.segment, self.position.offset)
            .map_err(|source| self.io_error(self.position.offset, source))?;
        if header.log_index != self.position.log_index || header.end().0 > self.end {
            // The entry was just truncated, or is corrupt.
            self.shared.report_damage(self.position.offset, "the entry header does not match the index");
            return Err(ReadError::Truncated { log_index: self.position.log_index });
        }
        self.position = EntryStart { log_index: header.log_index + 1, offset: header.end().0 };
        Ok(Some(header))
    }

    /// Advances to the entry `log_index`. A corrupt header on the way is skipped if the target itself is
    /// intact.
    fn skip_to(&mut self, log_index: u64) -> Result<(), ReadError> {
        while self.position.log_index < log_index {
            match self.next() {
                Ok(Some(_)) => {}
                Ok(None) => break,
                Err(error) => {
                    let found = self.find_intact(|header| header.log_index == log_index);
                    self.position = EntryStart { log_index, offset: found.ok_or(error)?.offset.0 };
                }
            }
        }
        Ok(())
    }

    /// Finds the first intact entry in the cursor's current range that satisfies `is_wanted`.
    fn find_intact(&self, is_wanted: impl Fn(&EntryHeader) -> bool) -> Option<EntryHeader> {
        let (segment, range) = self.shared.range_at(self.position.offset)?;
        let entries = self.shared.intact_entries(&segment, &range);
        entries.into_iter().map(|(header, _)| header).find(is_wanted)
    }

    fn io_error(&self, offset: u64, source: io::Error) -> ReadError {
        self.shared.report_damage(offset, &source.to_string());
        ReadError::Io { path: self.segment.path().to_path_buf(), source }
    }
}

impl LogReader {
    /// The current bounds of the log.
    pub fn ends(&self) -> LogEnds {
        let state = self.shared.state.read();
        LogEnds {
            min: CommitlogOffset(state.min),
            flushed: CommitlogOffset(self.shared.flushed().min(state.appended)),
            committed: CommitlogOffset(state.committed_end),
            appended: CommitlogOffset(state.appended),
        }
    }

    /// Histogram of sync latencies since the log was opened, in microseconds.
    pub fn sync_times(&self) -> HistogramSnapshot {
        self.shared.sync_times.snapshot()
    }

    /// Histogram of append latencies, from write to completion, since the log was opened, in microseconds.
    pub fn append_times(&self) -> HistogramSnapshot {
        self.shared.append_times.snapshot()
    }

    /// A moving average of recent append latencies.
    pub fn mean_append_time(&self) -> std::time::Duration {
        std::time::Duration::from_micros(self.shared.mean_append_us.load(Ordering::Relaxed))
    }

    /// The last purged entry.
    pub fn purged(&self) -> Option<LogPoint> {
        self.shared.state.read().purged
    }

    /// The last purged entry whose purge survives a crash.
    pub fn durably_purged(&self) -> Option<LogPoint> {
        *self.shared.durably_purged.lock()
    }

    /// The last entry, or the last purged entry if the log is empty.
    pub fn last(&self) -> Option<LogPoint> {
        self.shared.state.read().last
    }

    /// The index of the first readable entry, if any.
    pub fn first_index(&self) -> Option<u64> {
        self.shared.state.read().first_index()
    }

    /// The last entry known to be committed.
    pub fn committed(&self) -> Option<LogPoint> {
        self.shared.state.read().committed
    }

    /// The reason that the log has stopped, if any.
    pub fn failure(&self) -> Option<String> {
        self.shared.failure().map(str::to_owned)
    }

    /// The size of a segment.
    pub fn segment_bytes(&self) -> u64 {
        self.shared.segment_bytes
    }

    /// If the next segment cannot be created (full disk, too many open files), returns how many bytes still
    /// fit in the active one. Returns `None` otherwise.
    pub fn remaining_capacity(&self) -> Option<u64> {
        if !self.shared.is_out_of_space.load(Ordering::Acquire) {
            return None;
        }
        let state = self.shared.state.read();
        Some(state.tail().segment.limit() - state.appended)
    }

    /// Why the next segment cannot be created, if the cause is not a full disk.
    pub fn allocation_error(&self) -> Option<String> {
        self.shared.allocation_error.lock().clone()
    }

    /// Like [`Self::remaining_capacity`], for a log that is about to grow to `end`. If that takes more segments than are
    /// allocated, it counts those that fit on the disk.
    pub fn capacity_toward(&self, end: CommitlogOffset) -> Option<u64> {
        self.remaining_capacity().or_else(|| {
            let Shared { disk, dir, segment_bytes, granted_end, .. } = &*self.shared;
            let (appended, allocated) = self.allocation();
            let available = (end.0 > allocated).then(|| disk.space(dir))?.ok()?.available_bytes;
            // Queues and checkpoints grow with the log.
            let segments = (available - available / 8) / segment_bytes;
            let capacity_end = allocated.saturating_add(segments * segment_bytes);
            granted_end.store(end.0.min(capacity_end), Ordering::Release);
            Some(capacity_end - appended)
        })
    }

    /// The free disk space that [`Self::capacity_toward`] has counted on. Taking it would fail an accepted append.
    pub fn granted_bytes(&self) -> u64 {
        let end = self.shared.granted_end.load(Ordering::Acquire);
        end.saturating_sub(self.allocation().1).next_multiple_of(self.shared.segment_bytes)
    }

    /// The end of the log, and that of its allocated segments.
    fn allocation(&self) -> (u64, u64) {
        let state = self.shared.state.read();
        let limit = state.tail().segment.limit();
        let is_prepared = self.shared.prepared_base.load(Ordering::Acquire) == limit;
        (state.appended, if is_prepared { limit + self.shared.segment_bytes } else { limit })
    }

    /// All segments that hold entries, oldest first.
    pub fn segments(&self) -> Vec<SegmentInfo> {
        let state = self.shared.state.read();
        let sealed = state.segments.len() - 1;
        let info = |(at, part): (usize, &IndexedSegment)| {
            Some(SegmentInfo {
                base: CommitlogOffset(part.segment.base()),
                first: part.index.first()?,
                last: part.index.last()?,
                end: CommitlogOffset(part.index.end()),
                is_sealed: at < sealed,
            })
        };
        state.segments.iter().enumerate().filter_map(info).collect()
    }

    /// The first retained entry of each term, oldest first.
    pub fn term_starts(&self) -> Vec<LogPoint> {
        let state = self.shared.state.read();
        let Some(first_index) = state.first_index() else { return Vec::new() };
        let mut starts: Vec<LogPoint> = Vec::new();
        for start in state.segments.iter().flat_map(|part| part.index.terms()) {
            match starts.last_mut() {
                // The term started before the first retained entry, or in an earlier segment.
                Some(last) if start.log_index <= first_index => {
                    *last = LogPoint { log_index: first_index, ..*start }
                }
                Some(last) if last.term == start.term => {}
                _ => starts.push(LogPoint { log_index: start.log_index.max(first_index), ..*start }),
            }
        }
        starts
    }

    /// Returns the term and index of an entry. Also works for the last purged entry.
    pub fn point(&self, log_index: u64) -> Option<LogPoint> {
        self.shared.state.read().point(log_index)
    }

    /// Returns the position of an entry, or `None` if there is no such entry.
    ///
    /// # Errors
    /// If a segment cannot be read.
    pub fn position(&self, log_index: u64) -> Result<Option<EntryPosition>, ReadError> {
        {
            let state = self.shared.state.read();
            if let Some(at) = state.segment_of(log_index).filter(|_| state.contains(log_index))
                && let (Some(start), Some(end)) = state.segments[at].index.known_bounds(log_index)
            {
                let point = LogPoint { term: state.segments[at].index.term_of(log_index), log_index };
                let entry_bytes = (end - start) as u32;
                return Ok(Some(EntryPosition { point, offset: CommitlogOffset(start), entry_bytes }));
            }
        }
        let Some(mut cursor) = self.cursor_at(log_index)? else { return Ok(None) };
        let position = |header: EntryHeader| EntryPosition {
            point: header.point(),
            offset: header.offset,
            entry_bytes: header.entry_bytes,
        };
        Ok(cursor.next()?.map(position))
    }

    /// Returns the start offset of an entry, if it exists. Reads the segment only if the index does not have
    /// it.
    pub(super) fn start_offset_of(&self, log_index: u64) -> Result<Option<u64>, ReadError> {
        {
            let state = self.shared.state.read();
            if let Some(at) = state.segment_of(log_index).filter(|_| state.contains(log_index))
                && let (Some(start), _) = state.segments[at].index.known_bounds(log_index)
            {
                return Ok(Some(start));
            }
        }
        Ok(self.position(log_index)?.map(|position| position.offset.0))
    }

    /// Returns consecutive entries from the start of `range`, up to about `bytes_max` bytes but at least one.
    /// It stops before a damaged header.
    ///
    /// Entries of the same segment share one buffer. Uncommitted entries can change under the reader when a
    /// new leader overwrites them, so the caller must verify their checksums.
    ///
    /// # Errors
    /// If the first entry is purged or cannot be read.
    pub fn entries(&self, range: Range<u64>, bytes_max: u64) -> Result<Vec<StoredEntry>, ReadError> {
        self.check_not_purged(range.start)?;
        let mut entries = Vec::new();
        let mut remaining = bytes_max;
        let mut next = range.start;
        while next < range.end && (entries.is_empty() || remaining > 0) {
            let read = match self.read_contiguous(next..range.end, remaining, entries.is_empty()) {
                Err(error) if error.is_damage() && !entries.is_empty() => break,
                read => read?,
            };
            let Some((headers, bytes)) = read else { break };
            let start = headers[0].offset.0;
            entries.extend(headers.iter().map(|header| {
                let at = (header.offset.0 - start) as usize;
                StoredEntry { header: *header, bytes: bytes.slice(at..at + header.entry_bytes as usize) }
            }));
            remaining = remaining.saturating_sub(bytes.len() as u64);
            next += headers.len() as u64;
        }
        Ok(entries)
    }

    /// Returns the consecutive entries at the start of `range` that are still cached, up to `bytes_max`
    /// bytes. The result may be empty. Their checksums need no verification.
    pub fn recent_entries(&self, range: Range<u64>, bytes_max: u64) -> Vec<StoredEntry> {
        let (state, recent) = (self.shared.state.read(), self.shared.recent.lock());
        let mut bytes = 0;
        let found = recent.iter_from(range.start).zip(range).take_while(|(entry, log_index)| {
            bytes += u64::from(entry.header.entry_bytes);
            bytes <= bytes_max
                && entry.header.log_index == *log_index
                && state.has_entry(entry.header.point())
        });
        found.map(|(entry, _)| entry.clone()).collect()
    }

    /// Returns the committed entry that contains `offset`, if it is still cached. Its checksum needs no
    /// verification.
    pub fn recent_entry_at(&self, offset: CommitlogOffset) -> Option<StoredEntry> {
        let (state, recent) = (self.shared.state.read(), self.shared.recent.lock());
        let entry = recent.containing(offset)?;
        (entry.header.end().0 <= state.committed_end && state.has_entry(entry.header.point()))
            .then(|| entry.clone())
    }

    /// Like [`LogReader::entries`], but returns a single buffer for replication. It stops at the end of a
    /// segment, so call again for the rest. Returns `None` if the first entry of `range` does not exist.
    ///
    /// # Errors
    /// If the first entry is purged, or a segment cannot be read.
    pub fn encoded_entries(
        &self,
        range: Range<u64>,
        bytes_max: u64,
    ) -> Result<Option<EncodedEntries>, ReadError> {
        self.check_not_purged(range.start)?;
        let Some((headers, bytes)) = self.read_contiguous(range, bytes_max, true)? else { return Ok(None) };
        let last = headers[headers.len() - 1].point();
        Ok(Some(EncodedEntries { bytes, last, entries: headers.len() as u32 }))
    }

    /// Returns `bytes` committed bytes starting at `offset`.
    ///
    /// # Errors
    /// If the range is purged, uncommitted or spans two segments, or if the segment cannot be read.
    pub fn slice(&self, offset: CommitlogOffset, bytes: u32) -> Result<Bytes, ReadError> {
        let end = offset.plus(u64::from(bytes));
        let (segment, appended) = {
            let state = self.shared.state.read();
            if offset.0 < state.min {
                return Err(ReadError::Purged { offset, min: CommitlogOffset(state.min) });
            }
            if end.0 > state.committed_end {
                return Err(ReadError::NotCommitted { end, committed: CommitlogOffset(state.committed_end) });
            }
            let after = state.segments.partition_point(|part| part.segment.base() <= offset.0);
            (Arc::clone(&state.segments[after - 1].segment), state.appended)
        };
        if end.0 > segment.limit() {
            return Err(ReadError::AcrossSegments { offset, end });
        }
        segment.record_read(offset.0, appended);
        segment.slice(offset.0, bytes as usize).map_err(|source| {
            self.shared.report_damage(offset.0, &source.to_string());
            ReadError::Io { path: segment.path().to_path_buf(), source }
        })
    }

    /// Returns the committed entry that contains `offset`, if any.
    ///
    /// # Errors
    /// If it is purged, or the segment cannot be read.
    pub fn entry_at_offset(&self, offset: CommitlogOffset) -> Result<Option<StoredEntry>, ReadError> {
        let mut cursor = {
            let state = self.shared.state.read();
            if offset.0 < state.min {
                return Err(ReadError::Purged { offset, min: CommitlogOffset(state.min) });
            }
            if offset.0 >= state.committed_end {
                return Ok(None);
            }
            let after = state.segments.partition_point(|part| part.segment.base() <= offset.0);
            let part = &state.segments[after - 1];
            let Some(start) = part.index.start_at(offset.0) else { return Ok(None) };
            HeaderCursor::new(&self.shared, part, start, state.appended)
        };
        loop {
            let header = match cursor.next() {
                Ok(header) => header,
                Err(error) => {
                    let contains_offset =
                        |header: &EntryHeader| header.offset <= offset && offset < header.end();
                    Some(cursor.find_intact(contains_offset).ok_or(error)?)
                }
            };
            let Some(header) = header else { break };
            if offset < header.end() {
                let bytes = self.slice(header.offset, header.entry_bytes)?;
                return Ok(Some(StoredEntry { header, bytes }));
            }
        }
        Ok(None) // the offset is in the segment's filler
    }

    /// Returns the index of the first entry that starts at or after `offset`, if any.
    ///
    /// # Errors
    /// If the segment cannot be read.
    pub fn index_from(&self, offset: CommitlogOffset) -> Result<Option<u64>, ReadError> {
        let Some(first) = self.first_index() else { return Ok(None) };
        let mut cursor = {
            let state = self.shared.state.read();
            let Some(part) = state.segments.iter().find(|part| offset.0 < part.index.end()) else {
                return Ok(None);
            };
            let Some(part_first) = part.index.first() else { return Ok(None) };
            let Some(start) = part.index.start_at(offset.0) else {
                return Ok(Some(part_first.log_index.max(first)));
            };
            HeaderCursor::new(&self.shared, part, start, state.appended)
        };
        while cursor.position.offset < offset.0 && cursor.next()?.is_some() {}
        Ok(Some(cursor.position.log_index.max(first)))
    }

    /// Computes the digest of the entries `first_index..=last_index`, verifying each checksum.
    ///
    /// # Errors
    /// If an entry is missing or corrupt.
    pub fn digest(&self, first_index: u64, last_index: u64) -> Result<Digest, ReadError> {
        let mut digest: Option<Digest> = None;
        let mut next = first_index;
        while next <= last_index {
            let found = self.read_contiguous(next..last_index + 1, DIGEST_BYTES, true)?;
            let (headers, bytes) = found.ok_or(ReadError::Missing { log_index: next })?;
            let start = headers[0].offset;
            for header in &headers {
                let at = (header.offset.0 - start.0) as usize;
                let entry = &bytes[at..at + header.entry_bytes as usize];
                let log_index = header.log_index;
                verify_crc(entry).map_err(|source| {
                    self.shared.report_damage(header.offset.0, &source.to_string());
                    ReadError::Damaged { log_index, source }
                })?;
            }
            let digest = digest.get_or_insert(Digest {
                first_index,
                last_index,
                first_offset: start,
                end_offset: start,
                crc32c: 0,
            });
            digest.crc32c = crc32c::crc32c_append(digest.crc32c, &bytes);
            digest.end_offset = headers[headers.len() - 1].end();
            next += headers.len() as u64;
        }
        digest.ok_or(ReadError::Missing { log_index: first_index })
    }

    /// Reads the leading entries of `range` that are in one segment, up to `bytes_max` bytes. With
    /// `at_least_one`, the first entry is returned regardless of its size. Returns `None` if there are none.
    fn read_contiguous(
        &self,
        range: Range<u64>,
        bytes_max: u64,
        at_least_one: bool,
    ) -> Result<Option<(Vec<EntryHeader>, Bytes)>, ReadError> {
        let Some(mut cursor) = self.cursor_at(range.start)? else { return Ok(None) };
        let start = cursor.position.offset;
        let mut headers: Vec<EntryHeader> = Vec::new();
        while cursor.position.log_index < range.end {
            let header = match cursor.next() {
                Err(_) if !headers.is_empty() => break, // return the intact prefix first
                header => header?,
            };
            let Some(header) = header else { break };
            let exceeds_limit = header.end().0 - start > bytes_max;
            if exceeds_limit && !(headers.is_empty() && at_least_one) {
                break;
            }
            headers.push(header);
            if exceeds_limit {
                break;
            }
        }
        let Some(last) = headers.last() else { return Ok(None) };
        let bytes = (last.end().0 - start) as usize;
        cursor.segment.record_read(start, cursor.appended);
        let bytes = cursor.segment.slice(start, bytes).map_err(|source| cursor.io_error(start, source))?;
        Ok(Some((headers, bytes)))
    }

    /// Returns a cursor positioned at the entry `log_index`, if it exists.
    pub(super) fn cursor_at(&self, log_index: u64) -> Result<Option<HeaderCursor>, ReadError> {
        let mut cursor = {
            let state = self.shared.state.read();
            if !state.contains(log_index) {
                return Ok(None);
            }
            let Some(at) = state.segment_of(log_index) else { return Ok(None) };
            let part = &state.segments[at];
            HeaderCursor::new(&self.shared, part, part.index.start_of(log_index), state.appended)
        };
        cursor.skip_to(log_index)?;
        Ok(Some(cursor))
    }

    fn check_not_purged(&self, log_index: u64) -> Result<(), ReadError> {
        match self.purged() {
            Some(purged) if log_index <= purged.log_index => {
                Err(ReadError::PurgedIndex { log_index, purged: purged.log_index })
            }
            _ => Ok(()),
        }
    }
}
