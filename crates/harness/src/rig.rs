//! Machine-level faults: wiping, restoring, corrupting and filling a store, cutting its power, shifting a
//! node's clock, and blocking its log output.
//!
//! Some of them need root, a C compiler or a loop device. A fault that is not available returns an error with
//! the reason; it is never silently skipped.

use std::ffi::OsStr;
use std::io::{IoSlice, Write as _};
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, anyhow, bail, ensure};
use parking_lot::Mutex;
use platform::{Disk, OpenMode, OsDisk};
use tokio::process::Command;

use crate::files;

const CLOCK_SOURCE: &str = include_str!("shim/clock.c");
const POWER_CUT_SOURCE: &str = include_str!("shim/power_cut.c");
/// The environment variable that points the shim to a node's clock file.
const CLOCK_FILE: &str = "TRIREME_SHIM_CLOCK";

/// The kind of disk under a store.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum StoreDisk {
    /// A plain directory.
    #[default]
    Dir,
    /// An in-memory file system of this many MiB.
    Tmpfs(u32),
    /// An ext4 image on a loop device, of this many MiB.
    Ext4(u32),
}

/// The disks, clocks and tools of one group.
pub(crate) struct Rig {
    dir: PathBuf,
    mounts: Mutex<Vec<Mount>>,
    /// Why the requested disks could not be mounted, so that the stores are plain directories.
    disk_problem: Option<String>,
    /// The clock shim, or the reason that it is unavailable.
    shim: Result<PathBuf>,
}

struct Mount {
    path: PathBuf,
    /// The backing image, for a disk that supports power cuts.
    image: Option<PathBuf>,
}

impl Rig {
    /// Mounts the stores, and compiles the clock shim if requested.
    pub(crate) async fn new(dir: &Path, stores: &[PathBuf], disk: StoreDisk, clocks: bool) -> Self {
        let mut rig = Self {
            dir: dir.to_owned(),
            mounts: Mutex::default(),
            disk_problem: None,
            shim: Err(anyhow!("the cluster was started without the clock shim")),
        };
        for store in stores {
            if let Err(error) = rig.mount_store(store, disk).await {
                rig.disk_problem = Some(format!("{disk:?}: {error:#}"));
                break;
            }
        }
        if clocks {
            rig.shim = rig.compile_shim(stores.len()).await;
        }
        rig
    }

