//! The checkpoint file format: one section per table. Sections are streamed in chunks, so no encoded table
//! has to fit in memory.
//!
//! ```text
//! record `checkpoint` | per section: record `section`, chunks, an empty chunk | record `checkpoint-end`
//! chunk: length: u32 | crc32c of the length and the data: u32 | up to 1 MiB of data
//! ```

use std::io::{self, IoSlice, Read, Write};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use platform::DiskFile;
use serde::{Deserialize, Serialize};

use crate::codec::{self, CodecError, RECORD_HEADER_BYTES, Record};
use crate::{CommitlogOffset, LogPoint};

/// Maximum data bytes per chunk.
const CHUNK_BYTES: usize = 1 << 20;
const CHUNK_HEADER_BYTES: usize = size_of::<u32>() + size_of::<u32>();

/// The first record of the file.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct FileHeader {
    /// The last entry that the checkpoint covers.
    pub(super) last: LogPoint,
    /// The offset at which the log continues after that entry.
    pub(super) next_offset: CommitlogOffset,
}

impl Record for FileHeader {
    const KIND: u16 = 0x0105;
    const NAME: &'static str = "checkpoint";
    const BYTES_MAX: usize = 512;
}

/// The record that starts a section.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct SectionHeader {
    kind: u16,
    version: u16,
    /// The name of the kind, so that a build that does not know it can report it.
    name: String,
}

impl Record for SectionHeader {
    const KIND: u16 = 0x0109;
    const NAME: &'static str = "section";
    const BYTES_MAX: usize = 512;
}

/// The last record of the file. A file without it is incomplete.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct FileFooter {
    sections: u32,
    /// File length, excluding this record.
    bytes: u64,
}

impl Record for FileFooter {
    const KIND: u16 = 0x010a;
    const NAME: &'static str = "checkpoint-end";
    const BYTES_MAX: usize = 512;
}

/// The location of a section in its file.
#[derive(Debug)]
struct Section {
    header: SectionHeader,
    /// File position of the first chunk.
    position: u64,
    /// Data length, excluding chunk headers.
    bytes: u64,
    /// Set once a caller has read the section, which shows that this build knows its kind.
    is_read: AtomicBool,
}

/// Writes a checkpoint file section by section.
pub struct SectionWriter {
    file: Arc<dyn DiskFile>,
    position: u64,
    sections: u32,
}

impl SectionWriter {
    pub(super) fn new(file: Arc<dyn DiskFile>, file_header: &FileHeader) -> io::Result<Self> {
        let mut writer = Self { file, position: 0, sections: 0 };
        writer.write_record(file_header)?;
        Ok(writer)
    }

    /// Writes one table as a section.
    ///
    /// # Errors
    /// If the disk fails, or the table cannot be encoded.
    pub fn put<R: Record>(&mut self, table: &R) -> io::Result<()> {
        self.write_record(&SectionHeader { kind: R::KIND, version: R::VERSION, name: R::NAME.to_owned() })?;
        let mut chunks = ChunkWriter { writer: self, chunk: Vec::with_capacity(CHUNK_BYTES) };
        codec::write_body(table, &mut chunks)?;
        chunks.flush()?;
        let end = chunk_header(&[]);
        self.append(&[IoSlice::new(&end)])?;
        self.sections += 1;
        Ok(())
    }

    pub(super) fn finish(mut self) -> io::Result<()> {
        self.write_record(&FileFooter { sections: self.sections, bytes: self.position })?;
        self.file.set_len(self.position)?;
        self.file.sync_data()
    }

    fn write_record<R: Record>(&mut self, write_record: &R) -> io::Result<()> {
        let bytes = codec::encode(write_record)?;
        self.append(&[IoSlice::new(&bytes)])
    }

    fn append(&mut self, bytes: &[IoSlice<'_>]) -> io::Result<()> {
        self.file.write_all_at(bytes, self.position)?;
        self.position += bytes.iter().map(|part| part.len() as u64).sum::<u64>();
        Ok(())
    }
}

/// Splits a section into chunks.
struct ChunkWriter<'w> {
    writer: &'w mut SectionWriter,
    chunk: Vec<u8>,
}

impl Write for ChunkWriter<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let consumed = bytes.len().min(CHUNK_BYTES - self.chunk.len());
        self.chunk.extend_from_slice(&bytes[..consumed]);
        if self.chunk.len() == CHUNK_BYTES {
            self.flush()?;
        }
        Ok(consumed)
    }

    fn flush(&mut self) -> io::Result<()> {
        if !self.chunk.is_empty() {
            let header = chunk_header(&self.chunk);
            self.writer.append(&[IoSlice::new(&header), IoSlice::new(&self.chunk)])?;
            self.chunk.clear();
        }
        Ok(())
    }
}

fn chunk_header(chunk: &[u8]) -> [u8; CHUNK_HEADER_BYTES] {
    let bytes = (chunk.len() as u32).to_be_bytes();
    let crc = crc32c::crc32c_append(crc32c::crc32c(&bytes), chunk).to_be_bytes();
    let mut header = [0; CHUNK_HEADER_BYTES];
    header[..bytes.len()].copy_from_slice(&bytes);
    header[bytes.len()..].copy_from_slice(&crc);
    header
}

