//! Store timestamps of the messages in the log, for retention and admin tools.
//!
//! Unreadable or corrupt data yields an error rather than a time, so that retention never mistakes it for old
//! data.

use std::ops::Range;

use protocol::message;

use super::error::ReadError;
use super::layout::EntryHeader;
use super::layout::EntryKind;
use super::positions::SegmentInfo;
use super::read::LogReader;
use crate::CommitlogOffset;
use crate::segment::Segment;

/// Number of entry headers read at a time.
const HEADER_BATCH: u64 = 1024;

impl LogReader {
    /// Returns the store time of a segment's last message, or `None` if it has no messages. The result is
    /// cached for sealed segments, which never change.
    ///
    /// # Errors
    /// If the segment cannot be read, or the message is corrupt.
    pub fn last_stored_ms(&self, segment: &SegmentInfo) -> Result<Option<u64>, ReadError> {
        let base = segment.base.0;
        if let Some(cached) = self.shared.last_stored_ms.lock().get(&base) {
            return Ok(*cached);
        }
        let found = self.find_last_stored_ms(segment)?;
        if segment.is_sealed {
            let min = self.ends().min.0;
            let mut cached = self.shared.last_stored_ms.lock();
            cached.retain(|base, _| base + self.shared.segment_bytes > min);
            cached.insert(base, found);
        }
        Ok(found)
    }

    /// Returns the modification time of a segment's file, if known. It comes from this node's clock, whereas
    /// store times come from the leader's.
    pub fn modified_ms(&self, segment: &SegmentInfo) -> Option<u64> {
        self.shared.disk.modified_ms(&Segment::path_in(&self.shared.dir, segment.base.0))
    }

    fn find_last_stored_ms(&self, segment: &SegmentInfo) -> Result<Option<u64>, ReadError> {
        let first = segment.first.log_index.max(self.first_index().unwrap_or(0));
        let mut end = segment.last.log_index + 1;
        while first < end {
            let start = end.saturating_sub(HEADER_BATCH).max(first);
            let headers = self.headers(start..end)?;
            if let Some(header) = headers.iter().rev().find(|header| has_messages(header)) {
                return self.stored_ms(header, true);
            }
            end = start;
        }
        Ok(None)
    }

    /// Returns the store time of the first message within the first `entries_max` entries, if there is one.
    ///
    /// # Errors
    /// If the log cannot be read, or the message is corrupt.
    pub fn first_stored_ms(&self, entries_max: u64) -> Result<Option<u64>, ReadError> {
        let (Some(first), Some(committed)) = (self.first_index(), self.committed()) else { return Ok(None) };
        let end = (committed.log_index + 1).min(first.saturating_add(entries_max));
        let mut start = first;
        while start < end {
            let headers = self.headers(start..end.min(start + HEADER_BATCH))?;
            if let Some(header) = headers.iter().find(|header| has_messages(header)) {
                return self.stored_ms(header, false);
            }
            start += HEADER_BATCH;
        }
        Ok(None)
    }

    /// Reads the existing headers in `range`, across segments.
    fn headers(&self, range: Range<u64>) -> Result<Vec<EntryHeader>, ReadError> {
        let mut headers = Vec::new();
        let mut next = range.start;
        while next < range.end {
            let Some(mut cursor) = self.cursor_at(next)? else { break };
            while next < range.end
                && let Some(header) = cursor.next()?
            {
                next = header.log_index + 1;
                headers.push(header);
            }
        }
        Ok(headers)
    }

    /// Returns the store time of an entry's last or first message.
    fn stored_ms(&self, header: &EntryHeader, last: bool) -> Result<Option<u64>, ReadError> {
        let log_index = header.log_index;
        let entries = self.entries(log_index..log_index + 1, 1)?;
        let entry = entries.first().ok_or(ReadError::Missing { log_index })?;
        let damaged = |source| ReadError::Damaged { log_index, source };
        entry.verify().map_err(damaged)?;
        let units = entry.units().map_err(damaged)?;
        let mut time = None;
        for unit in message::walk(&units) {
            let offset = CommitlogOffset(header.offset.0);
            let invalid = |source| ReadError::Unit { offset, source };
            let view = message::parse(unit.map_err(invalid)?).map_err(invalid)?;
            time = Some(view.store_timestamp_ms as u64);
            if !last {
                break;
            }
        }
        Ok(time)
    }
}

fn has_messages(header: &EntryHeader) -> bool {
    header.kind == EntryKind::Units && header.unit_count > 0
}
