//! The baseline's log: a preallocated file that is written sequentially and wraps around.

use std::io::{self, IoSlice};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use platform::{Disk as _, DiskFile, OpenMode, OsDisk};

/// Large enough that a short run writes each block only once, as a broker does. Overwriting is up to 50%
/// faster.
const LOG_BYTES: u64 = 1 << 30;
/// An entry that starts before the wrap point may extend past it.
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
