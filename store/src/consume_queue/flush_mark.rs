//! Marker files that tell recovery how far the consume queues can be trusted.
//!
//! Units are written without a sync, so a power loss can drop any page of the newest files. The flush mark
//! records how far everything was synced, and the boot mark shows whether the machine has rebooted since.

use std::io::{self, IoSlice};
use std::path::Path;

use platform::{Disk, OpenMode};
use serde::{Deserialize, Serialize};

use crate::CommitlogOffset;
use crate::checkpoint::SealState;
use crate::codec::{self, Record};

/// Cannot collide with a topic, because topic directories never contain a dot.
const MARK: &str = "flushed.mark";
const BOOT: &str = "boot.mark";

/// The extent of the last completed flush.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct FlushMark {
    /// The units of all entries below this offset are durable.
    pub(super) covered: CommitlogOffset,
    /// The end of each queue.
    pub(super) seal: SealState,
}

impl Record for FlushMark {
    const KIND: u16 = 0x0106;
    const NAME: &'static str = "queues-flushed";
    const BYTES_MAX: usize = 1 << 30;
}

/// The machine boot during which the files were last written.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct BootMark {
    id: String,
}

impl Record for BootMark {
    const KIND: u16 = 0x0107;
    const NAME: &'static str = "queues-boot";
    const BYTES_MAX: usize = 4096;
}

/// Durably replaces the flush mark.
pub(super) fn write(disk: &dyn Disk, dir: &Path, mark: &FlushMark) -> io::Result<()> {
    replace(disk, dir, MARK, &codec::encode(mark)?)
}

/// Reads the flush mark. Returns `None` if it is missing or corrupt.
pub(super) fn read(disk: &dyn Disk, dir: &Path) -> io::Result<Option<FlushMark>> {
    let Some(bytes) = read_file(disk, &dir.join(MARK))? else { return Ok(None) };
    Ok(codec::decode(&bytes).ok())
}

/// Whether the machine has stayed up since [`write_boot_mark`].
pub(super) fn is_same_boot(disk: &dyn Disk, dir: &Path) -> io::Result<bool> {
    let found = read_file(disk, &dir.join(BOOT))?;
    Ok(found
        .and_then(|bytes| codec::decode::<BootMark>(&bytes).ok())
        .is_some_and(|boot| boot.id == disk.boot_id()))
}

/// Records that the files can be trusted until the next reboot.
pub(super) fn write_boot_mark(disk: &dyn Disk, dir: &Path) -> io::Result<()> {
    replace(disk, dir, BOOT, &codec::encode(&BootMark { id: disk.boot_id() })?)
}

/// Durably removes both marks, so that the files count as untrusted if the next step is interrupted.
pub(super) fn remove_marks(disk: &dyn Disk, dir: &Path) -> io::Result<()> {
    for mark in [BOOT, MARK].map(|name| dir.join(name)) {
        if disk.exists(&mark) {
            disk.remove_file(&mark)?;
        }
    }
    disk.sync_dir(dir)
}

fn read_file(disk: &dyn Disk, path: &Path) -> io::Result<Option<Vec<u8>>> {
    if !disk.exists(path) {
        return Ok(None);
    }
    let file = disk.open(path, OpenMode::Read)?;
    let mut bytes = vec![0; file.len()? as usize];
    file.read_exact_at(&mut bytes, 0)?;
    Ok(Some(bytes))
}

fn replace(disk: &dyn Disk, dir: &Path, name: &str, bytes: &[u8]) -> io::Result<()> {
    let temporary = dir.join("writing.mark");
    let file = disk.open(&temporary, OpenMode::Create)?;
    file.set_len(bytes.len() as u64)?;
    file.write_all_at(&[IoSlice::new(bytes)], 0)?;
    file.sync_data()?;
    disk.rename(&temporary, &dir.join(name))?;
    disk.sync_dir(dir)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::{golden, seal_sample};

    #[test]
    fn mark_encodings_are_stable() {
        golden(&[FlushMark { covered: CommitlogOffset(4096), seal: seal_sample() }], &[]);
        golden(&[BootMark { id: "a boot".into() }], &[]);
    }
}
