//! Reading one part. It holds no open file, because a node may have many thousands.

use std::io;
use std::ops::RangeInclusive;
use std::path::PathBuf;
use std::sync::Arc;

use bytes::Bytes;
use platform::{Disk, OpenMode};

use super::cache::{Extent, ExtentCache};
use super::id::PartId;
use super::layout::{Array, Directory, Entry, Run, TRAILER_BYTES};
use super::pages::{self, damaged};
use crate::bisect::partition_point;
use crate::commitlog::layout::{u32_at, u64_at};
use crate::{CommitlogOffset, codec};

/// Items of an array that are read at a time.
const SLICE_ITEMS: u64 = 128;
/// LZ4 cannot compress better than this.
const RATIO_MAX: usize = 256;

/// A part whose directory is in memory.
pub struct Part {
    id: PartId,
    disk: Arc<dyn Disk>,
    path: PathBuf,
    cache: Arc<ExtentCache>,
    directory: Directory,
}

impl Part {
    pub(super) fn open(
        id: PartId,
        disk: Arc<dyn Disk>,
        path: PathBuf,
        cache: Arc<ExtentCache>,
    ) -> io::Result<Self> {
        let file = disk.open(&path, OpenMode::Read)?;
        let trailer_at = pages::content_bytes(&id).saturating_sub(TRAILER_BYTES);
        let directory_at = u32_at(&pages::read(&id, &*file, trailer_at..trailer_at + TRAILER_BYTES)?, 0);
        let directory: Directory =
            codec::decode(&pages::read(&id, &*file, directory_at.into()..trailer_at)?)?;
        if directory.runs.values().flatten().any(|run| run.offsets().is_empty()) {
            return Err(damaged("a run is empty"));
        }
        Ok(Self { id, disk, path, cache, directory })
    }

    /// Its id.
    pub fn id(&self) -> PartId {
        self.id
    }

    /// Its runs, each with its topic.
    pub fn runs(&self) -> impl Iterator<Item = (&str, &Run)> {
        self.directory.runs.iter().flat_map(|(topic, runs)| runs.iter().map(move |run| (&**topic, run)))
    }

    /// Whether it may have messages of `topic` that were stored within `times_ms`.
    pub(super) fn may_have(&self, topic: &str, times_ms: &RangeInclusive<u64>) -> bool {
        let mut runs = self.directory.runs.get(topic).into_iter().flatten();
        runs.any(|run| run.first_stored_ms <= *times_ms.end() && *times_ms.start() <= run.last_stored_ms)
    }

    pub(super) fn entry(&self, number: u64) -> io::Result<Entry> {
        Ok(Entry::read(&self.item(self.directory.entries(), number)?))
    }

    /// Returns `None` for a placeholder.
    pub(super) fn message(&self, entry: &Entry) -> io::Result<Option<Bytes>> {
        if entry.unit.is_lost() {
            return Ok(None);
        }
        let range = u64::from(entry.block_at)..u64::from(entry.block_at) + u64::from(entry.block_bytes);
        let block = self.cache.get(self.id, Extent::Decompressed(range.clone()), || {
            decompress(&self.read(range)?).ok_or_else(|| damaged("a block cannot be decompressed"))
        })?;
        let message =
            block.get(entry.message_at as usize..).and_then(|rest| rest.get(..entry.unit.size as usize));
        Ok(Some(block.slice_ref(message.ok_or_else(|| damaged("a message is outside its block"))?)))
    }

    pub(super) fn find_offset(&self, offset: CommitlogOffset) -> io::Result<Option<Entry>> {
        Ok(self.find(self.directory.offset_index(), offset.0)?.pop())
    }

    pub(super) fn find_key(&self, hash: u32) -> io::Result<Vec<Entry>> {
        self.find(self.directory.key_index(), hash.into())
    }

    fn find(&self, index: Array, key: u64) -> io::Result<Vec<Entry>> {
        let first =
            partition_point(0, index.count, |at| self.item(index, at).map(|slot| u64_at(&slot, 0) < key))?;
        let mut entries = Vec::new();
        for at in first..index.count {
            let slot = self.item(index, at)?;
            if u64_at(&slot, 0) != key {
                break;
            }
            entries.push(self.entry(u32_at(&slot, size_of::<u64>()).into())?);
        }
        Ok(entries)
    }

    fn item(&self, array: Array, number: u64) -> io::Result<Bytes> {
        if number >= array.count {
            return Err(damaged(format!("item {number} of {} does not exist", array.count)));
        }
        let first = number - number % SLICE_ITEMS;
        let range = array.position(first)..array.position(first + SLICE_ITEMS);
        let slice = self.cache.get(self.id, Extent::Raw(range.clone()), || self.read(range))?;
        let at = ((number - first) * array.item_bytes) as usize;
        Ok(slice.slice(at..at + array.item_bytes as usize))
    }

    fn read(&self, range: std::ops::Range<u64>) -> io::Result<Vec<u8>> {
        pages::read(&self.id, &*self.disk.open(&self.path, OpenMode::Read)?, range)
    }
}

fn decompress(block: &[u8]) -> Option<Vec<u8>> {
    let (length, compressed) = block.split_first_chunk()?;
    let length = u32::from_be_bytes(*length) as usize;
    (length <= compressed.len() * RATIO_MAX).then(|| lz4_flex::block::decompress(compressed, length).ok())?
}
