//! Pages: a part's contents, cut into pieces that each end with a checksum.
//!
//! Any range can thus be verified by itself, and a part can be pieced together from several damaged copies.

use std::io;
use std::ops::Range;

use platform::DiskFile;

use super::id::PartId;

/// The size of every page but the last.
pub(super) const PAGE_BYTES: u64 = 4_096;
const CRC_BYTES: u64 = size_of::<u32>() as u64;
const PAYLOAD_BYTES: u64 = PAGE_BYTES - CRC_BYTES;

pub(super) fn damaged(reason: impl Into<String>) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, reason.into())
}

/// Turns damage into `None`, and keeps the disk's errors.
pub(super) fn unless_damaged<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    match result {
        Err(error) if matches!(error.kind(), io::ErrorKind::InvalidData | io::ErrorKind::UnexpectedEof) => {
            Ok(None)
        }
        result => result.map(Some),
    }
}

pub(super) fn file_bytes(content_bytes: u64) -> u64 {
    content_bytes + content_bytes.div_ceil(PAYLOAD_BYTES) * CRC_BYTES
}

pub(super) fn content_bytes(id: &PartId) -> u64 {
    id.bytes.saturating_sub(id.bytes.div_ceil(PAGE_BYTES) * CRC_BYTES)
}

/// A page of another part, or from another place, does not match.
fn checksum(id: &PartId, page: u64, payload: &[u8]) -> [u8; 4] {
    crc32c::crc32c_append(id.crc32c ^ page as u32, payload).to_be_bytes()
}

/// Returns up to `bytes` of the file that holds `contents`, from the page boundary `at`.
pub(super) fn encode(id: &PartId, contents: &[u8], at: u64, bytes: u64) -> Vec<u8> {
    let (first, mut chunk) = (at / PAGE_BYTES, Vec::new());
    let payloads = contents.chunks(PAYLOAD_BYTES as usize).skip(first as usize);
    for (payload, page) in payloads.zip(first..first + bytes / PAGE_BYTES) {
        chunk.extend_from_slice(payload);
        chunk.extend_from_slice(&checksum(id, page, payload));
    }
    chunk
}

/// Turns `contents` into the whole file, without a second copy in memory.
pub(super) fn encode_in_place(id: &PartId, mut contents: Vec<u8>) -> Vec<u8> {
    let mut end = contents.len();
    contents.reserve_exact(id.bytes as usize - end);
    contents.resize(id.bytes as usize, 0);
    for page in (0..id.bytes.div_ceil(PAGE_BYTES)).rev() {
        let (from, to) = ((page * PAYLOAD_BYTES) as usize, (page * PAGE_BYTES) as usize);
        let crc = checksum(id, page, &contents[from..end]);
        contents.copy_within(from..end, to);
        contents[to + end - from..][..crc.len()].copy_from_slice(&crc);
        end = from;
    }
    contents
}

/// The length of the intact pages at the start of `chunk`, which was read at the file position `at`.
pub(super) fn intact_bytes(id: &PartId, chunk: &[u8], at: u64) -> usize {
    let pages = chunk.chunks(PAGE_BYTES as usize).zip(at / PAGE_BYTES..).take_while(|(bytes, page)| {
        bytes.len() as u64 == id.bytes.saturating_sub(page * PAGE_BYTES).min(PAGE_BYTES)
            && bytes.split_last_chunk().is_some_and(|(payload, crc)| *crc == checksum(id, *page, payload))
    });
    pages.map(|(bytes, _)| bytes.len()).sum()
}

pub(super) fn damaged_page(at: u64) -> io::Error {
    damaged(format!("the page at byte {at} is damaged"))
}

/// Reads a range of a part's file or object.
pub(super) type ReadPages<'a> = &'a dyn Fn(Range<u64>) -> io::Result<Vec<u8>>;

pub(super) fn read_file(file: &dyn DiskFile, range: Range<u64>) -> io::Result<Vec<u8>> {
    let mut bytes = vec![0; (range.end - range.start) as usize];
    file.read_exact_at(&mut bytes, range.start)?;
    Ok(bytes)
}

/// The file positions of the pages that hold a range of the contents.
pub(super) fn covering(id: &PartId, range: &Range<u64>) -> io::Result<Range<u64>> {
    if range.is_empty() || range.end > content_bytes(id) {
        return Err(damaged(format!("the range {range:?} is outside the part")));
    }
    Ok(range.start / PAYLOAD_BYTES * PAGE_BYTES..id.bytes.min(range.end.div_ceil(PAYLOAD_BYTES) * PAGE_BYTES))
}

/// The file positions of up to `bytes` from `at`, which must be the start of a page.
pub(super) fn starting_at(id: &PartId, at: u64, bytes: u64) -> io::Result<Range<u64>> {
    if at >= id.bytes || !at.is_multiple_of(PAGE_BYTES) {
        return Err(io::Error::new(io::ErrorKind::InvalidInput, format!("no page starts at byte {at}")));
    }
    Ok(at..id.bytes.min(at + bytes))
}

pub(super) fn verified(id: &PartId, chunk: Vec<u8>, at: u64) -> io::Result<Vec<u8>> {
    let intact = intact_bytes(id, &chunk, at);
    if intact < chunk.len() { Err(damaged_page(at + intact as u64)) } else { Ok(chunk) }
}

/// Reads and verifies a range of the contents.
pub(super) fn read(id: &PartId, source: ReadPages<'_>, range: Range<u64>) -> io::Result<Vec<u8>> {
    let pages = covering(id, &range)?;
    let chunk = verified(id, source(pages.clone())?, pages.start)?;
    let payloads = chunk.chunks(PAGE_BYTES as usize).map(|page| &page[..page.len() - CRC_BYTES as usize]);
    let mut contents = payloads.collect::<Vec<_>>().concat();
    contents.drain(..(range.start % PAYLOAD_BYTES) as usize);
    contents.truncate((range.end - range.start) as usize);
    Ok(contents)
}
