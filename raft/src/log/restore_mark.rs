//! The mark that a restore leaves in place of a directory's identity.
//!
//! Every build reads the identity before it touches the log, so one that does not know this record refuses the
//! directory instead of adopting the members in the restored log.

use std::io;
use std::path::{Path, PathBuf};

use platform::Disk;
use serde::{Deserialize, Serialize};
use store::codec::{self, Record};
use store::slot::ATOMIC_BYTES_MAX;
use store::{LogPoint, SlotFile};

/// How far the restore into a directory has come. The first start replaces the mark with an identity.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum RestoreMark {
    /// The files are incomplete, and no node starts on them.
    Started,
    /// All files are durable.
    Finished {
        /// The id of the group that the backup was taken from.
        source: u128,
        /// The last restored entry.
        last: LogPoint,
        /// The new group's first term, which is above every term in the backup.
        term: u64,
    },
}

impl Record for RestoreMark {
    const KIND: u16 = 0x0218;
    const NAME: &'static str = "restore-mark";
    const BYTES_MAX: usize = ATOMIC_BYTES_MAX;
}

impl RestoreMark {
    /// The file that holds the mark of the log directory `dir`.
    pub fn path_in(dir: &Path) -> PathBuf {
        dir.join("raft").join("identity")
    }

    /// Reads the mark of the log directory `dir`, if it has one. Writes nothing.
    ///
    /// # Errors
    /// If the file cannot be read.
    pub fn read(disk: &dyn Disk, dir: &Path) -> io::Result<Option<Self>> {
        let path = Self::path_in(dir);
        if !disk.exists(&path) {
            return Ok(None);
        }
        let value = SlotFile::peek(disk, &path).map_err(io::Error::other)?;
        let is_mark = codec::kind_of(&value) == Some(Self::KIND);
        Ok(is_mark.then(|| codec::decode(&value)).transpose()?)
    }

    /// Durably marks the log directory `dir`, which must not belong to a node.
    ///
    /// # Errors
    /// If the disk fails.
    pub fn write(&self, disk: &dyn Disk, dir: &Path) -> io::Result<()> {
        disk.create_dir_all(&dir.join("raft"))?;
        let mut slot = SlotFile::open(disk, Self::path_in(dir)).map_err(io::Error::other)?;
        slot.write_both(&codec::encode(self)?, true)?;
        disk.sync_dir(dir)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn restore_mark_matches_the_golden_bytes() {
        let last = LogPoint { term: 3, log_index: 700 };
        crate::suite::golden(
            &[RestoreMark::Started, RestoreMark::Finished { source: 0x9d, last, term: 5 }],
            &[],
        );
    }
}
