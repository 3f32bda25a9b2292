//! Tells a corrupt entry from a torn one where no durable mark does, in the last batch of the log.
//!
//! A sector that an interrupted write did not reach is still blank. If no sector of a bad entry is blank, the
//! write was complete, and may have been synced and acknowledged. The exception is a write over truncated
//! entries, whose payloads can show through. Taking that for corruption loses nothing, but fences the node.
//!
//! An entry can also contain zeros of its own that fill a sector. The durable mark records whether the last
//! batch has such an entry, and a blank sector is then no evidence of a tear.

use std::io;
use std::sync::Arc;

use super::durable_mark::DurableMark;
use super::entry::verify_crc;
use super::layout::{
    ENTRY_BYTES_AT, ENTRY_HEADER_BYTES, ENTRY_MAGIC, FILLER_HEADER_BYTES, FILLER_MAGIC, INDEX_AT, MAGIC_AT,
    OFFSET_AT, SECTOR_BYTES, u32_at, u64_at,
};
use super::scan::header_at;
use crate::LogPoint;
use crate::segment::Segment;

/// Whether the bad entry or filler at `offset`, which should follow `last`, may have been written completely.
pub(super) fn is_corrupt(
    segment: &Arc<Segment>,
    offset: u64,
    last: Option<LogPoint>,
    mark: Option<DurableMark>,
) -> io::Result<bool> {
    let has_own_zeros = mark.is_some_and(|mark| mark.has_blank_sector);
    let is_torn = |bytes: &[u8]| !has_own_zeros && has_blank_sector([bytes], offset);
    if let Ok(header) = header_at(segment, offset)? {
        let entry = segment.slice(offset, header.entry_bytes as usize)?;
        return Ok(verify_crc(&entry).is_err() && !is_torn(&entry));
    }
    let remaining = segment.limit() - offset;
    if remaining < FILLER_HEADER_BYTES as u64 {
        return Ok(false);
    }
    let bytes = segment.slice(offset, remaining.min(ENTRY_HEADER_BYTES as u64) as usize)?;
    Ok(resembles_filler(&bytes, remaining) || (resembles_header(&bytes, offset, last) && !is_torn(&bytes)))
}

/// Whether exactly one of a filler's two fields is right. They share a sector, so no tear separates them.
fn resembles_filler(bytes: &[u8], remaining: u64) -> bool {
    let magic = u32_at(bytes, MAGIC_AT);
    let is_length_right = u64::from(u32_at(bytes, ENTRY_BYTES_AT)) == remaining;
    magic != ENTRY_MAGIC && (magic == FILLER_MAGIC) != is_length_right
}

/// Whether most of the predictable fields are right, which rules out the payload of a truncated entry.
fn resembles_header(bytes: &[u8], offset: u64, last: Option<LogPoint>) -> bool {
    if bytes.len() < ENTRY_HEADER_BYTES {
        return false;
    }
    let fields = [
        u32_at(bytes, MAGIC_AT) == ENTRY_MAGIC,
        last.is_some_and(|last| u64_at(bytes, INDEX_AT) == last.log_index + 1),
        u64_at(bytes, OFFSET_AT) == offset,
    ];
    fields.iter().filter(|is_right| **is_right).count() * 2 > fields.len()
}

/// Whether the bytes of `parts`, which begin at `offset`, are all zeros within one of the sectors that they span.
pub(super) fn has_blank_sector<'a>(parts: impl IntoIterator<Item = &'a [u8]>, mut offset: u64) -> bool {
    let mut is_blank = true; // the current sector, up to `offset`
    for mut part in parts {
        while !part.is_empty() {
            let (piece, rest) =
                part.split_at(part.len().min((SECTOR_BYTES - offset % SECTOR_BYTES) as usize));
            is_blank = is_blank && piece.iter().all(|byte| *byte == 0);
            (part, offset) = (rest, offset + piece.len() as u64);
            if offset.is_multiple_of(SECTOR_BYTES) {
                if is_blank {
                    return true;
                }
                is_blank = true;
            }
        }
    }
    is_blank && !offset.is_multiple_of(SECTOR_BYTES)
}
