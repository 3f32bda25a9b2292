//! A slot file with a typed value.

use std::io;
use std::path::Path;

use platform::Platform;
use store::SlotFile;
use store::codec::{self, Record};

use crate::error::StartError;

/// A slot file and its decoded value.
pub(super) struct Slot<T> {
    pub(super) file: SlotFile,
    pub(super) value: Option<T>,
}

impl<T: Record> Slot<T> {
    pub(super) fn open(platform: &Platform, path: &Path) -> Result<Self, StartError> {
        let file_error = |source| StartError::File { what: path.display().to_string(), source };
        let file =
            SlotFile::open(&*platform.disk, path).map_err(|error| file_error(io::Error::other(error)))?;
        let value = match file.value() {
            [] => None,
            bytes => Some(codec::decode(bytes).map_err(|error| file_error(error.into()))?),
        };
        Ok(Self { file, value })
    }

    /// Writes and flushes the value.
    pub(super) fn write(&mut self, value: T) -> io::Result<()> {
        self.put(value, true)
    }

    /// Writes the value. Without `sync`, it survives a process crash but not a power loss.
    pub(super) fn put(&mut self, value: T, sync: bool) -> io::Result<()> {
        self.file.write(&codec::encode(&value)?, sync)?;
        self.value = Some(value);
        Ok(())
    }
}
