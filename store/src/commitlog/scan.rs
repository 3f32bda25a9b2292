//! Scans a segment after a restart, validating one entry at a time.
//!
//! Entries and the closing filler are written with one vectored write per segment (`write_batch`). Until the
//! flusher has synced that write, a power loss can keep any subset of its sectors, and a kill can keep any
//! prefix. `truncate_at` and recovery zero headers and then sync. The only other writes to entries are
//! repairs (`repair.rs`, `holes.rs`), whose bytes are confirmed by their checksum.

use std::io;
use std::sync::Arc;

use super::entry::verify_crc;
use super::layout::{
    ALIGN_BYTES, ENTRY_HEADER_BYTES, ENTRY_MAGIC, EntryError, EntryHeader, FILLER_HEADER_BYTES, FILLER_MAGIC,
    u32_at,
};
use crate::log_index::SegmentIndex;
use crate::segment::Segment;
use crate::{CommitlogOffset, LogPoint};

/// How far to scan past the end after a kill. The page cache is intact, so only the rest of the same batch
/// can follow a missing entry.
pub(super) const SCAN_PAST_END_BYTES: u64 = 64 << 20;

/// Bytes scanned per read.
const WINDOW_BYTES: u64 = 1 << 20;

static BLANK_PAGE: [u8; 4096] = [0; 4096];

/// The reason a scan stopped. Each variant names the write that can cause it in an undamaged log.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum BadEntry {
    /// Zeros. Segments start out zeroed, `truncate_at` and recovery zero what they drop, and a torn `write_batch`
    /// can lack its first sector.
    #[error("the data is all zeros")]
    Blank,
    /// An invalid entry, left by a `write_batch` that lacks some sectors. An unknown version or kind with a
    /// valid checksum comes from a newer build, not from a crash.
    #[error("{0}")]
    Entry(#[from] EntryError),
    /// The header names a different offset. No write of ours causes this.
    #[error("the entry header names commitlog offset {found}")]
    Offset {
        /// The offset in the header.
        found: CommitlogOffset,
    },
    /// A stale entry from before a truncation. `truncate_at` zeroes headers back to front, so a crash during
    /// it cannot cause this, but a torn `write_batch` over the truncated range can.
    #[error("entry {found} does not follow {last}")]
    Order {
        /// The entry.
        found: LogPoint,
        /// Its predecessor.
        last: LogPoint,
    },
    /// A filler of the wrong length. No write of ours causes this, and its 8 bytes are in one sector, so it
    /// cannot be torn.
    #[error("a filler of {found} bytes, but {expected} bytes remain in the segment")]
    Filler {
        /// The length in the filler.
        found: u32,
        /// The bytes remaining in the segment.
        expected: u64,
    },
}

/// The outcome of scanning a segment.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum SegmentEnd {
    /// The log continues in the next segment.
    Full,
    /// There is no valid entry at `offset`.
    Bad { offset: u64, reason: BadEntry },
}

/// The entry that the next one must follow.
#[derive(Clone, Copy, Debug)]
pub(super) struct Predecessor {
    pub(super) last: Option<LogPoint>,
    /// `last` is purged, so any later index may follow.
    pub(super) is_purged: bool,
}

impl Predecessor {
    pub(super) fn check(&self, found: LogPoint) -> Result<(), BadEntry> {
        let Some(last) = self.last else { return Ok(()) };
        let is_next =
            found.log_index == last.log_index + 1 || (self.is_purged && found.log_index > last.log_index);
        if is_next && found.term >= last.term { Ok(()) } else { Err(BadEntry::Order { found, last }) }
    }
}

/// Adds entries to `index`, starting at its end. Payloads below `trusted` are known to be durable and are
/// skipped.
pub(super) fn scan_segment(
    segment: &Arc<Segment>,
    index: &mut SegmentIndex,
    predecessor: &mut Predecessor,
    trusted: u64,
) -> io::Result<SegmentEnd> {
    loop {
        let offset = index.end();
        match entry_at(segment, offset, predecessor, trusted)? {
            ScanResult::Entry(header) => {
                index.push(&header);
                *predecessor = Predecessor { last: Some(header.point()), is_purged: false };
            }
            ScanResult::End => return Ok(SegmentEnd::Full),
            ScanResult::Bad(reason) => return Ok(SegmentEnd::Bad { offset, reason }),
        }
    }
}

