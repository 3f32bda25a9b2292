//! A real disk with fault injection: a changed boot id, failing or hanging syncs, and no space for
//! checkpoints.

use std::fs::File;
use std::io::{self, IoSlice};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use parking_lot::{Condvar, Mutex};
use platform::{Disk, DiskFile, DiskLock, OpenMode, OsDisk, Space};

/// A disk for one node. Clones share their faults.
#[derive(Clone)]
pub struct TestDisk {
    boot_id: String,
    fails: Arc<AtomicBool>,
    refuses_checkpoints: Arc<AtomicBool>,
    stall: Arc<SyncStall>,
}

/// Whether syncs hang.
#[derive(Default)]
struct SyncStall {
    is_stalled: Mutex<bool>,
    changed: Condvar,
}

impl TestDisk {
    /// A disk whose boot id is that of the machine's `count`th boot.
    pub fn booted(count: u32) -> Self {
        Self {
            boot_id: format!("boot {count}"),
            fails: Arc::default(),
            refuses_checkpoints: Arc::default(),
            stall: Arc::default(),
        }
    }

    /// Makes checkpoint writes fail with a full disk, or succeed again.
    pub fn refuse_checkpoints(&self, refuse: bool) {
        self.refuses_checkpoints.store(refuse, Ordering::Relaxed);
    }

    /// Makes syncs hang, or releases them.
    pub fn hang(&self, hang: bool) {
        *self.stall.is_stalled.lock() = hang;
        self.stall.changed.notify_all();
    }

    /// Makes every later sync fail.
    pub fn fail(&self) {
        self.fails.store(true, Ordering::Relaxed);
    }
}

struct TestFile {
    file: Arc<dyn DiskFile>,
    fails: Arc<AtomicBool>,
    stall: Arc<SyncStall>,
    /// Set if this file is a checkpoint.
    refuses: Option<Arc<AtomicBool>>,
}

impl Disk for TestDisk {
    fn open(&self, path: &Path, mode: OpenMode) -> io::Result<Arc<dyn DiskFile>> {
        let is_checkpoint = path.parent().is_some_and(|dir| dir.ends_with("checkpoints"));
        let refuses = is_checkpoint.then(|| Arc::clone(&self.refuses_checkpoints));
        let (fails, stall) = (Arc::clone(&self.fails), Arc::clone(&self.stall));
        Ok(Arc::new(TestFile { file: OsDisk.open(path, mode)?, fails, stall, refuses }))
    }

    fn create_dir_all(&self, path: &Path) -> io::Result<()> {
        OsDisk.create_dir_all(path)
    }

    fn list(&self, dir: &Path) -> io::Result<Vec<PathBuf>> {
        OsDisk.list(dir)
    }

    fn exists(&self, path: &Path) -> bool {
        OsDisk.exists(path)
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        OsDisk.rename(from, to)
    }

    fn remove_file(&self, path: &Path) -> io::Result<()> {
        OsDisk.remove_file(path)
    }

    fn remove_dir_all(&self, path: &Path) -> io::Result<()> {
        OsDisk.remove_dir_all(path)
    }

    fn sync_dir(&self, dir: &Path) -> io::Result<()> {
        OsDisk.sync_dir(dir)
    }

    fn space(&self, path: &Path) -> io::Result<Space> {
        OsDisk.space(path)
    }

    fn lock(&self, path: &Path) -> io::Result<Option<Box<dyn DiskLock>>> {
        OsDisk.lock(path)
    }

    fn boot_id(&self) -> String {
        self.boot_id.clone()
    }
}

impl DiskFile for TestFile {
    fn read_exact_at(&self, buf: &mut [u8], offset: u64) -> io::Result<()> {
        self.file.read_exact_at(buf, offset)
    }

    fn write_all_at(&self, parts: &[IoSlice<'_>], offset: u64) -> io::Result<()> {
        if self.refuses.as_ref().is_some_and(|refuses| refuses.load(Ordering::Relaxed)) {
            // Leave a partial write behind.
            let half: Vec<IoSlice<'_>> =
                parts.iter().map(|part| IoSlice::new(&part[..part.len() / 2])).collect();
            self.file.write_all_at(&half, offset)?;
            return Err(io::Error::from(io::ErrorKind::StorageFull));
        }
        self.file.write_all_at(parts, offset)
    }

    fn sync_data(&self) -> io::Result<()> {
        if self.fails.load(Ordering::Relaxed) {
            return Err(io::Error::other("the disk is broken"));
        }
        let mut is_stalled = self.stall.is_stalled.lock();
        self.stall.changed.wait_while(&mut is_stalled, |is_stalled| *is_stalled);
        self.file.sync_data()
    }

    fn allocate(&self, bytes: u64) -> io::Result<()> {
        self.file.allocate(bytes)
    }

    fn set_len(&self, bytes: u64) -> io::Result<()> {
        self.file.set_len(bytes)
    }

    fn len(&self) -> io::Result<u64> {
        self.file.len()
    }

    fn start_write_back(&self, offset: u64, bytes: u64) {
        self.file.start_write_back(offset, bytes);
    }

    fn drop_cache(&self, offset: u64, bytes: u64) {
        self.file.drop_cache(offset, bytes);
    }

    fn as_file(&self) -> Option<&File> {
        self.file.as_file()
    }
}

/// Flips one bit of a file.
pub fn change_byte(path: &Path, offset: u64) {
    let file = OsDisk.open(path, OpenMode::ReadWrite).unwrap();
    let mut byte = [0];
    file.read_exact_at(&mut byte, offset).unwrap();
    file.write_all_at(&[IoSlice::new(&[byte[0] ^ 0x10])], offset).unwrap();
}
