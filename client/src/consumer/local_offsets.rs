//! The offset file of a broadcasting consumer.

use std::collections::BTreeMap;
use std::io::{self, IoSlice};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use parking_lot::Mutex;
use platform::{Disk, DiskLock, OpenMode};

use crate::error::ClientError;
use crate::queue::MessageQueue;

/// A JSON file of offsets, replaced atomically by a rename.
///
/// Each member of a broadcasting group reads every queue, so it tracks its own offsets. The file is locked,
/// because two consumers that shared it would skip each other's messages.
pub(crate) struct LocalOffsets {
    disk: Arc<dyn Disk>,
    path: PathBuf,
    /// `None` once released. The mutex also serializes updates to the file.
    lock: Mutex<Option<Box<dyn DiskLock>>>,
}

impl LocalOffsets {
    /// Opens and locks the offset file of `group` under `dir`.
    ///
    /// # Errors
    /// Fails if another consumer holds the lock, or the directory cannot be created.
    pub(crate) fn open(disk: Arc<dyn Disk>, dir: &Path, group: &str) -> Result<Self, ClientError> {
        let dir = dir.join(group.replace(['/', '\\'], "_"));
        let path = dir.join("offsets.json");
        let lock = disk.create_dir_all(&dir).and_then(|()| disk.lock(&dir.join("lock")));
        match lock {
            Ok(Some(lock)) => Ok(Self { disk, path, lock: Mutex::new(Some(lock)) }),
            Ok(None) => Err(ClientError::OffsetFileInUse { path }),
            Err(source) => Err(ClientError::OffsetFile { path, source }),
        }
    }

    /// Unlocks the file. Later calls to `store` fail.
    pub(crate) fn release(&self) {
        self.lock.lock().take();
    }

    /// Loads the offsets, which are empty if the file does not exist yet.
    pub(crate) fn load(&self) -> Result<BTreeMap<MessageQueue, i64>, ClientError> {
        if !self.disk.exists(&self.path) {
            return Ok(BTreeMap::new());
        }
        self.read().map_err(|source| ClientError::OffsetFile { path: self.path.clone(), source })
    }

    /// Merges `offsets` into the file, writing it only if something changed.
    pub(crate) fn store(
        &self,
        offsets: impl IntoIterator<Item = (MessageQueue, i64)>,
    ) -> Result<(), ClientError> {
        let lock = self.lock.lock();
        if lock.is_none() {
            return Err(ClientError::Stopped);
        }
        let before = self.load()?;
        let mut table = before.clone();
        table.extend(offsets);
        if table == before {
            return Ok(());
        }
        self.write(&table).map_err(|source| ClientError::OffsetFile { path: self.path.clone(), source })
    }

    fn read(&self) -> io::Result<BTreeMap<MessageQueue, i64>> {
        let bytes = platform::read_file(&*self.disk, &self.path, u64::MAX)?;
        let entries: Vec<(MessageQueue, i64)> = serde_json::from_slice(&bytes).map_err(io::Error::other)?;
        Ok(entries.into_iter().collect())
    }

    fn write(&self, offsets: &BTreeMap<MessageQueue, i64>) -> io::Result<()> {
        let dir = self.path.parent().expect("the path was built with `join`");
        self.disk.create_dir_all(dir)?;
        let temporary = self.path.with_extension("json.tmp");
        let entries: Vec<(&MessageQueue, &i64)> = offsets.iter().collect();
        let bytes = serde_json::to_vec_pretty(&entries).map_err(io::Error::other)?;
        let file = self.disk.open(&temporary, OpenMode::Create)?;
        file.set_len(0)?;
        file.write_all_at(&[IoSlice::new(&bytes)], 0)?;
        file.sync_data()?;
        self.disk.rename(&temporary, &self.path)?;
        self.disk.sync_dir(dir)
    }
}

#[cfg(test)]
mod tests {
    use platform::OsDisk;

    use super::*;

    #[test]
    fn stored_offsets_are_loaded_again() {
        let dir = tempfile::tempdir().unwrap();
        let offsets = LocalOffsets::open(Arc::new(OsDisk), dir.path(), "group").unwrap();
        assert!(offsets.load().unwrap().is_empty());
        let mut table =
            BTreeMap::from([(MessageQueue::new("T", "b", 0), 100_000), (MessageQueue::new("T", "b", 1), 7)]);
        offsets.store(table.clone()).unwrap();
        assert_eq!(offsets.load().unwrap(), table);
        offsets.store([(MessageQueue::new("T", "b", 1), 8)]).unwrap();
        table.insert(MessageQueue::new("T", "b", 1), 8);
        assert_eq!(offsets.load().unwrap(), table);
    }

    #[test]
    fn one_file_has_one_consumer() {
        let dir = tempfile::tempdir().unwrap();
        let open = || LocalOffsets::open(Arc::new(OsDisk), dir.path(), "group");
        let first = open().unwrap();
        assert!(matches!(open(), Err(ClientError::OffsetFileInUse { .. })));
        first.release();
        assert!(open().is_ok());
        assert!(matches!(first.store([]), Err(ClientError::Stopped)));
    }

    #[test]
    fn the_error_for_a_corrupt_file_names_it() {
        let dir = tempfile::tempdir().unwrap();
        let offsets = LocalOffsets::open(Arc::new(OsDisk), dir.path(), "group").unwrap();
        offsets.store([(MessageQueue::new("T", "b", 0), 1)]).unwrap();
        let file = OsDisk.open(&offsets.path, OpenMode::ReadWrite).unwrap();
        file.write_all_at(&[IoSlice::new(b"{")], 0).unwrap();
        let error = offsets.load().unwrap_err().to_string();
        assert!(error.contains("offsets.json"), "{error}");
    }
}