enum ScanResult {
    Entry(EntryHeader),
    /// A filler, or the end of the segment.
    End,
    Bad(BadEntry),
}

/// Validates the data at `offset`. Each check relies on the earlier ones:
///
/// 1. It is not all zeros; see [`BadEntry::Blank`].
/// 2. A filler covers exactly the rest of the segment; see [`BadEntry::Filler`].
/// 3. The header's fields agree with each other and with `offset`. A torn write that lacks the header's
///    sector fails here.
/// 4. The entry follows its predecessor. A stale but intact entry fails here.
/// 5. The checksum matches. A torn write that lacks any other sector fails here. Below `trusted` no sector
///    can be missing, so the checksum is only verified if the entry's neighbors do not confirm its term: a
///    flipped bit there would affect elections.
fn entry_at(
    segment: &Arc<Segment>,
    offset: u64,
    predecessor: &Predecessor,
    trusted: u64,
) -> io::Result<ScanResult> {
    let remaining = segment.limit() - offset;
    if remaining == 0 {
        return Ok(ScanResult::End);
    }
    let mut prefix = [0; FILLER_HEADER_BYTES];
    segment.read(offset, &mut prefix)?;
    if prefix == [0; FILLER_HEADER_BYTES] {
        return Ok(ScanResult::Bad(BadEntry::Blank));
    }
    if u32_at(&prefix, 0) == FILLER_MAGIC {
        let found = u32_at(&prefix, 4);
        let is_valid = u64::from(found) == remaining;
        return Ok(if is_valid {
            ScanResult::End
        } else {
            ScanResult::Bad(BadEntry::Filler { found, expected: remaining })
        });
    }
    let header = match header_at(segment, offset)? {
        Ok(header) => header,
        Err(reason) => return Ok(ScanResult::Bad(reason)),
    };
    if let Err(reason) = predecessor.check(header.point()) {
        return Ok(ScanResult::Bad(reason));
    }
    let is_trusted = header.end().0 <= trusted && is_inside_term(segment, &header, predecessor)?;
    if !is_trusted && let Err(error) = verify_crc(&segment.slice(offset, header.entry_bytes as usize)?) {
        return Ok(ScanResult::Bad(error.into()));
    }
    Ok(ScanResult::Entry(header))
}

/// Whether the previous and the next entry both exist and have the same term as this one.
fn is_inside_term(segment: &Segment, header: &EntryHeader, predecessor: &Predecessor) -> io::Result<bool> {
    if predecessor.last.is_none_or(|last| last.term != header.term) {
        return Ok(false);
    }
    let next_header = header_at(segment, header.end().0)?;
    Ok(next_header.is_ok_and(|next| next.term == header.term && next.log_index == header.log_index + 1))
}

/// Reads the header at `offset`, and checks that it names that offset and that the entry fits in the segment.
pub(super) fn header_at(segment: &Segment, offset: u64) -> io::Result<Result<EntryHeader, BadEntry>> {
    let remaining = segment.limit() - offset;
    let too_short = |needed: u64| Ok(Err(BadEntry::Entry(EntryError::Bytes { found: remaining, needed })));
    if remaining < ENTRY_HEADER_BYTES as u64 {
        return too_short(ENTRY_HEADER_BYTES as u64);
    }
    let mut bytes = [0; ENTRY_HEADER_BYTES];
    segment.read(offset, &mut bytes)?;
    let header = match EntryHeader::parse(&bytes) {
        Ok(header) => header,
        Err(error) => return Ok(Err(error.into())),
    };
    if header.offset.0 != offset {
        return Ok(Err(BadEntry::Offset { found: header.offset }));
    }
    if u64::from(header.entry_bytes) > remaining {
        return too_short(u64::from(header.entry_bytes));
    }
    Ok(Ok(header))
}

