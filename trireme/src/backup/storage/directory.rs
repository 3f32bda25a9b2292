//! Objects as the files of a directory.

use std::collections::BTreeSet;
use std::io::{self, IoSlice};
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use platform::{Disk, DiskFile, DiskLock, OpenMode};
use store::backup::FileKind;

use super::objects::{Objects, RECORD_BYTES_MAX, RangeRequest, WRITER_DIR, unless_missing};

/// The room for the records to grow.
const RESERVE_EXTRA_BYTES: u64 = 64 << 10;

pub(super) struct Directory {
    disk: Arc<dyn Disk>,
    root: PathBuf,
}

impl Directory {
    pub fn new(disk: Arc<dyn Disk>, root: PathBuf) -> Self {
        Self { disk, root }
    }

    fn open(&self, name: &str) -> io::Result<Arc<dyn DiskFile>> {
        self.disk.open(&self.root.join(name), OpenMode::Read)
    }

    fn size_of(&self, name: &str) -> io::Result<Option<u64>> {
        unless_missing(self.open(name).and_then(|file| file.len()))
    }

    fn create_dir(&self, dir: &Path) -> io::Result<()> {
        if self.disk.exists(dir) {
            return Ok(());
        }
        let parent = dir.parent().filter(|parent| *parent != Path::new("")).unwrap_or(Path::new("."));
        if parent != dir {
            self.create_dir(parent)?;
        }
        self.disk.create_dir_all(dir).and_then(|()| self.disk.sync_dir(parent))
    }

    /// Keeps room for the records, since pruning has to write them before it can free a full disk.
    fn adjust_reserve(&self, next: FileKind) -> io::Result<()> {
        let path = self.root.join(WRITER_DIR).join("reserve");
        if next == FileKind::Record {
            return unless_missing(self.disk.remove_file(&path)).map(drop);
        }
        let bytes: u64 = FileKind::RECORDS.iter().filter_map(|name| self.size_of(name).ok()?).sum();
        self.disk.open(&path, OpenMode::Create)?.allocate(2 * bytes + RESERVE_EXTRA_BYTES)
    }

    fn write(&self, name: &str, contents: &[u8]) -> io::Result<()> {
        let (partial, path) = (self.root.join(WRITER_DIR).join("partial"), self.root.join(name));
        let dir = path.parent().unwrap_or(&self.root);
        unless_missing(self.disk.remove_file(&partial))?;
        self.adjust_reserve(FileKind::of(name))?;
        let file = self.disk.open(&partial, OpenMode::CreateNew)?;
        self.create_dir(dir)?;
        file.write_all_at(&[IoSlice::new(contents)], 0)?;
        file.sync_data()?;
        file.drop_cache(0, 0);
        self.disk.rename(&partial, &path)?;
        self.disk.sync_dir(dir)
    }
}

fn read(file: &dyn DiskFile, range: &Range<u64>) -> io::Result<Bytes> {
    let mut bytes = vec![0; (range.end - range.start) as usize];
    file.read_exact_at(&mut bytes, range.start).map(|()| bytes.into())
}

impl Objects for Directory {
    /// It neither opens nor enters what a backup would not have.
    fn list(&self, dir: &str) -> io::Result<Vec<(String, u64)>> {
        let mut objects = Vec::new();
        for path in unless_missing(self.disk.list(&self.root.join(dir)))?.unwrap_or_default() {
            let name = path.strip_prefix(&self.root).unwrap_or(&path).to_string_lossy().into_owned();
            if FileKind::DIRS.contains(&&*name) {
                objects.extend(self.list(&name)?);
            } else if dir.is_empty() && FileKind::of(&name) != FileKind::Record {
                objects.push((name, 0));
            } else {
                objects.extend(self.size_of(&name)?.map(|bytes| (name, bytes)));
            }
        }
        Ok(objects)
    }

    fn get(&self, requests: &[RangeRequest<'_>]) -> io::Result<Vec<Bytes>> {
        requests.iter().map(|request| read(&*self.open(request.name)?, &request.range)).collect()
    }

    fn get_record(&self, name: &str) -> io::Result<Bytes> {
        let file = self.open(name)?;
        read(&*file, &(0..file.len()?.min(RECORD_BYTES_MAX)))
    }

    fn put(&self, objects: Vec<(String, Vec<u8>)>) -> io::Result<()> {
        objects.iter().try_for_each(|(name, contents)| self.write(name, contents))
    }

    fn delete(&self, names: &[String]) -> io::Result<()> {
        let mut dirs = BTreeSet::new();
        for path in names.iter().map(|name| self.root.join(name)) {
            dirs.extend(unless_missing(self.disk.remove_file(&path))?.and(path.parent()).map(Path::to_owned));
        }
        dirs.iter().try_for_each(|dir| self.disk.sync_dir(dir))
    }

    fn lock(&self) -> io::Result<Option<Box<dyn DiskLock>>> {
        self.create_dir(&self.root.join(WRITER_DIR))?;
        self.disk.make_private(&self.root)?;
        let lock = self.disk.lock(&self.root.join("lock"))?;
        // The previous writer may have been killed right after a rename.
        let dirs = FileKind::DIRS.map(|dir| self.root.join(dir));
        dirs.iter()
            .chain([&self.root])
            .filter(|dir| self.disk.exists(dir))
            .try_for_each(|dir| self.disk.sync_dir(dir))?;
        Ok(lock)
    }
}