    fn mounts(&self) -> parking_lot::MutexGuard<'_, Vec<Mount>> {
        self.mounts.lock()
    }

    async fn mount_store(&self, store: &Path, disk: StoreDisk) -> Result<()> {
        let image = match disk {
            StoreDisk::Dir => return Ok(()),
            StoreDisk::Tmpfs(mib) => {
                OsDisk.create_dir_all(store)?;
                let size = format!("size={mib}m");
                run_tool(
                    "mount",
                    &[
                        "-t".as_ref(),
                        "tmpfs".as_ref(),
                        "-o".as_ref(),
                        size.as_ref(),
                        "tmpfs".as_ref(),
                        store.as_ref(),
                    ],
                )
                .await?;
                None
            }
            StoreDisk::Ext4(mib) => {
                OsDisk.create_dir_all(store)?;
                let image = store.with_extension("img");
                OsDisk.open(&image, OpenMode::CreateNew)?.set_len(u64::from(mib) << 20)?;
                run_tool("mkfs.ext4", &["-q".as_ref(), "-F".as_ref(), image.as_ref()]).await?;
                mount_image(&image, store).await?;
                Some(image)
            }
        };
        self.mounts().push(Mount { path: store.to_owned(), image });
        Ok(())
    }

    async fn compile_shim(&self, nodes: usize) -> Result<PathBuf> {
        for node in 0..nodes {
            self.reset_clocks(node)?;
        }
        let source = self.dir.join("clock.c");
        files::write(&source, CLOCK_SOURCE)?;
        let shim = self.dir.join("clock.so");
        let flags = ["-shared", "-fPIC", "-O1", "-o"].map(OsStr::new);
        run_tool("cc", &[&flags[..], &[shim.as_ref(), source.as_ref()]].concat()).await?;
        Ok(shim)
    }

    /// Prepares the clocks of a node that is added later. Its store is a plain directory.
    pub(crate) fn add_node(&self, node: usize) -> Result<()> {
        if self.shim.is_ok() { self.reset_clocks(node) } else { Ok(()) }
    }

    fn reset_clocks(&self, node: usize) -> Result<()> {
        set_clock(&self.clock_file(node), WALL_SHIFT_AT, 0)?;
        set_clock(&self.clock_file(node), SUSPENDED_TIME_AT, 0)
    }

    fn clock_file(&self, node: usize) -> PathBuf {
        self.dir.join(format!("clock-n{node}"))
    }

    /// The environment variables that load the shim into a node.
    pub(crate) fn env(&self, node: usize) -> Vec<(&'static str, PathBuf)> {
        match &self.shim {
            Ok(shim) => vec![("LD_PRELOAD", shim.clone()), (CLOCK_FILE, self.clock_file(node))],
            Err(_) => Vec::new(),
        }
    }

    /// Offsets a node's wall clock by `ms`. An offset of 0 restores it.
    pub(crate) fn shift_clock(&self, node: usize, ms: i64) -> Result<()> {
        self.set_clock(node, WALL_SHIFT_AT, ms)
    }

    /// Sets the total time that a node's monotonic clock has missed since its first start.
    pub(crate) fn set_suspended_time(&self, node: usize, ms: i64) -> Result<()> {
        self.set_clock(node, SUSPENDED_TIME_AT, ms)
    }

    fn set_clock(&self, node: usize, at: u64, ms: i64) -> Result<()> {
        if let Err(error) = &self.shim {
            bail!("cannot shift the clock: {error:#}");
        }
        set_clock(&self.clock_file(node), at, ms)
    }

    /// Fills the store's disk.
    pub(crate) fn fill(&self, store: &Path) -> Result<()> {
        self.mount_of(store)?;
        let file = OsDisk.open(&store.join(FILLER), OpenMode::Create)?;
        let mut bytes = OsDisk.space(store)?.available_bytes;
        let mut filled = file.len()?;
        // Try ever smaller sizes, because not all space that is reported as free can be allocated.
        while bytes >= FILLER_PIECE_MIN {
            match file.allocate(filled + bytes) {
                Ok(()) => filled += bytes,
                Err(_) => bytes /= 2,
            }
        }
        Ok(())
    }

    /// Removes the filler file.
    pub(crate) fn unfill(&self, store: &Path) -> Result<()> {
        self.mount_of(store)?;
        OsDisk.remove_file(&store.join(FILLER)).context("failed to remove the filler file")
    }

    /// Discards all unsynced writes on the store's disk. The node must be killed next.
    pub(crate) async fn shut_down_disk(&self, store: &Path) -> Result<()> {
        let image = self.mount_of(store)?;
        ensure!(image.is_some(), "cannot cut the power of {}: it is not an ext4 image", store.display());
        let (source, program) = (self.dir.join("power_cut.c"), self.dir.join("power_cut"));
        if !OsDisk.exists(&program) {
            files::write(&source, POWER_CUT_SOURCE)?;
            run_tool("cc", &["-O1".as_ref(), "-o".as_ref(), program.as_ref(), source.as_ref()]).await?;
        }
        run_tool(&program, &[store.as_ref()]).await
    }

    /// Remounts a disk that was shut down, which replays its journal.
    pub(crate) async fn remount_disk(&self, store: &Path) -> Result<()> {
        let image = self.mount_of(store)?.context("the disk is not an image")?;
        run_tool("umount", &[store.as_ref()]).await?;
        mount_image(&image, store).await
    }

    fn mount_of(&self, store: &Path) -> Result<Option<PathBuf>> {
        if let Some(problem) = &self.disk_problem {
            bail!("failed to mount the store's disk: {problem}");
        }
        let mounts = self.mounts();
        let mount = mounts.iter().find(|mount| mount.path == store);
        Ok(mount.context("the store has no disk of its own")?.image.clone())
    }

    /// Unmounts all disks lazily, so that running processes can finish.
    pub(crate) fn tear_down(&self) {
        for mount in self.mounts().drain(..) {
            // This is the final cleanup, so a failure cannot be handled.
            let _ = std::process::Command::new("umount").arg("-l").arg(&mount.path).status();
        }
    }
}

/// A segment's name is the offset of its first byte, in this many digits.
const SEGMENT_NAME_LEN: usize = 20;
const FILLER: &str = "filler";
const FILLER_PIECE_MIN: u64 = 4 << 10;

/// The offsets of the values in a node's clock file.
const WALL_SHIFT_AT: u64 = 0;
const SUSPENDED_TIME_AT: u64 = 8;

fn set_clock(file: &Path, at: u64, ms: i64) -> Result<()> {
    let file = OsDisk.open(file, OpenMode::Create)?;
    // The shim maps this file, so it must never be truncated.
    Ok(file.write_all_at(&[IoSlice::new(&ms.to_be_bytes())], at)?)
}

async fn mount_image(image: &Path, path: &Path) -> Result<()> {
    run_tool("mount", &["-o".as_ref(), "loop".as_ref(), image.as_ref(), path.as_ref()]).await
}

