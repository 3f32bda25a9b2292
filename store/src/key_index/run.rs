//! One run of the key index: a file of entries sorted by hash, with every 256th hash kept in memory.

use std::io::{self, IoSlice};
use std::ops::Range;
use std::path::{Path, PathBuf};

use platform::{Disk, OpenMode};
use serde::{Deserialize, Serialize};

use crate::CommitlogOffset;
use crate::codec::{self, Record};

const HASH_AT: usize = 0; // of topic and key, as RocketMQ computes it
const OFFSET_AT: usize = HASH_AT + size_of::<u32>(); // commitlog offset of the message unit
const TIME_AT: usize = OFFSET_AT + size_of::<u64>(); // its store timestamp, ms
pub(super) const ENTRY_BYTES: usize = TIME_AT + size_of::<u64>();
const _: () = assert!(ENTRY_BYTES == 20);

/// Space reserved for the header, before the entries.
const HEADER_BYTES: usize = 80;
/// File extension of a partial run.
pub(super) const PART: &str = "part";
/// Number of entries per in-memory hash sample.
const SAMPLE_STRIDE: usize = 256;

/// One key of one message. Ordered by hash, then by commitlog offset.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Entry {
    pub(super) hash: u32,
    pub(super) offset: CommitlogOffset,
    pub(super) store_timestamp_ms: u64,
}

impl Entry {
    fn to_bytes(self) -> [u8; ENTRY_BYTES] {
        let mut bytes = [0; ENTRY_BYTES];
        bytes[HASH_AT..OFFSET_AT].copy_from_slice(&self.hash.to_be_bytes());
        bytes[OFFSET_AT..TIME_AT].copy_from_slice(&self.offset.0.to_be_bytes());
        bytes[TIME_AT..].copy_from_slice(&self.store_timestamp_ms.to_be_bytes());
        bytes
    }

    fn from_bytes(bytes: &[u8; ENTRY_BYTES]) -> Self {
        let u64_at =
            |at: usize| u64::from_be_bytes(*bytes[at..].first_chunk().expect("the slice has 8 bytes"));
        Self {
            hash: u32::from_be_bytes(*bytes[HASH_AT..].first_chunk().expect("the slice has 4 bytes")),
            offset: CommitlogOffset(u64_at(OFFSET_AT)),
            store_timestamp_ms: u64_at(TIME_AT),
        }
    }
}

/// The header of a run file.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct RunHeader {
    pub(super) entries: u32,
    pub(super) first_offset: CommitlogOffset,
    pub(super) last_offset: CommitlogOffset,
    pub(super) first_ms: u64,
    pub(super) last_ms: u64,
    /// The last message of the previous run, or 0 for the first. It reveals a missing run.
    pub(super) after: CommitlogOffset,
    /// This run and the earlier ones hold the keys of all entries below this offset.
    pub(super) covered: CommitlogOffset,
    /// The checksum of all entries.
    crc32c: u32,
}

impl Record for RunHeader {
    const KIND: u16 = 0x0108;
    const NAME: &'static str = "key-index";
    const BYTES_MAX: usize = HEADER_BYTES;
}

/// An immutable run file. It is only ever replaced as a whole.
pub(super) struct Run {
    pub(super) header: RunHeader,
    path: PathBuf,
    /// The hash of every `SAMPLE_STRIDE`th entry.
    hashes: Vec<u32>,
}

impl Run {
    /// Sorts the entries and writes them to a file named after their first message. See [`RunHeader`] for
    /// `after` and `covered`.
    ///
    /// A full run is not synced here. A partial run has a separate name, so that it survives until the full
    /// run is durable.
    ///
    /// # Panics
    /// If `entries` is empty.
    pub(super) fn write(
        disk: &dyn Disk,
        dir: &Path,
        entries: &[Entry],
        after: CommitlogOffset,
        covered: CommitlogOffset,
        is_full: bool,
    ) -> io::Result<Self> {
        let mut entries = entries.to_vec();
        let by_offset = |entry: &&Entry| (entry.offset, entry.store_timestamp_ms);
        let first = *entries.iter().min_by_key(by_offset).expect("a run is never empty");
        let last = *entries.iter().max_by_key(by_offset).expect("a run is never empty");
        entries.sort_unstable();
        let body: Vec<u8> = entries.iter().flat_map(|entry| entry.to_bytes()).collect();
        let header = RunHeader {
            entries: entries.len() as u32,
            first_offset: first.offset,
            last_offset: last.offset,
            first_ms: first.store_timestamp_ms,
            last_ms: last.store_timestamp_ms,
            after,
            covered,
            crc32c: crc32c::crc32c(&body),
        };
        let mut bytes = codec::encode(&header)?;
        bytes.resize(HEADER_BYTES, 0);
        let name = format!("{:020}", first.offset.0);
        let path = dir.join(if is_full { name } else { format!("{name}.{PART}") });
        let temporary = path.with_extension("writing");
        let file = disk.open(&temporary, OpenMode::Create)?;
        file.set_len((HEADER_BYTES + body.len()) as u64)?;
        file.write_all_at(&[IoSlice::new(&bytes), IoSlice::new(&body)], 0)?;
        if !is_full {
            file.sync_data()?; // it may replace a durable file
        }
        disk.rename(&temporary, &path)?;
        Ok(Self {
            header,
            path,
            hashes: entries.iter().step_by(SAMPLE_STRIDE).map(|entry| entry.hash).collect(),
        })
    }