/// Reads and verifies the chunk at `position`. Returns the position of the next one.
fn read_chunk(file: &dyn DiskFile, position: u64, end: u64, chunk: &mut Vec<u8>) -> io::Result<u64> {
    let damaged =
        |reason: &str| io::Error::new(io::ErrorKind::InvalidData, format!("{reason} at byte {position}"));
    let body_position = position + CHUNK_HEADER_BYTES as u64;
    if body_position > end {
        return Err(damaged("truncated chunk"));
    }
    let mut header = [0; CHUNK_HEADER_BYTES];
    file.read_exact_at(&mut header, position)?;
    let [n0, n1, n2, n3, ..] = header;
    let bytes = u32::from_be_bytes([n0, n1, n2, n3]) as usize;
    if bytes > CHUNK_BYTES || body_position + bytes as u64 > end {
        return Err(damaged("oversized chunk"));
    }
    chunk.resize(bytes, 0);
    file.read_exact_at(chunk, body_position)?;
    if chunk_header(chunk) != header {
        return Err(damaged("corrupt chunk"));
    }
    Ok(body_position + bytes as u64)
}

/// The sections of a verified checkpoint file. They stay readable after the file is renamed or deleted.
#[derive(Clone, Default)]
pub struct Sections(Option<Arc<Inner>>);

struct Inner {
    file: Arc<dyn DiskFile>,
    bytes: u64,
    sections: Vec<Section>,
}

impl std::fmt::Debug for Sections {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_list().entries(self.sections()).finish()
    }
}

impl PartialEq for Sections {
    /// Compares kinds, versions and lengths, but not contents.
    fn eq(&self, other: &Self) -> bool {
        let shape = |of: &Self| -> Vec<_> {
            of.sections().iter().map(|section| (section.header.clone(), section.bytes)).collect()
        };
        shape(self) == shape(other)
    }
}

impl Sections {
    /// Verifies the whole file, holding one chunk in memory at a time.
    pub(super) fn open(file: Arc<dyn DiskFile>) -> io::Result<(FileHeader, Self)> {
        let bytes = file.len()?;
        let mut position = 0;
        let file_header = read_record::<FileHeader>(&*file, &mut position, bytes)?;
        let mut sections = Vec::new();
        let mut chunk = Vec::new();
        loop {
            let record_start = position;
            if is_kind::<FileFooter>(&*file, position, bytes)? {
                let end = read_record::<FileFooter>(&*file, &mut position, bytes)?;
                if end.bytes != record_start || end.sections as usize != sections.len() || position != bytes {
                    return Err(io::Error::new(
                        io::ErrorKind::InvalidData,
                        "the footer does not match the file",
                    ));
                }
                return Ok((file_header, Self(Some(Arc::new(Inner { file, bytes, sections })))));
            }
            let header = read_record::<SectionHeader>(&*file, &mut position, bytes)?;
            let mut section = Section { header, position, bytes: 0, is_read: AtomicBool::new(false) };
            loop {
                position = read_chunk(&*file, position, bytes, &mut chunk)?;
                if chunk.is_empty() {
                    break;
                }
                section.bytes += chunk.len() as u64;
            }
            sections.push(section);
        }
    }

    fn sections(&self) -> &[Section] {
        self.0.as_ref().map_or(&[], |inner| &inner.sections)
    }

    /// Reads one table. Returns `None` if the checkpoint has no section of its kind.
    ///
    /// # Errors
    /// If the disk fails, or this build does not support the section's version.
    pub fn read<R: Record>(&self) -> io::Result<Option<R>> {
        let Some(inner) = &self.0 else { return Ok(None) };
        let Some(section) = inner.sections.iter().find(|section| section.header.kind == R::KIND) else {
            return Ok(None);
        };
        section.is_read.store(true, Ordering::Relaxed);
        let (found, name) = (section.header.version, R::NAME);
        let mut reader = ChunkReader {
            file: &*inner.file,
            position: section.position,
            end: inner.bytes,
            chunk: Vec::new(),
            consumed: 0,
            is_finished: false,
        };
        if found == R::VERSION {
            let table = codec::read_body(&mut reader, section.bytes)?;
            let mut rest = [0];
            return match reader.read(&mut rest)? {
                0 => Ok(Some(table)),
                _ => Err(CodecError::content::<R>(&"trailing bytes in the section").into()),
            };
        }
        if (R::OLDEST..R::VERSION).contains(&found) {
            let mut body = Vec::new();
            reader.read_to_end(&mut body)?;
            return Ok(Some(R::decode_old(found, &body)?));
        }
        let (oldest, newest) = (R::OLDEST, R::VERSION);
        Err(CodecError::Version { name, kind: R::KIND, found, oldest, newest }.into())
    }

    /// Returns the name and kind of each section that has not been read, and is thus unknown to this build.
    pub fn unread(&self) -> Vec<(String, u16)> {
        let unread = self.sections().iter().filter(|section| !section.is_read.load(Ordering::Relaxed));
        unread.map(|section| (section.header.name.clone(), section.header.kind)).collect()
    }