/// Runs an external command.
///
/// # Errors
/// If it cannot be started, or fails. The error includes its stderr.
pub(crate) async fn run_tool(program: impl AsRef<OsStr>, args: &[&OsStr]) -> Result<()> {
    let name = program.as_ref().display();
    let output = Command::new(program.as_ref()).args(args).output().await;
    let output = output.with_context(|| format!("failed to start {name}"))?;
    let stderr = String::from_utf8_lossy(&output.stderr);
    ensure!(output.status.success(), "{name}: {}", stderr.trim());
    Ok(())
}

/// Copies a directory recursively.
///
/// # Errors
/// If `cp` fails.
pub(crate) async fn copy_dir(from: &Path, to: &Path) -> Result<()> {
    let inside = from.join(".");
    OsDisk.create_dir_all(to)?;
    run_tool("cp", &["-a".as_ref(), "--sparse=always".as_ref(), inside.as_ref(), to.as_ref()]).await
}

/// Empties a directory without removing it, since it may be a mount point.
///
/// # Errors
/// If `find` fails.
pub(crate) async fn empty_dir(dir: &Path) -> Result<()> {
    run_tool("find", &[dir.as_ref(), "-mindepth".as_ref(), "1".as_ref(), "-delete".as_ref()]).await
}

/// Deletes all files under `dir`, except those called `name`.
pub(crate) async fn delete_files_except(dir: &Path, name: &str) -> Result<()> {
    let filter = ["-type", "f", "!", "-name", name, "-delete"].map(AsRef::as_ref);
    run_tool("find", &[&[dir.as_os_str()], &filter[..]].concat()).await
}

/// Flips one bit in the written part of a store's log, and returns a description of it. `choice` selects the
/// bit: half of all values fall into the last 64 KiB, and the rest are spread over the whole log.
///
/// # Errors
/// If the log is missing or empty.
pub(crate) fn flip_bit(store: &Path, choice: u64) -> Result<String> {
    let segments = segments(store)?;
    let mut ends = Vec::new();
    for segment in &segments {
        let file = OsDisk.open(segment, OpenMode::Read)?;
        let mut bytes = vec![0; file.len()? as usize];
        file.read_exact_at(&mut bytes, 0)?;
        ends.push(bytes.iter().rposition(|byte| *byte != 0).map_or(0, |last| last as u64 + 1));
    }
    let written: u64 = ends.iter().sum();
    ensure!(written > 0, "the log in {} is empty", store.display());
    let (in_tail, choice) = (choice.is_multiple_of(2), choice / 2);
    let window = if in_tail { written.min(64 << 10) } else { written };
    let mut at = written - window + choice / 8 % window;
    for (segment, end) in segments.iter().zip(ends) {
        if at < end {
            let file = OsDisk.open(segment, OpenMode::ReadWrite)?;
            let mut byte = [0];
            file.read_exact_at(&mut byte, at)?;
            byte[0] ^= 1 << (choice % 8);
            file.write_all_at(&[IoSlice::new(&byte)], at)?;
            file.sync_data()?;
            return Ok(format!("bit {} of byte {at} in {}", choice % 8, segment.display()));
        }
        at -= end;
    }
    bail!("byte {at} is beyond the {written} written bytes")
}

impl Rig {
    /// Turns a fault of the node's syncs on or off.
    pub(crate) fn set_sync_fault(&self, node: usize, fault: SyncFault, is_on: bool) -> Result<()> {
        if let Err(error) = &self.shim {
            bail!("no shim: {error:#}");
        }
        let mut path = self.clock_file(node).into_os_string();
        path.push(match fault {
            SyncFault::Fails => ".no-sync",
            SyncFault::Stalls => ".slow-sync",
        });
        let path = PathBuf::from(path);
        if is_on {
            OsDisk.open(&path, OpenMode::CreateNew)?;
        } else {
            OsDisk.remove_file(&path)?;
        }
        Ok(())
    }
}

/// A fault of a node's syncs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SyncFault {
    /// Every sync fails.
    Fails,
    /// Every sync takes half a second longer.
    Stalls,
}

/// The files of a log, in order.
fn segments(store: &Path) -> Result<Vec<PathBuf>> {
    let mut dir = store.join("commitlog");
    while OsDisk.exists(&dir.join("commitlog")) {
        dir.push("commitlog");
    }
    let is_segment = |path: &PathBuf| {
        let name = path.file_name().and_then(OsStr::to_str).unwrap_or_default();
        name.len() == SEGMENT_NAME_LEN && name.bytes().all(|byte| byte.is_ascii_digit())
    };
    let mut segments: Vec<PathBuf> = OsDisk.list(&dir)?.into_iter().filter(is_segment).collect();
    segments.sort();
    Ok(segments)
}