    /// Opens and verifies a run file. Returns `None` if it is corrupt.
    pub(super) fn open(disk: &dyn Disk, path: &Path) -> io::Result<Option<Self>> {
        let file = disk.open(path, OpenMode::Read)?;
        let file_bytes = file.len()?;
        let mut bytes = vec![0; file_bytes as usize];
        file.read_exact_at(&mut bytes, 0)?;
        let Some((mut header, body)) = bytes.split_at_checked(HEADER_BYTES) else { return Ok(None) };
        // The header is shorter than its reserved space.
        let Ok(header) = codec::decode_prefix::<RunHeader>(&mut header) else { return Ok(None) };
        if body.len() != header.entries as usize * ENTRY_BYTES || crc32c::crc32c(body) != header.crc32c {
            return Ok(None);
        }
        let hashes = body
            .as_chunks()
            .0
            .iter()
            .step_by(SAMPLE_STRIDE)
            .map(|entry| Entry::from_bytes(entry).hash)
            .collect();
        Ok(Some(Self { header, path: path.to_path_buf(), hashes }))
    }

    pub(super) fn path(&self) -> &Path {
        &self.path
    }

    /// Syncs the file. Its name is durable only after a directory sync.
    pub(super) fn sync(&self, disk: &dyn Disk) -> io::Result<()> {
        disk.open(&self.path, OpenMode::ReadWrite)?.sync_data()
    }

    /// All entries, sorted.
    pub(super) fn entries(&self, disk: &dyn Disk) -> io::Result<Vec<Entry>> {
        self.read(disk, 0, self.header.entries as usize)
    }

    /// The entries with this hash, oldest first.
    pub(super) fn find(&self, disk: &dyn Disk, hash: u32) -> io::Result<Vec<Entry>> {
        let Range { start: from, end: up_to } = self.span_of(hash);
        if from >= up_to {
            return Ok(Vec::new());
        }
        let mut entries = self.read(disk, from, up_to)?;
        entries.retain(|entry| entry.hash == hash);
        Ok(entries)
    }

    /// The messages with any of the sorted `hashes`. Adjacent blocks are read together, into `buffer`.
    pub(super) fn find_any(
        &self,
        disk: &dyn Disk,
        hashes: &[u32],
        buffer: &mut Vec<u8>,
    ) -> io::Result<Vec<CommitlogOffset>> {
        let spans: Vec<_> = hashes.iter().map(|hash| (*hash, self.span_of(*hash))).collect();
        let file = disk.open(&self.path, OpenMode::Read)?;
        let mut offsets = Vec::new();
        for adjacent in spans.chunk_by(|(_, one), (_, next)| next.start <= one.end) {
            let (from, up_to) = (adjacent[0].1.start, adjacent[adjacent.len() - 1].1.end);
            let len = (up_to - from) * ENTRY_BYTES;
            buffer.resize(buffer.len().max(len), 0);
            file.read_exact_at(&mut buffer[..len], (HEADER_BYTES + from * ENTRY_BYTES) as u64)?;
            for (hash, span) in adjacent {
                let entries = &buffer.as_chunks().0[span.start - from..span.end - from];
                let first = entries.partition_point(|entry| Entry::from_bytes(entry).hash < *hash);
                let rest = entries[first..].iter().map(Entry::from_bytes);
                offsets.extend(rest.take_while(|entry| entry.hash == *hash).map(|entry| entry.offset));
            }
        }
        Ok(offsets)
    }

    /// The positions of the entries that may have this hash.
    fn span_of(&self, hash: u32) -> Range<usize> {
        // The first match may precede the first equal sample.
        let from = self.hashes.partition_point(|sparse| *sparse < hash).saturating_sub(1) * SAMPLE_STRIDE;
        let up_to = self.hashes.partition_point(|sparse| *sparse <= hash) * SAMPLE_STRIDE;
        from..up_to.min(self.header.entries as usize)
    }

    fn read(&self, disk: &dyn Disk, from: usize, up_to: usize) -> io::Result<Vec<Entry>> {
        let mut bytes = vec![0; (up_to - from) * ENTRY_BYTES];
        let file = disk.open(&self.path, OpenMode::Read)?;
        file.read_exact_at(&mut bytes, (HEADER_BYTES + from * ENTRY_BYTES) as u64)?;
        Ok(bytes.as_chunks().0.iter().map(Entry::from_bytes).collect())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::golden;

    #[test]
    fn header_encoding_is_stable() {
        let header = RunHeader {
            entries: 65_536,
            first_offset: CommitlogOffset(1),
            last_offset: CommitlogOffset(2),
            first_ms: 3,
            last_ms: 4,
            after: CommitlogOffset(5),
            covered: CommitlogOffset(6),
            crc32c: 7,
        };
        golden(&[header], &[]);
    }
}
