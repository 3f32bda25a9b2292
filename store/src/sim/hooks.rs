//! A wrapper that lets a test stall or fail the operations of any disk.

use std::fs::File;
use std::io::{self, IoSlice};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::{Condvar, Mutex};
use platform::{Disk, DiskFile, DiskLock, FileIdentity, OpenMode, Space};

/// The operations that wait for a device.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Operation {
    /// A read from a file.
    Read,
    /// A write to a file. If it fails, half of it is written.
    Write,
    /// A sync of a file.
    Sync,
    /// Opening or resizing a file, or changing or syncing a directory.
    Metadata,
}

type Hook = Arc<dyn Fn(Operation, &Path) -> io::Result<()> + Send + Sync>;

/// Calls a hook before each [`Operation`].
pub struct HookedDisk<D> {
    disk: D,
    hook: Hook,
    /// Replaces the disk's own.
    pub boot_id: String,
}

impl<D: Disk> HookedDisk<D> {
    /// An error from `hook` fails the operation.
    pub fn new(disk: D, hook: impl Fn(Operation, &Path) -> io::Result<()> + Send + Sync + 'static) -> Self {
        Self { boot_id: disk.boot_id(), disk, hook: Arc::new(hook) }
    }

    fn after_hook(&self, path: &Path) -> io::Result<&D> {
        (self.hook)(Operation::Metadata, path).map(|()| &self.disk)
    }
}

impl<D: Disk> Disk for HookedDisk<D> {
    fn open(&self, path: &Path, mode: OpenMode) -> io::Result<Arc<dyn DiskFile>> {
        let file = self.after_hook(path)?.open(path, mode)?;
        Ok(Arc::new(HookedFile { file, path: path.to_owned(), hook: Arc::clone(&self.hook) }))
    }

    fn create_dir_all(&self, path: &Path) -> io::Result<()> {
        self.after_hook(path)?.create_dir_all(path)
    }

    fn remove_file(&self, path: &Path) -> io::Result<()> {
        self.after_hook(path)?.remove_file(path)
    }

    fn remove_dir_all(&self, path: &Path) -> io::Result<()> {
        self.after_hook(path)?.remove_dir_all(path)
    }

    fn sync_dir(&self, path: &Path) -> io::Result<()> {
        self.after_hook(path)?.sync_dir(path)
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        self.after_hook(from)?.rename(from, to)
    }

    fn list(&self, path: &Path) -> io::Result<Vec<PathBuf>> {
        self.disk.list(path)
    }

    fn exists(&self, path: &Path) -> bool {
        self.disk.exists(path)
    }

    fn space(&self, path: &Path) -> io::Result<Space> {
        self.disk.space(path)
    }

    fn lock(&self, path: &Path) -> io::Result<Option<Box<dyn DiskLock>>> {
        self.disk.lock(path)
    }

    fn identity(&self, path: &Path) -> Option<FileIdentity> {
        self.disk.identity(path)
    }

    fn modified_ms(&self, path: &Path) -> Option<u64> {
        self.disk.modified_ms(path)
    }

    fn boot_id(&self) -> String {
        self.boot_id.clone()
    }
}

struct HookedFile {
    file: Arc<dyn DiskFile>,
    path: PathBuf,
    hook: Hook,
}

impl HookedFile {
    fn after_hook(&self, operation: Operation) -> io::Result<&dyn DiskFile> {
        (self.hook)(operation, &self.path).map(|()| &*self.file)
    }
}

impl DiskFile for HookedFile {
    fn read_exact_at(&self, buf: &mut [u8], offset: u64) -> io::Result<()> {
        self.after_hook(Operation::Read)?.read_exact_at(buf, offset)
    }

    fn write_all_at(&self, parts: &[IoSlice<'_>], offset: u64) -> io::Result<()> {
        let Err(error) = self.after_hook(Operation::Write) else {
            return self.file.write_all_at(parts, offset);
        };
        let halves: Vec<_> = parts.iter().map(|part| IoSlice::new(&part[..part.len() / 2])).collect();
        self.file.write_all_at(&halves, offset).and(Err(error))
    }

    fn sync_data(&self) -> io::Result<()> {
        self.after_hook(Operation::Sync)?.sync_data()
    }

    fn set_len(&self, bytes: u64) -> io::Result<()> {
        self.after_hook(Operation::Metadata)?.set_len(bytes)
    }

    fn allocate(&self, bytes: u64) -> io::Result<()> {
        self.file.allocate(bytes)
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

/// Blocks threads while it is closed. Clones share it.
#[derive(Clone, Default)]
pub struct Gate(Arc<(Mutex<GateState>, Condvar)>);

#[derive(Default)]
struct GateState {
    is_closed: bool,
    blocked: usize,
}

impl Gate {
    /// Closes or opens it.
    pub fn set_closed(&self, is_closed: bool) {
        let (state, changed) = &*self.0;
        state.lock().is_closed = is_closed;
        changed.notify_all();
    }

    /// Returns once it is open.
    pub fn pass(&self) {
        let (mut state, changed) = (self.0.0.lock(), &self.0.1);
        state.blocked += 1;
        changed.notify_all();
        changed.wait_while(&mut state, |state| state.is_closed);
        state.blocked -= 1;
    }

    /// Returns whether it blocks a thread within `timeout`.
    pub fn blocks_within(&self, timeout: Duration) -> bool {
        let (state, changed) = &*self.0;
        !changed.wait_while_for(&mut state.lock(), |state| state.blocked == 0, timeout).timed_out()
    }
}
