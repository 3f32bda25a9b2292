//! Footers: the last pages of a part, which hold its directory.
//!
//! A node saves those of the parts in a bucket, so that it starts without a request. They can be downloaded again, so they
//! are not flushed.

use std::io::{self, IoSlice};
use std::ops::Range;
use std::path::PathBuf;

use bytes::Bytes;
use platform::{Bucket, OpenMode};

use super::dir::{PartDir, list_parts, or_default_if_missing};
use super::id::PartId;
use super::pages::{self, PAGE_BYTES};
use super::part::directory_range;

/// Enough for the directory of some hundred queues.
const FIRST_READ_BYTES: u64 = 32 << 10;

/// The footer of one part.
pub struct Footer {
    pub(super) id: PartId,
    bytes: Bytes,
}

impl Footer {
    /// Downloads a part's footer, usually with one request.
    ///
    /// # Errors
    /// If the bucket fails, or the object is missing or damaged.
    pub async fn download(bucket: &dyn Bucket, id: PartId) -> io::Result<Self> {
        let (name, from) =
            (id.object_name(), id.bytes.saturating_sub(FIRST_READ_BYTES) / PAGE_BYTES * PAGE_BYTES);
        let tail = Self { id, bytes: bucket.get(&name, from..id.bytes).await? };
        let start = pages::covering(&id, &directory_range(id, &|pages| tail.read(pages))?)?.start;
        let bytes = if start < from {
            bucket.get(&name, start..id.bytes).await?
        } else {
            tail.read(start..id.bytes)?.into()
        };
        Ok(Self { id, bytes })
    }

    /// Reads by the positions of the whole part.
    pub(super) fn read(&self, range: Range<u64>) -> io::Result<Vec<u8>> {
        let position = |at: u64| self.bytes.len().checked_sub(self.id.bytes.checked_sub(at)? as usize);
        let bytes = position(range.start)
            .zip(position(range.end))
            .and_then(|(start, end)| self.bytes.get(start..end));
        Ok(bytes.ok_or(io::ErrorKind::UnexpectedEof)?.to_vec())
    }
}

/// The saved footers of an archive directory.
pub(super) struct Footers<'a>(pub &'a PartDir);

impl Footers<'_> {
    pub fn list(&self) -> io::Result<Vec<PartId>> {
        list_parts(&*self.0.disk, &self.dir())
    }

    pub fn read(&self, id: PartId) -> io::Result<Footer> {
        let file = self.0.disk.open(&self.path_of(id), OpenMode::Read)?;
        Ok(Footer { id, bytes: pages::read_file(&*file, 0..file.len()?.min(id.bytes))?.into() })
    }

    pub fn save(&self, footer: &Footer) -> io::Result<()> {
        self.0.disk.create_dir_all(&self.dir())?;
        self.0
            .disk
            .open(&self.path_of(footer.id), OpenMode::Create)?
            .write_all_at(&[IoSlice::new(&footer.bytes)], 0)
    }

    pub fn remove(&self, id: PartId) -> io::Result<()> {
        or_default_if_missing(self.0.disk.remove_file(&self.path_of(id)))
    }

    fn dir(&self) -> PathBuf {
        self.0.path().join("footers")
    }

    fn path_of(&self, id: PartId) -> PathBuf {
        self.dir().join(id.to_string())
    }
}
