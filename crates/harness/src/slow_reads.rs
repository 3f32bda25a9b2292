//! Throttled disk reads: a cgroup limits how many bytes per second a process reads from its store's disk.
//!
//! This uses cgroup v1 (`blkio.throttle.read_bps_device`) or v2 (`io.max`), and needs root. Reads from the
//! page cache are not throttled, so [`evict`] the store first.

use std::path::{Path, PathBuf};

use anyhow::{Context, Result, bail};
use platform::{Disk, OpenMode, OsDisk};

use crate::files;

/// The root of cgroup v1's block I/O controller.
const V1: &str = "/sys/fs/cgroup/blkio";
/// The root of cgroup v2.
const V2: &str = "/sys/fs/cgroup";

/// The read throttle of one process. Dropping it removes the throttle.
pub(crate) struct SlowReads {
    pid: i32,
    group: PathBuf,
    parent: PathBuf,
}

impl SlowReads {
    /// Limits process `pid` to reading `bytes_per_second` from the disk under `store`.
    ///
    /// # Errors
    /// If cgroups are not available or not writable.
    pub(crate) fn impose(pid: i32, store: &Path, bytes_per_second: u64) -> Result<Self> {
        let device = disk_under(store)?;
        let (parent, limit, text) = if OsDisk.exists(&Path::new(V1).join("cgroup.procs")) {
            (PathBuf::from(V1), "blkio.throttle.read_bps_device", format!("{device} {bytes_per_second}"))
        } else if OsDisk.exists(&Path::new(V2).join("cgroup.controllers")) {
            files::write(&Path::new(V2).join("cgroup.subtree_control"), "+io").context("cgroup v2, io")?;
            (PathBuf::from(V2), "io.max", format!("{device} rbps={bytes_per_second}"))
        } else {
            bail!("neither {V1} nor {V2}/cgroup.controllers exists");
        };
        let group = parent.join(format!("trireme-slow-{pid}"));
        OsDisk.create_dir_all(&group).with_context(|| format!("control group {}", group.display()))?;
        let slow = Self { pid, group, parent };
        let limit = slow.group.join(limit);
        files::write(&limit, &text).with_context(|| format!("{text} to {}", limit.display()))?;
        slow.join(&slow.group).context("failed to move the process into its cgroup")?;
        Ok(slow)
    }

    fn join(&self, group: &Path) -> std::io::Result<()> {
        files::write(&group.join("cgroup.procs"), &self.pid.to_string())
    }
}

impl Drop for SlowReads {
    fn drop(&mut self) {
        let _ = self.join(&self.parent); // if the process has exited, the cgroup is already empty
        let _ = rustix::fs::rmdir(&self.group); // a killed process may linger; a leftover cgroup is harmless
    }
}

/// The `major:minor` of the whole disk under `dir`, because limits do not apply to partitions.
fn disk_under(dir: &Path) -> Result<String> {
    let status = rustix::fs::stat(dir).with_context(|| format!("{}", dir.display()))?;
    let device = format!("{}:{}", rustix::fs::major(status.st_dev), rustix::fs::minor(status.st_dev));
    let block = PathBuf::from(format!("/sys/dev/block/{device}"));
    if !OsDisk.exists(&block) {
        bail!("{} is not on a block device (its device is {device})", dir.display());
    }
    if OsDisk.exists(&block.join("partition")) {
        return Ok(files::read(&block.join("../dev"))?.trim().to_owned());
    }
    Ok(device)
}

/// Evicts the files under `dir` from the page cache, except for pages that a running process has mapped.
///
/// # Errors
/// If a file cannot be read.
pub(crate) fn evict(dir: &Path) -> Result<()> {
    for path in OsDisk.list(dir)? {
        if rustix::fs::stat(&path).is_ok_and(|status| {
            rustix::fs::FileType::from_raw_mode(status.st_mode) == rustix::fs::FileType::Directory
        }) {
            evict(&path)?;
            continue;
        }
        let file = OsDisk.open(&path, OpenMode::Read).with_context(|| format!("{}", path.display()))?;
        if let Some(fd) = file.as_file() {
            rustix::fs::fsync(fd)?; // dirty pages cannot be evicted
        }
        file.drop_cache(0, file.len()?);
    }
    Ok(())
}
