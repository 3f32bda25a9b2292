//! The spare file, which holds disk space for the next part: a part needs room before its segment frees any.

use std::io;
use std::path::PathBuf;

use platform::OpenMode;

use super::dir::{PartDir, or_default_if_missing};

/// Room for the file system's own records.
const SLACK_BYTES: u64 = 8 << 10;

/// The spare file of an archive directory.
pub struct Spare<'a>(pub &'a PartDir);

impl Spare<'_> {
    /// Grows the file toward `target_bytes`, by at most `room_bytes`.
    ///
    /// # Errors
    /// If the disk is full or fails.
    pub fn grow(&self, target_bytes: u64, room_bytes: u64) -> io::Result<()> {
        let bytes = self.bytes()?;
        let wanted = target_bytes.min(bytes.saturating_add(room_bytes));
        if wanted <= bytes {
            return Ok(());
        }
        self.0.create()?;
        self.0.disk.open(&self.path(), OpenMode::Create)?.allocate(wanted)
    }

    /// Shrinks the file by what the disk lacks for a part of `part_bytes`, if that is enough.
    ///
    /// # Errors
    /// If the disk fails.
    pub fn make_room(&self, part_bytes: u64) -> io::Result<()> {
        let bytes = self.bytes()?;
        if bytes == 0 {
            return Ok(());
        }
        let lacking =
            (part_bytes + SLACK_BYTES).saturating_sub(self.0.disk.space(self.0.path())?.available_bytes);
        if !(1..=bytes + SLACK_BYTES).contains(&lacking) {
            return Ok(());
        }
        let file = self.0.disk.open(&self.path(), OpenMode::ReadWrite)?;
        file.set_len(bytes.saturating_sub(lacking))?;
        // A journaling file system reuses the blocks only after a commit.
        file.sync_data()
    }

    fn bytes(&self) -> io::Result<u64> {
        or_default_if_missing(self.0.disk.open(&self.path(), OpenMode::Read).and_then(|file| file.len()))
    }

    fn path(&self) -> PathBuf {
        self.0.path().join("spare")
    }
}
