//! Reading long stretches of the committed log once, as a backup does, without disturbing the page cache.

use std::ops::RangeInclusive;
use std::sync::Arc;

use bytes::Bytes;

use super::entry::StoredEntry;
use super::error::ReadError;
use super::layout::EntryError;
use super::maintenance::{CACHED_TAIL_BYTES, IN_USE_BYTES};
use super::positions::EntryPosition;
use super::read::LogReader;
use crate::CommitlogOffset;

impl LogReader {
    /// Returns a verified copy of the leading committed entries of `indexes` that are in one segment, up to
    /// `bytes_max` bytes but at least one, and the offset of the first. It stops before a damaged entry.
    ///
    /// # Errors
    /// If the first entry is purged, uncommitted or damaged. Damage is also recorded.
    pub fn export(
        &self,
        indexes: RangeInclusive<u64>,
        bytes_max: u64,
    ) -> Result<(CommitlogOffset, Bytes), ReadError> {
        let log_index = *indexes.start();
        let first = self.position(log_index)?.filter(|_| !indexes.is_empty());
        let first = first.ok_or(ReadError::Missing { log_index })?;
        let bytes = self.read_once(&first, bytes_max)?;
        let (mut rest, mut length) = (bytes.clone(), 0);
        for expected in indexes {
            let offset = first.offset.plus(length as u64);
            let error =
                match StoredEntry::split_first(&mut rest).and_then(|entry| entry.verify().map(|()| entry)) {
                    Ok(entry) if (entry.header.log_index, entry.header.offset) == (expected, offset) => {
                        length += entry.bytes.len();
                        continue;
                    }
                    Err(EntryError::Bytes { .. }) if length > 0 => break, // the end of what was read
                    Ok(_) => ReadError::Missing { log_index: expected },
                    Err(source) => ReadError::Damaged { log_index: expected, source },
                };
            self.shared.report_damage(offset.0, &error.to_string());
            if length == 0 {
                return Err(error);
            }
            break;
        }
        Ok((first.offset, bytes.slice(..length)))
    }

    /// Copies committed bytes from `first` on. Pages that are far behind the tail are evicted afterward, unless a
    /// consumer has just read them.
    fn read_once(&self, first: &EntryPosition, bytes_max: u64) -> Result<Bytes, ReadError> {
        let (offset, first_end) = (first.offset, first.offset.plus(first.entry_bytes.into()));
        let (segment, end, appended) = {
            let state = self.shared.state.read();
            if first_end.0 > state.committed_end {
                let committed = CommitlogOffset(state.committed_end);
                return Err(ReadError::NotCommitted { end: first_end, committed });
            }
            let part = state.segments.iter().rev().find(|part| part.segment.base() <= offset.0);
            let part = part.ok_or(ReadError::Purged { offset, min: CommitlogOffset(state.min) })?;
            let end = offset.0.saturating_add(bytes_max).max(first_end.0);
            (Arc::clone(&part.segment), end.min(part.index.end()).min(state.committed_end), state.appended)
        };
        let mut bytes = vec![0; (end - offset.0) as usize];
        segment.read(offset.0, &mut bytes).map_err(|source| {
            self.shared.report_damage(offset.0, &source.to_string());
            ReadError::Io { path: segment.path().to_path_buf(), source }
        })?;
        let is_cold = |since: u64, distance| appended.saturating_sub(since) > distance;
        if is_cold(end, CACHED_TAIL_BYTES) && is_cold(segment.last_read_at(offset.0), IN_USE_BYTES) {
            segment.drop_cache(offset.0, end - offset.0);
        }
        Ok(bytes.into())
    }
}
