//! A file that is written from the beginning to the end, and again.

use std::io::{self, IoSlice};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use platform::{Disk as _, DiskFile, OpenMode, OsDisk};

/// Long enough that a run of some seconds writes each block once, as a broker does. Overwriting is up to half again as fast.
const LOG_BYTES: u64 = 1 << 30;
/// An entry that begins below the end may reach beyond it.
const SPARE_BYTES: u64 = 64 << 20;

/// One of the three logs.
pub(super) struct Log {
    file: Arc<dyn DiskFile>,
    end: AtomicU64,
}

impl Log {
    pub fn open(path: &Path) -> io::Result<Self> {
        let file = OsDisk.open(path, OpenMode::Create)?;
        file.allocate(LOG_BYTES + SPARE_BYTES)?;
        Ok(Self { file, end: AtomicU64::new(0) })
    }

    pub fn append(&self, bytes: &[u8]) -> io::Result<()> {
        let position = self.end.fetch_add(bytes.len() as u64, Ordering::Relaxed);
        self.file.write_all_at(&[IoSlice::new(bytes)], position % LOG_BYTES)
    }

    pub fn sync(&self) -> io::Result<()> {
        self.file.sync_data()
    }
}
