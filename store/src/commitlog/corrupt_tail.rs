//! Tells a corrupt entry from a torn one where no durable mark does, in the last batch of the log.
//!
//! Everything past the end of the log is zeros, so a sector that an interrupted write did not reach is still blank.
//! If no sector of a bad entry is blank, the write was complete, and may have been synced and acknowledged. Builds
//! before 0.3.0 left the payloads of truncated entries in place. Taking one for corruption loses nothing, but fences
//! the node.
//!
//! An entry that fills a sector with zeros of its own would look torn, so the flusher does not report it durable
//! until a mark covers it.

use std::io;
use std::sync::Arc;

use super::entry::verify_crc;
use super::layout::{
    ENTRY_BYTES_AT, ENTRY_HEADER_BYTES, ENTRY_MAGIC, FILLER_HEADER_BYTES, FILLER_MAGIC, MAGIC_AT,
    SECTOR_BYTES, u32_at,
};
use super::scan::header_at;
use crate::segment::Segment;

/// Whether `offset` has a bad entry or filler that may have been written completely.
pub(super) fn is_corrupt(segment: &Arc<Segment>, offset: u64) -> io::Result<bool> {
    let is_torn = |bytes: &[u8]| has_blank_sector([bytes], offset);
    if let Ok(header) = header_at(segment, offset)? {
        let entry = segment.slice(offset, header.entry_bytes as usize)?;
        return Ok(verify_crc(&entry).is_err() && !is_torn(&entry));
    }
    let remaining = segment.limit() - offset;
    if remaining < FILLER_HEADER_BYTES as u64 {
        return Ok(false);
    }
    let header = segment.slice(offset, remaining.min(ENTRY_HEADER_BYTES as u64) as usize)?;
    // The magic and the length share a sector, so no tear garbles them.
    Ok(match u32_at(&header, MAGIC_AT) {
        ENTRY_MAGIC => !is_torn(&header),
        FILLER_MAGIC => u64::from(u32_at(&header, ENTRY_BYTES_AT)) != remaining,
        _ => header.iter().take((SECTOR_BYTES - offset % SECTOR_BYTES) as usize).any(|byte| *byte != 0),
    })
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
