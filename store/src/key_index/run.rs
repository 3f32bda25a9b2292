//! One run of the key index: a file of entries sorted by hash, with every 256th hash kept in memory.

use std::io::{self, IoSlice};
use std::ops::Range;
use std::path::{Path, PathBuf};

use platform::{Disk, OpenMode};
use serde::{Deserialize, Serialize};

use crate::CommitlogOffset;
use crate::codec::{self, Record};
use crate::light::{MATCHES_MAX, Matches};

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
    /// The message's store time in ms or, for a light queue, its whole index key.
    pub(super) value: u64,
}

impl Entry {
    /// A message always has an entry for a key too, which holds its store time.
    pub(super) fn of_light_queue(index_key: u64, offset: CommitlogOffset) -> Self {
        Self { hash: (index_key >> 32) as u32, offset, value: index_key }
    }

    pub(super) fn is_key(&self) -> bool {
        self.hash <= 1 << 31
    }

    fn to_bytes(self) -> [u8; ENTRY_BYTES] {
        let mut bytes = [0; ENTRY_BYTES];
        bytes[HASH_AT..OFFSET_AT].copy_from_slice(&self.hash.to_be_bytes());
        bytes[OFFSET_AT..TIME_AT].copy_from_slice(&self.offset.0.to_be_bytes());
        bytes[TIME_AT..].copy_from_slice(&self.value.to_be_bytes());
        bytes
    }

    fn from_bytes(bytes: &[u8; ENTRY_BYTES]) -> Self {
        let u64_at =
            |at: usize| u64::from_be_bytes(*bytes[at..].first_chunk().expect("the slice has 8 bytes"));
        Self {
            hash: u32::from_be_bytes(*bytes[HASH_AT..].first_chunk().expect("the slice has 4 bytes")),
            offset: CommitlogOffset(u64_at(OFFSET_AT)),
            value: u64_at(TIME_AT),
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
    /// The last entry and the checksum of each final block that has light queues. Damage there would hide messages.
    light_blocks: Vec<(Entry, u32)>,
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
        let by_offset = |entry: &&Entry| (entry.offset, entry.value);
        let first = *entries
            .iter()
            .filter(|entry| entry.is_key())
            .min_by_key(by_offset)
            .expect("a run is never empty");
        let last = *entries
            .iter()
            .filter(|entry| entry.is_key())
            .max_by_key(by_offset)
            .expect("a run is never empty");
        entries.sort_unstable();
        let body: Vec<u8> = entries.iter().flat_map(|entry| entry.to_bytes()).collect();
        let header = RunHeader {
            entries: entries.len() as u32,
            first_offset: first.offset,
            last_offset: last.offset,
            first_ms: first.value,
            last_ms: last.value,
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
        Ok(Self::new(header, path, &body))
    }

    fn new(header: RunHeader, path: PathBuf, body: &[u8]) -> Self {
        let blocks = body.as_chunks().0.chunks(SAMPLE_STRIDE);
        let hashes = blocks.clone().map(|block| Entry::from_bytes(&block[0]).hash).collect();
        let light_blocks = blocks.filter_map(|block| {
            let last = Entry::from_bytes(block.last()?);
            (!last.is_key()).then(|| (last, crc32c::crc32c(block.as_flattened())))
        });
        Self { header, path, hashes, light_blocks: light_blocks.collect() }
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
        Ok(Some(Self::new(header, path.to_path_buf(), body)))
    }

    /// The first messages of a light queue in `range`.
    pub(super) fn find_light(
        &self,
        disk: &dyn Disk,
        index_key: u64,
        range: Range<CommitlogOffset>,
    ) -> io::Result<Matches> {
        let (wanted, mut offsets) = (Entry::of_light_queue(index_key, range.start), Vec::new());
        let blocks = &self.light_blocks[self.light_blocks.partition_point(|(last, _)| *last < wanted)..];
        for (number, (last, checksum)) in (self.hashes.len() - blocks.len()..).zip(blocks) {
            let from = number * SAMPLE_STRIDE;
            let block =
                self.read_bytes(disk, from, (from + SAMPLE_STRIDE).min(self.header.entries as usize))?;
            if crc32c::crc32c(&block) != *checksum {
                return Err(io::Error::new(
                    io::ErrorKind::InvalidData,
                    format!("{} is damaged", self.path.display()),
                ));
            }
            let entries = block.as_chunks().0.iter().map(Entry::from_bytes);
            offsets.extend(
                entries
                    .filter(|entry| *entry >= wanted && entry.value == index_key)
                    .map(|entry| entry.offset),
            );
            if last.hash > wanted.hash || last.offset >= range.end || offsets.len() >= MATCHES_MAX {
                break;
            }
        }
        Ok(Matches::within(range.start..range.end.min(self.header.last_offset.plus(1)), offsets))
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
        Ok(self.read_bytes(disk, from, up_to)?.as_chunks().0.iter().map(Entry::from_bytes).collect())
    }

    fn read_bytes(&self, disk: &dyn Disk, from: usize, up_to: usize) -> io::Result<Vec<u8>> {
        let mut bytes = vec![0; (up_to - from) * ENTRY_BYTES];
        let file = disk.open(&self.path, OpenMode::Read)?;
        file.read_exact_at(&mut bytes, (HEADER_BYTES + from * ENTRY_BYTES) as u64)?;
        Ok(bytes)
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
