//! Faults of a node's disk, clock, log output and runtime.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, Result};
use parking_lot::MutexGuard;

use super::Cluster;
use crate::hang::Hang;
use crate::rig::{self, SyncFault};
use crate::slow_reads::{self, SlowReads};
use crate::view::node_name;

impl Cluster {
    /// Deletes the store of a stopped node.
    ///
    /// # Errors
    /// If it cannot be deleted.
    pub async fn wipe(&self, id: usize) -> Result<()> {
        rig::empty_dir(&self.store_dir(id)).await
    }

    /// Copies the store of a stopped node, and returns the copy's path.
    ///
    /// # Errors
    /// If the copy fails.
    pub async fn copy_store(&self, id: usize) -> Result<PathBuf> {
        let copy = self.dir.join(format!("copy-{}", node_name(id)));
        rig::empty_dir(&copy).await.ok(); // there may be none yet
        rig::copy_dir(&self.store_dir(id), &copy).await?;
        Ok(copy)
    }

    /// Replaces the store of a stopped node with a copy.
    ///
    /// # Errors
    /// If the copy fails.
    pub async fn restore_store(&self, id: usize, copy: &Path) -> Result<()> {
        self.wipe(id).await?;
        rig::copy_dir(copy, &self.store_dir(id)).await
    }

    /// Like [`Self::restore_store`], but as a disk snapshot would: the node cannot tell that its files are copies.
    ///
    /// # Errors
    /// If the copy fails.
    pub async fn roll_back_store(&self, id: usize, copy: &Path) -> Result<()> {
        rig::delete_files_except(&self.store_dir(id), "identity").await?;
        rig::copy_dir(copy, &self.store_dir(id)).await
    }

    /// Flips one bit in the log of a stopped node, and returns a description of it.
    ///
    /// # Errors
    /// If the node has no log.
    pub fn flip_bit(&self, id: usize, choice: u64) -> Result<String> {
        rig::flip_bit(&self.store_dir(id), choice)
    }

    /// Flips a bit at byte `offset` of the `number`th message entry in a node's first segment, and returns
    /// the entry's log index. The node may be running.
    ///
    /// # Errors
    /// If there is no such entry.
    pub fn damage_entry(&self, id: usize, number: usize, offset: u64) -> Result<u64> {
        rig::damage_entry(&self.store_dir(id), number, offset)
    }

    /// Replaces `old` with `new`, which must be as long, in a node's first segment. The node may be running.
    ///
    /// # Errors
    /// If `old` is not found.
    pub fn alter_log(&self, id: usize, old: &str, new: &str) -> Result<()> {
        rig::alter(&self.store_dir(id), old.as_bytes(), new.as_bytes())
    }

    /// The number of message entries in a node's first segment.
    ///
    /// # Errors
    /// If the node has no log.
    pub fn count_entries(&self, id: usize) -> Result<usize> {
        Ok(rig::entries(&self.store_dir(id))?.1.len())
    }

    /// Turns a fault of the node's syncs on or off. The cluster must have the clock shim.
    ///
    /// # Errors
    /// If the shim is not available.
    pub fn set_sync_fault(&self, id: usize, fault: SyncFault, is_on: bool) -> Result<()> {
        self.rig.set_sync_fault(id, fault, is_on)
    }

    /// Offsets a node's wall clock by `ms`. An offset of 0 restores it.
    ///
    /// # Errors
    /// If the shim is not available.
    pub fn shift_clock(&self, id: usize, ms: i64) -> Result<()> {
        self.rig.shift_clock(id, ms)
    }

    /// Sets the total time that a node's monotonic clock has missed since its first start, as on a suspended
    /// machine. Call it while the node is paused, and add no more than the length of the pause.
    ///
    /// # Errors
    /// If the shim is not available.
    pub fn set_suspended_time(&self, id: usize, time: Duration) -> Result<()> {
        self.rig.set_suspended_time(id, time.as_millis() as i64)
    }

    /// Fills a node's disk.
    ///
    /// # Errors
    /// If it has no disk of its own.
    pub fn fill_disk(&self, id: usize) -> Result<()> {
        self.rig.fill(&self.store_dir(id))
    }

    /// Frees the space that [`Cluster::fill_disk`] took.
    ///
    /// # Errors
    /// If the disk was not filled.
    pub fn unfill_disk(&self, id: usize) -> Result<()> {
        self.rig.unfill(&self.store_dir(id))
    }

    /// Simulates a power loss: kills the nodes and discards their unsynced writes.
    ///
    /// # Errors
    /// If one of them is not running, or has no ext4 image.
    pub async fn cut_power(&self, ids: &[usize]) -> Result<()> {
        // Shut the disks down before the kill, or the kernel would still write back the page cache. Pause the
        // nodes first, because one that sees its disk fail exits on its own.
        for id in ids {
            self.pause(*id).await?;
        }
        for id in ids {
            self.rig.shut_down_disk(&self.store_dir(*id)).await?;
        }
        self.kill_together(ids).await?;
        for id in ids {
            self.rig.remount_disk(&self.store_dir(*id)).await?;
        }
        Ok(())
    }

    /// Pauses the reader of a node's log output, and fills the pipe.
    ///
    /// # Errors
    /// If the cluster has no log pipes, or the node is not running.
    pub async fn block_log(&self, id: usize) -> Result<()> {
        let process = self.nodes[id].process.lock().await;
        process.as_ref().with_context(|| format!("{} is not running", node_name(id)))?.block_log()
    }

    /// Resumes the reader of a node's log output.
    ///
    /// # Errors
    /// If the cluster has no log pipes, or the node is not running.
    pub async fn unblock_log(&self, id: usize) -> Result<()> {
        let process = self.nodes[id].process.lock().await;
        process.as_ref().with_context(|| format!("{} is not running", node_name(id)))?.unblock_log()
    }

    /// Evicts the store of a stopped node from the page cache.
    ///
    /// # Errors
    /// If it cannot be read.
    pub fn evict_store(&self, id: usize) -> Result<()> {
        slow_reads::evict(&self.store_dir(id))
    }

    /// Throttles a node's disk reads until [`Cluster::end_slow_reads`].
    ///
    /// # Errors
    /// If it is not running, or this machine cannot throttle reads.
    pub fn slow_reads(&self, id: usize, bytes_per_second: u64) -> Result<()> {
        let pid = self.pid(id).with_context(|| format!("{} is not running", node_name(id)))?;
        let limit = SlowReads::impose(pid, &self.store_dir(id), bytes_per_second)?;
        self.slow().insert(id, limit);
        Ok(())
    }

    /// Removes the read throttle, if there is one.
    pub fn end_slow_reads(&self, id: usize) {
        self.slow().remove(&id);
    }

    /// Freezes a node's broker runtime, but none of its other threads, until [`Cluster::end_hang`].
    ///
    /// # Errors
    /// If it is not running, or this machine does not allow `ptrace`.
    pub fn hang_broker(&self, id: usize) -> Result<()> {
        let pid = self.pid(id).with_context(|| format!("{} is not running", node_name(id)))?;
        let hang = Hang::start(pid)?;
        self.hangs().insert(id, hang);
        Ok(())
    }

    /// Unfreezes the broker runtime, if it is frozen.
    pub fn end_hang(&self, id: usize) {
        self.hangs().remove(&id);
    }

    fn hangs(&self) -> MutexGuard<'_, BTreeMap<usize, Hang>> {
        self.hangs.lock()
    }

    fn slow(&self) -> MutexGuard<'_, BTreeMap<usize, SlowReads>> {
        self.slow.lock()
    }
}
