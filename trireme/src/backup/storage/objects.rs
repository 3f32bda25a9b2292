//! Blocking access to objects, which are written whole. The requests of one call may run concurrently.

use std::io;
use std::ops::Range;

use bytes::Bytes;
use platform::DiskLock;

/// Holds the writer's own objects, which are not part of the backup.
pub(super) const WRITER_DIR: &str = "writer";
/// Above the size of any record, with encryption.
pub(super) const RECORD_BYTES_MAX: u64 = 257 << 20;

/// A range of an object. It is not empty.
pub(super) struct RangeRequest<'a> {
    pub name: &'a str,
    pub range: Range<u64>,
    /// The object's size in the listing.
    pub object_bytes: u64,
}

/// Names are relative to the backup. A write that fails may still take effect.
pub(super) trait Objects: Send + Sync {
    /// The names and sizes below `dir`, or all of them if that is empty.
    fn list(&self, dir: &str) -> io::Result<Vec<(String, u64)>>;

    fn get(&self, requests: &[RangeRequest<'_>]) -> io::Result<Vec<Bytes>>;

    /// Reads one version of an object that may be replaced at any time.
    fn get_record(&self, name: &str) -> io::Result<Bytes>;

    /// Creates or replaces each object, atomically and durably.
    fn put(&self, objects: Vec<(String, Vec<u8>)>) -> io::Result<()>;

    /// Deletes those that exist.
    fn delete(&self, names: &[String]) -> io::Result<()>;

    /// Returns `None` if another process is the writer.
    fn lock(&self) -> io::Result<Option<Box<dyn DiskLock>>>;
}

pub(super) fn unless_missing<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    match result {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        result => result.map(Some),
    }
}
