//! Durable marks, which record how far the log was durable so that recovery can tell corruption from a torn
//! write.
//!
//! Each segment file ends in a trailer with two sectors that are written alternately. The flusher writes the
//! durable end there after each sync, before it acknowledges the batch. That mark survives a crash of the process,
//! and the next batch's sync makes it durable. If no further batch arrives, the flusher syncs once more for the mark
//! alone. A bad entry below the mark cannot be a torn write, so recovery treats it as a hole. Only a power loss can
//! leave an acknowledged batch above the mark, where a bad entry is judged by its bytes ([`super::corrupt_tail`]).
//!
//! Marks are local to a node, so they cannot be stored among the entries, which are identical on every node.
//! The mark with the highest sequence number wins, in whichever segment it is, because a truncation moves the
//! mark back.

use std::io;
use std::sync::Arc;

use parking_lot::Mutex;

use super::layout::SECTOR_BYTES;
use crate::segment::Segment;

const MAGIC_AT: usize = 0;
const CRC_AT: usize = MAGIC_AT + size_of::<u32>(); // crc32c of the remaining fields
const SEQUENCE_AT: usize = CRC_AT + size_of::<u32>();
const FLUSHED_AT: usize = SEQUENCE_AT + size_of::<u64>();
const MARK_BYTES: usize = FLUSHED_AT + size_of::<u64>();
const _: () = assert!(MARK_BYTES == 24);

/// `TRIv`.
const MAGIC: u32 = 0x5452_4976;

/// One mark in a segment trailer.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct DurableMark {
    pub(super) sequence: u64,
    /// Everything below this offset was durable before the mark was written.
    pub(super) flushed: u64,
}

/// Assigns sequence numbers to marks. The lock is held during the write, so a newer mark never carries a
/// stale value.
#[derive(Debug, Default)]
pub(super) struct DurableMarkWriter(Mutex<u64>);

impl DurableMarkWriter {
    /// Continues the sequence after the newest mark found during recovery.
    pub(super) fn resume_after(newest: Option<DurableMark>) -> Self {
        Self(Mutex::new(newest.map_or(0, |newest| newest.sequence)))
    }

    /// Writes a mark, which becomes durable with the segment's next sync. Does nothing for a segment from an
    /// older build, which has no trailer.
    ///
    /// `flushed` is called after the sequence number is assigned. A truncation lowers the value first and
    /// then writes its own mark, so the newest mark is always right.
    pub(super) fn write(&self, segment: &Segment, flushed: impl FnOnce() -> u64) -> io::Result<()> {
        let mut newest = self.0.lock();
        *newest += 1;
        let (sequence, flushed) = (*newest, flushed());
        segment.write_trailer(sequence % 2 * SECTOR_BYTES, &DurableMark { sequence, flushed }.to_bytes())
    }
}

impl DurableMark {
    fn to_bytes(self) -> [u8; MARK_BYTES] {
        let mut bytes = [0; MARK_BYTES];
        bytes[MAGIC_AT..CRC_AT].copy_from_slice(&MAGIC.to_be_bytes());
        bytes[SEQUENCE_AT..FLUSHED_AT].copy_from_slice(&self.sequence.to_be_bytes());
        bytes[FLUSHED_AT..].copy_from_slice(&self.flushed.to_be_bytes());
        let crc = crc32c::crc32c(&bytes[SEQUENCE_AT..]);
        bytes[CRC_AT..SEQUENCE_AT].copy_from_slice(&crc.to_be_bytes());
        bytes
    }

    fn parse(bytes: &[u8; MARK_BYTES]) -> Option<Self> {
        let u32_at = |at: usize| bytes[at..].first_chunk().map(|bytes| u32::from_be_bytes(*bytes));
        let u64_at = |at: usize| bytes[at..].first_chunk().map(|bytes| u64::from_be_bytes(*bytes));
        let is_intact =
            u32_at(MAGIC_AT)? == MAGIC && u32_at(CRC_AT)? == crc32c::crc32c(&bytes[SEQUENCE_AT..]);
        is_intact.then_some(Self { sequence: u64_at(SEQUENCE_AT)?, flushed: u64_at(FLUSHED_AT)? })
    }

    /// Reads the newer of a segment's two marks. Returns `None` if neither is intact.
    pub(super) fn read(segment: &Arc<Segment>) -> io::Result<Option<Self>> {
        let mut newest = None;
        for sector in 0..2 {
            let mut bytes = [0; MARK_BYTES];
            if segment.read_trailer(sector * SECTOR_BYTES, &mut bytes)? {
                newest = newest.max(Self::parse(&bytes));
            }
        }
        Ok(newest)
    }
}