/// The data found past the end of the log.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Leftover {
    /// The offset just past the last nonzero byte, or the scan's start if there is none.
    pub(super) end: u64,
    /// The first intact entry that could be a later part of the same log.
    pub(super) later: Option<LogPoint>,
    /// The highest such entry.
    pub(super) latest: Option<LogPoint>,
}

/// Scans up to `bytes_max` bytes starting at `from`.
pub(super) fn scan_past_end(
    segment: &Arc<Segment>,
    from: u64,
    bytes_max: u64,
    last: Option<LogPoint>,
) -> io::Result<Leftover> {
    let until = segment.limit().min(from.saturating_add(bytes_max));
    let mut leftover = Leftover { end: from, ..Leftover::default() };
    let mut window = from;
    let mut skip_to = from; // the end of the last entry found
    while window < until {
        let bytes = segment.slice(window, WINDOW_BYTES.min(until - window) as usize)?;
        for (offset, word) in nonzero_words(&bytes, window) {
            leftover.end = offset + word.len() as u64;
            if offset >= skip_to && word.starts_with(&ENTRY_MAGIC.to_be_bytes()) {
                let Some(header) = intact_entry(segment, offset)? else { continue };
                skip_to = header.end().0;
                if may_come_after(last, header.point()) {
                    leftover.later.get_or_insert(header.point());
                    leftover.latest = leftover.latest.max(Some(header.point()));
                }
            }
        }
        window += bytes.len() as u64;
    }
    leftover.end = leftover.end.max(skip_to);
    Ok(leftover)
}

/// The aligned words of `bytes` that are not all zeros, with their offsets if `bytes` begins at `start`.
///
/// Nearly everything past the end of the log is blank, so whole pages are compared first.
pub(super) fn nonzero_words(bytes: &[u8], start: u64) -> impl Iterator<Item = (u64, &[u8])> {
    nonzero_chunks(bytes, start, BLANK_PAGE.len())
        .flat_map(|(offset, page)| nonzero_chunks(page, offset, ALIGN_BYTES as usize))
}

fn nonzero_chunks(bytes: &[u8], start: u64, size: usize) -> impl Iterator<Item = (u64, &[u8])> {
    (start..).step_by(size).zip(bytes.chunks(size)).filter(|(_, chunk)| !BLANK_PAGE.starts_with(chunk))
}

/// Returns the segment's first entry if it is intact and could come after `last`.
pub(super) fn first_intact_entry(
    segment: &Arc<Segment>,
    last: Option<LogPoint>,
) -> io::Result<Option<LogPoint>> {
    let header = intact_entry(segment, segment.base())?;
    Ok(header.map(|header| header.point()).filter(|point| may_come_after(last, *point)))
}

pub(super) fn intact_entry(segment: &Arc<Segment>, offset: u64) -> io::Result<Option<EntryHeader>> {
    let Ok(header) = header_at(segment, offset)? else { return Ok(None) };
    let bytes = segment.slice(offset, header.entry_bytes as usize)?;
    Ok(verify_crc(&bytes).is_ok().then_some(header))
}

pub(super) fn may_come_after(last: Option<LogPoint>, found: LogPoint) -> bool {
    last.is_none_or(|last| found.log_index > last.log_index && found.term >= last.term)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_single_set_byte_is_found_anywhere_among_blank_pages() {
        let mut bytes = vec![0; 2 * BLANK_PAGE.len() + 11];
        assert_eq!(nonzero_words(&bytes, 80).count(), 0);
        for at in [0, 7, 8, 4095, 4096, 8191, 8192, 8202] {
            bytes[at] = 1;
            let from = at - at % ALIGN_BYTES as usize;
            let word = &bytes[from..bytes.len().min(from + ALIGN_BYTES as usize)];
            assert_eq!(nonzero_words(&bytes, 80).collect::<Vec<_>>(), [(80 + from as u64, word)]);
            bytes[at] = 0;
        }
    }
}
