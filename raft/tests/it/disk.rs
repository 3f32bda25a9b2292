//! A real disk with fault injection: a changed boot id, failing or hanging syncs, and no space for
//! checkpoints.

use std::io::{self, IoSlice};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use platform::{Disk, OpenMode, OsDisk};
use store::sim::{Gate, HookedDisk, Operation};

/// A disk for one node. Clones share their faults.
#[derive(Clone)]
pub struct TestDisk {
    boot_id: String,
    fails: Arc<AtomicBool>,
    refuses_checkpoints: Arc<AtomicBool>,
    stall: Gate,
}

impl TestDisk {
    /// A disk whose boot id is that of the machine's `count`th boot.
    pub fn booted(count: u32) -> Self {
        Self {
            boot_id: format!("boot {count}"),
            fails: Arc::default(),
            refuses_checkpoints: Arc::default(),
            stall: Gate::default(),
        }
    }

    /// Makes checkpoint writes fail with a full disk, or succeed again.
    pub fn refuse_checkpoints(&self, refuse: bool) {
        self.refuses_checkpoints.store(refuse, Ordering::Relaxed);
    }

    /// Makes syncs hang, or releases them.
    pub fn hang(&self, hang: bool) {
        self.stall.set_closed(hang);
    }

    /// Makes every later sync fail.
    pub fn fail(&self) {
        self.fails.store(true, Ordering::Relaxed);
    }

    pub fn into_disk(self) -> Arc<dyn Disk> {
        let Self { boot_id, fails, refuses_checkpoints, stall } = self;
        let mut disk = HookedDisk::new(OsDisk, move |operation, path| {
            let is_checkpoint = path.parent().is_some_and(|dir| dir.ends_with("checkpoints"));
            match operation {
                Operation::Write if is_checkpoint && refuses_checkpoints.load(Ordering::Relaxed) => {
                    return Err(io::ErrorKind::StorageFull.into());
                }
                Operation::Sync if fails.load(Ordering::Relaxed) => {
                    return Err(io::Error::other("the disk is broken"));
                }
                Operation::Sync => stall.pass(),
                _ => {}
            }
            Ok(())
        });
        disk.boot_id = boot_id;
        Arc::new(disk)
    }
}

/// Flips one bit of a file.
pub fn change_byte(path: &Path, offset: u64) {
    let file = OsDisk.open(path, OpenMode::ReadWrite).unwrap();
    let mut byte = [0];
    file.read_exact_at(&mut byte, offset).unwrap();
    file.write_all_at(&[IoSlice::new(&[byte[0] ^ 0x10])], offset).unwrap();
}
