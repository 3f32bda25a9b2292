//! Helpers for small text files, on top of [`OsDisk`].

use std::io::{self, IoSlice};
use std::path::Path;
use std::sync::Arc;

use platform::{Disk, DiskFile, OpenMode, OsDisk};

/// Replaces the contents of `path` with `text`.
///
/// # Errors
/// Any I/O error.
pub fn write(path: &Path, text: &str) -> io::Result<()> {
    let file = OsDisk.open(path, OpenMode::Create)?;
    file.set_len(0)?;
    file.write_all_at(&[IoSlice::new(text.as_bytes())], 0)
}

/// Reads all of `path`.
///
/// # Errors
/// Any I/O error.
pub fn read(path: &Path) -> io::Result<String> {
    platform::read_text(&OsDisk, path, u64::MAX)
}

/// An append-only file.
pub struct Appender {
    file: Arc<dyn DiskFile>,
    offset: u64,
}

impl Appender {
    /// Creates or truncates `path`.
    ///
    /// # Errors
    /// Any I/O error.
    pub fn create(path: &Path) -> io::Result<Self> {
        let file = OsDisk.open(path, OpenMode::Create)?;
        file.set_len(0)?;
        Ok(Self { file, offset: 0 })
    }

    /// Appends `text`.
    ///
    /// # Errors
    /// Any I/O error.
    pub fn append(&mut self, text: &str) -> io::Result<()> {
        self.file.write_all_at(&[IoSlice::new(text.as_bytes())], self.offset)?;
        self.offset += text.len() as u64;
        Ok(())
    }
}
