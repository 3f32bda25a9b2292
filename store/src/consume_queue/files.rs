//! An LRU cache of open files, shared by all queues.

use std::collections::HashMap;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use parking_lot::Mutex;
use platform::{Disk, DiskFile, OpenMode};

/// Opens files, and keeps up to `limit` of them open.
pub(super) struct FileCache {
    disk: Arc<dyn Disk>,
    limit: usize,
    cache: Mutex<Cache>,
}

#[derive(Default)]
struct Cache {
    /// Each file with the tick of its last use.
    files: HashMap<PathBuf, (Arc<dyn DiskFile>, u64)>,
    uses: u64,
    /// Counts removals, to detect one that races with an open.
    removals: u64,
}

impl FileCache {
    pub(super) fn new(disk: Arc<dyn Disk>, limit: usize) -> Self {
        Self { disk, limit: limit.max(1), cache: Mutex::default() }
    }

    pub(super) fn disk(&self) -> &Arc<dyn Disk> {
        &self.disk
    }

    pub(super) fn open(&self, path: &Path, mode: OpenMode) -> io::Result<Arc<dyn DiskFile>> {
        let removals = {
            let mut cache = self.cache.lock();
            if let Some(file) = cache.get(path) {
                return Ok(file);
            }
            cache.removals
        };
        // Always open for writing, since readers share the handle with the writer. The lock is not held here,
        // so a stalled disk only blocks callers that need this file.
        let mode = if mode == OpenMode::Read { OpenMode::ReadWrite } else { mode };
        let file = self.disk.open(path, mode)?;
        let mut cache = self.cache.lock();
        if cache.removals != removals {
            return Ok(file); // caching it could hide a new file with the same name
        }
        cache.uses += 1;
        let now = cache.uses;
        if cache.files.len() >= self.limit && !cache.files.contains_key(path) {
            cache.close_oldest(self.limit / 4 + 1);
        }
        cache.files.insert(path.to_path_buf(), (Arc::clone(&file), now));
        Ok(file)
    }

    /// Deletes a file. Existing handles stay valid.
    pub(super) fn remove(&self, path: &Path) -> io::Result<()> {
        let removed = self.disk.remove_file(path);
        // Evict after the deletion, since another thread may have just reopened the file.
        let mut cache = self.cache.lock();
        cache.removals += 1;
        cache.files.remove(path);
        removed
    }

    /// Closes all files. Call this after deleting files by other means.
    pub(super) fn clear(&self) {
        let mut cache = self.cache.lock();
        cache.removals += 1;
        cache.files.clear();
    }
}

impl Cache {
    /// Closes the `count` least recently used files. Eviction scans the whole cache, so it is done in bulk.
    fn close_oldest(&mut self, count: usize) {
        let mut uses: Vec<u64> = self.files.values().map(|(_, used)| *used).collect();
        let (_, last, _) = uses.select_nth_unstable(count.min(self.files.len()) - 1);
        self.files.retain(|_, (_, used)| *used > *last);
    }

    fn get(&mut self, path: &Path) -> Option<Arc<dyn DiskFile>> {
        self.uses += 1;
        let (file, used) = self.files.get_mut(path)?;
        *used = self.uses;
        Some(Arc::clone(file))
    }
}

#[cfg(test)]
mod tests {
    use platform::OsDisk;

    use super::*;

    #[test]
    fn recently_used_files_stay_open() {
        let dir = tempfile::tempdir().unwrap();
        let files = FileCache::new(Arc::new(OsDisk), 4);
        let open = |name: &str| files.open(&dir.path().join(name), OpenMode::Create).unwrap();
        let [a, b] = [open("a"), open("b")];
        open("c");
        open("d");
        assert!(Arc::ptr_eq(&a, &open("a")));
        open("e"); // over the limit: evicts the oldest
        assert!(Arc::ptr_eq(&a, &open("a")) && !Arc::ptr_eq(&b, &open("b")));
    }
}