    /// The file size in bytes.
    pub fn file_bytes(&self) -> u64 {
        self.0.as_ref().map_or(0, |inner| inner.bytes)
    }

    /// Reads raw bytes of the file, for transfer to another node.
    ///
    /// # Errors
    /// If the disk fails.
    pub fn read_file(&self, position: u64, bytes_max: usize) -> io::Result<Vec<u8>> {
        let Some(inner) = &self.0 else { return Ok(Vec::new()) };
        let bytes = inner.bytes.saturating_sub(position).min(bytes_max as u64);
        let mut part = vec![0; bytes as usize];
        inner.file.read_exact_at(&mut part, position)?;
        Ok(part)
    }
}

/// Streams the data of a section.
struct ChunkReader<'f> {
    file: &'f dyn DiskFile,
    position: u64,
    end: u64,
    chunk: Vec<u8>,
    consumed: usize,
    is_finished: bool,
}

impl Read for ChunkReader<'_> {
    fn read(&mut self, buf: &mut [u8]) -> io::Result<usize> {
        if self.consumed == self.chunk.len() && !self.is_finished {
            self.position = read_chunk(self.file, self.position, self.end, &mut self.chunk)?;
            self.consumed = 0;
            self.is_finished = self.chunk.is_empty();
        }
        let bytes = buf.len().min(self.chunk.len() - self.consumed);
        buf[..bytes].copy_from_slice(&self.chunk[self.consumed..self.consumed + bytes]);
        self.consumed += bytes;
        Ok(bytes)
    }
}

fn is_kind<R: Record>(file: &dyn DiskFile, position: u64, end: u64) -> io::Result<bool> {
    let mut kind = [0; size_of::<u16>()];
    if position + kind.len() as u64 > end {
        return Ok(false);
    }
    file.read_exact_at(&mut kind, position)?;
    Ok(u16::from_be_bytes(kind) == R::KIND)
}

/// Reads the small record at `position` and advances past it.
fn read_record<R: Record>(file: &dyn DiskFile, position: &mut u64, end: u64) -> io::Result<R> {
    let bytes = end.saturating_sub(*position).min(R::BYTES_MAX.max(RECORD_HEADER_BYTES) as u64) as usize;
    let mut buf = vec![0; bytes];
    file.read_exact_at(&mut buf, *position)?;
    let mut rest = buf.as_slice();
    let record = codec::decode_prefix(&mut rest)?;
    *position += (bytes - rest.len()) as u64;
    Ok(record)
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use platform::Disk;

    use super::*;
    use crate::sim::SimDisk;
    use crate::testing::{Blob, golden};
    use crate::{Checkpoints, SealState};

    #[test]
    fn framing_records_encoding_is_stable() {
        let last = LogPoint { term: 3, log_index: 700 };
        golden(&[FileHeader { last, next_offset: CommitlogOffset(4096) }], &[]);
        golden(&[SectionHeader { kind: 0x0301, version: 2, name: "topics".into() }], &[]);
        golden(&[FileFooter { sections: 3, bytes: 4096 }], &[]);
    }

    #[test]
    fn large_table_round_trips_and_corruption_is_detected() {
        let disk: Arc<dyn Disk> = Arc::new(SimDisk::new());
        let checkpoints = Checkpoints::open(Arc::clone(&disk), "/c").unwrap();
        let (last, next_offset) = (LogPoint { term: 1, log_index: 5 }, CommitlogOffset(4096));
        let table: Vec<u8> = (0..3 << 20).map(|position: u32| (position % 251) as u8).collect();
        let written = checkpoints.dir().write(last, next_offset, &SealState::default(), |sections| {
            sections.put(&Blob(table.clone()))?;
            sections.put(&SectionHeader { kind: 1, version: 1, name: "any".into() })
        });
        let sections = written.unwrap().checkpoint.sections;
        assert_eq!(sections.read::<Blob>().unwrap(), Some(Blob(table)));
        let unread = sections.unread();
        assert_eq!(
            unread,
            [("seal-state".into(), 0x010b), ("section".into(), 0x0109)],
            "these were never read"
        );
        let whole = sections.read_file(0, usize::MAX).unwrap();
        let receive = |bytes: &[u8]| {
            let mut incoming = checkpoints.dir().receive().unwrap();
            for chunk in bytes.chunks(1 << 20) {
                incoming.append(chunk).unwrap();
            }
            incoming.finish().map(|staged| staged.checkpoint.last)
        };
        assert_eq!(receive(&whole).unwrap(), last);
        for position in (0..whole.len()).step_by(100_003).chain([whole.len() - 1]) {
            let mut damaged = whole.clone();
            damaged[position] ^= 0x10;
            receive(&damaged).expect_err("corrupt byte");
            receive(&whole[..position]).expect_err("truncated file");
        }
        receive(&[&whole[..], b"x"].concat()).expect_err("trailing bytes");
        assert!(disk.list(Path::new("/c")).unwrap().is_empty(), "unpublished files are removed");
    }
}