/// An entry in a segment: its log index, file offset and length.
type EntrySpan = (u64, u64, u64);

/// The kind of an entry that holds messages. Recovery treats damage to the other kinds differently.
const MESSAGES_KIND: u8 = 2;

/// The path and the message entries of a log's first segment. See `docs/internals/formats.md`.
pub(crate) fn entries(store: &Path) -> Result<(PathBuf, Vec<EntrySpan>)> {
    let path = segments(store)?.into_iter().next().context("no log")?;
    let file = OsDisk.open(&path, OpenMode::Read)?;
    let (mut entries, mut at, len) = (Vec::new(), 0, file.len()?);
    let mut head = [0; 48];
    while at + 48 <= len {
        file.read_exact_at(&mut head, at)?;
        let bytes = u64::from(u32::from_be_bytes(head[4..8].try_into()?));
        if &head[..4] != b"TRIe" || bytes < 48 {
            break;
        }
        if head[12] == MESSAGES_KIND {
            entries.push((u64::from_be_bytes(head[16..24].try_into()?), at, bytes));
        }
        at += bytes;
    }
    Ok((path, entries))
}

/// Flips a bit of a message entry in the first segment, and returns the entry's log index.
pub(crate) fn damage_entry(store: &Path, number: usize, at: u64) -> Result<u64> {
    let (path, entries) = entries(store)?;
    let (log_index, start, bytes) = *entries.get(number).context("no such entry")?;
    ensure!(at < bytes, "entry {log_index} has {bytes} bytes");
    let file = OsDisk.open(&path, OpenMode::ReadWrite)?;
    let mut byte = [0];
    file.read_exact_at(&mut byte, start + at)?;
    file.write_all_at(&[IoSlice::new(&[byte[0] ^ 0x20])], start + at)?;
    file.sync_data()?;
    Ok(log_index)
}

/// Replaces every occurrence of `old` in the first segment's messages with `new`.
pub(crate) fn alter(store: &Path, old: &[u8], new: &[u8]) -> Result<()> {
    ensure!(old.len() == new.len(), "the replacement must have the same length");
    let (path, entries) = entries(store)?;
    let file = OsDisk.open(&path, OpenMode::ReadWrite)?;
    let mut found = 0;
    for (_, start, bytes) in entries {
        let mut entry = vec![0; bytes as usize];
        file.read_exact_at(&mut entry, start)?;
        for (at, _) in entry.windows(old.len()).enumerate().filter(|(_, there)| *there == old) {
            file.write_all_at(&[IoSlice::new(new)], start + at as u64)?;
            found += 1;
        }
    }
    ensure!(found > 0, "the bytes to replace were not found");
    Ok(file.sync_data()?)
}

/// Writes more than a pipe can hold, so it blocks until the pipe is read.
pub(crate) fn fill_pipe(mut pipe: std::io::PipeWriter) {
    let line = [b"log filler ".repeat(9), b"\n".to_vec()].concat();
    for _ in 0..(256 << 10) / line.len() {
        // The reader may have been killed.
        if pipe.write_all(&line).is_err() {
            return;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_flipped_bit_is_in_written_data_and_can_be_flipped_back() {
        let dir = std::env::temp_dir().join(format!("trireme-flip-{}", std::process::id()));
        let log = dir.join("commitlog").join("commitlog");
        OsDisk.create_dir_all(&log).unwrap();
        let names = ["00000000000000000000", "00000000000000000008"];
        for (name, text) in [(names[0], "first\0\0\0"), (names[1], "second\0\0"), ("purge", "none of it")] {
            files::write(&log.join(name), text).unwrap();
        }
        let now = || -> Vec<u8> {
            let read = |name: &str| {
                let file = OsDisk.open(&log.join(name), OpenMode::Read).unwrap();
                let mut bytes = vec![0; 8];
                file.read_exact_at(&mut bytes, 0).unwrap();
                bytes
            };
            names.map(read).concat()
        };
        let before = now();
        for choice in 0..400 {
            flip_bit(&dir, choice).unwrap();
            let changed: Vec<usize> = before
                .iter()
                .zip(now())
                .enumerate()
                .filter(|(_, (a, b))| *a != b)
                .map(|(at, _)| at)
                .collect();
            assert_eq!(changed.len(), 1, "choice {choice}");
            assert_ne!(before[changed[0]], 0, "choice {choice}");
            flip_bit(&dir, choice).unwrap();
            assert_eq!(now(), before, "choice {choice}");
        }
        OsDisk.remove_dir_all(&dir).unwrap();
    }
}
