//! Detects directories that hold files from RocketMQ or another program, before anything is written to them.
//!
//! A node deletes and rebuilds its consume queues and key index, and RocketMQ keeps its own under the same
//! names. Stores have no marker file, so a store is recognized by the files that every release has written.

use std::io;
use std::path::{Component, Path, PathBuf};

use platform::{Disk, OpenMode};

/// Files and directories that only RocketMQ's store or DLedger's log has.
const ROCKETMQ_FILES: [&str; 7] = [
    "abort",
    "checkpoint",
    "config/topics.json",
    "config/subscriptionGroup.json",
    "config/consumerOffset.json",
    "currterm",
    "timerwheel",
];
/// The directories that RocketMQ scans in its store.
const ROCKETMQ_DIRS: [&str; 4] = ["commitlog", "config", "consumequeue", "index"];
/// A log directory contains one of these from its first start onward.
const LOG_FILES: [&str; 3] = ["raft/identity", "raft/vote", "commitlog/run"];
/// Bookkeeping files in the consume queue directory.
const QUEUE_MARKS: [&str; 3] = ["boot.mark", "flushed.mark", "writing.mark"];
const EVENT_FILES: [&str; 2] = ["events.jsonl", "events.1.jsonl"];

/// The reason a directory must not be used as a store.
#[derive(Debug, thiserror::Error)]
pub enum ForeignStore {
    /// The directory holds RocketMQ's data.
    #[error(
        "{} is part of a RocketMQ store (found {}), which Trireme cannot open; nothing was changed. Choose an empty \
         directory, and see docs/migrating.md for how to move from RocketMQ",
        dir.display(), found.display()
    )]
    RocketMq {
        /// The configured directory.
        dir: PathBuf,
        /// The file that identifies the directory as RocketMQ's.
        found: PathBuf,
    },
    /// A file is in a place where the node would delete or overwrite it.
    #[error(
        "{} was not created by Trireme, which would delete or overwrite it; nothing was changed. Move it away, or choose \
         an empty directory. If it is RocketMQ's, see docs/migrating.md",
        found.display()
    )]
    File {
        /// The first such file.
        found: PathBuf,
    },
    /// A directory cannot be listed, so its owner is unknown.
    #[error("cannot use {}", dir.display())]
    Unreadable {
        /// The directory.
        dir: PathBuf,
        /// The underlying I/O error.
        source: io::Error,
    },
}

/// Whether a node has run on the store in `root`. None has on one that was just restored or imported.
pub fn has_run(disk: &dyn Disk, root: &Path) -> bool {
    first_existing(disk, root, &EVENT_FILES).is_some()
}

/// Checks that a node may use `root` as its store and `log` as its log directory. Writes nothing.
///
/// # Errors
/// If either holds files of another program that the node could damage, or cannot be read.
pub fn check_store(disk: &dyn Disk, root: &Path, log: &Path) -> Result<(), ForeignStore> {
    let (root, log) = (&resolve(disk, root), &resolve(disk, log));
    let (queues, index) = (root.join("consumequeue"), root.join("index"));
    let owns_log = first_existing(disk, log, &LOG_FILES).is_some();
    let events = first_existing(disk, root, &EVENT_FILES);
    let owns_root = events.as_ref().is_some_and(|events| is_event_log(disk, events))
        || first_existing(disk, &queues, &QUEUE_MARKS).is_some()
        || (owns_log && (log.starts_with(root) || events.is_some()));
    // A node that already runs among the remains of a RocketMQ store keeps running, unless RocketMQ has used
    // the store since.
    let modified_ms =
        |dir: &Path, names: &[&str]| names.iter().filter_map(|name| disk.modified_ms(&dir.join(name))).max();
    let last_used_ms = modified_ms(log, &LOG_FILES).max(modified_ms(root, &EVENT_FILES));
    if !(owns_log && owns_root) || modified_ms(root, &ROCKETMQ_FILES) > last_used_ms {
        check_not_rocketmq(disk, root)?;
        check_not_rocketmq(disk, log)?;
    }
    if let Some(found) = events.filter(|_| !owns_root) {
        return Err(ForeignStore::File { found });
    }
    check_files(disk, &queues, &|name| owns_root && (is_offset(name) || QUEUE_MARKS.contains(&name)))?;
    check_files(disk, &index, &|name| owns_root && name.split('.').next().is_some_and(is_offset))?;
    check_files(disk, &log.join("checkpoints"), &|name| owns_log && is_checkpoint(name))?;
    if !owns_root {
        check_files(disk, &root.join("consumequeue.removed"), &|_| false)?;
    }
    if !owns_log {
        check_files(disk, &log.join("commitlog"), &|_| false)?;
    }
    Ok(())
}

/// The directory that `path` will refer to once its missing directories are created: `missing/../store` does
/// not exist now, but will resolve to `store`.
pub fn resolve(disk: &dyn Disk, path: &Path) -> PathBuf {
    let mut resolved = PathBuf::new();
    for part in path.components() {
        if part == Component::ParentDir && resolved.file_name().is_some() && !disk.exists(&resolved) {
            resolved.pop();
        } else {
            resolved.push(part);
        }
    }
    if resolved.as_os_str().is_empty() { ".".into() } else { resolved }
}

/// Checks that `dir` is neither a RocketMQ store nor one of its directories. Writes nothing.
///
/// # Errors
/// If `dir` belongs to RocketMQ or cannot be read.
pub fn check_not_rocketmq(disk: &dyn Disk, dir: &Path) -> Result<(), ForeignStore> {
    let is_log_part = |path: &PathBuf| is_offset(&name_of(path)) || is_dledger_log(disk, path);
    let enclosing_stores = dir.ancestors().filter(|path| ROCKETMQ_DIRS.contains(&&*name_of(path)));
    let found = list(disk, dir)?
        .into_iter()
        .find(is_log_part)
        .or_else(|| first_existing(disk, dir, &ROCKETMQ_FILES))
        .or_else(|| {
            enclosing_stores
                .filter_map(Path::parent)
                .find_map(|store| first_existing(disk, store, &ROCKETMQ_FILES))
        });
    found.map_or(Ok(()), |found| Err(ForeignStore::RocketMq { dir: dir.to_owned(), found }))
}

fn is_dledger_log(disk: &dyn Disk, path: &Path) -> bool {
    name_of(path).starts_with("dledger-") && first_existing(disk, path, &["data", "currterm"]).is_some()
}

/// Fails on the first file under `dir` whose name `is_ours` rejects.
fn check_files(disk: &dyn Disk, dir: &Path, is_ours: &dyn Fn(&str) -> bool) -> Result<(), ForeignStore> {
    for path in list(disk, dir)? {
        let name = name_of(&path);
        // File systems and file browsers create these themselves.
        if is_ours(&name) || ["lost+found", ".DS_Store"].contains(&&*name) || name.starts_with(".nfs") {
            continue;
        }
        match disk.list(&path) {
            Err(error) if is_not_a_directory(&error) && disk.exists(&path) => {
                return Err(ForeignStore::File { found: path });
            }
            _ => check_files(disk, &path, is_ours)?,
        }
    }
    Ok(())
}

/// The entries of `dir`; none if it does not exist.
fn list(disk: &dyn Disk, dir: &Path) -> Result<Vec<PathBuf>, ForeignStore> {
    match disk.list(dir) {
        Err(error) if is_not_a_directory(&error) => Ok(Vec::new()),
        listed => listed.map_err(|source| ForeignStore::Unreadable { dir: dir.to_owned(), source }),
    }
}

fn is_not_a_directory(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::NotADirectory | io::ErrorKind::NotFound)
}

fn first_existing(disk: &dyn Disk, dir: &Path, names: &[&str]) -> Option<PathBuf> {
    names.iter().map(|name| dir.join(name)).find(|path| disk.exists(path))
}

/// Whether the file is empty or starts like a node's event log.
fn is_event_log(disk: &dyn Disk, path: &Path) -> bool {
    const START: &[u8] = br#"{"n":"#;
    let Ok(file) = disk.open(path, OpenMode::Read) else { return false };
    let mut start = [0; START.len()];
    file.len().is_ok_and(|bytes| bytes == 0) || (file.read_exact_at(&mut start, 0).is_ok() && start == START)
}

fn name_of(path: &Path) -> String {
    path.file_name().unwrap_or_default().to_string_lossy().into_owned()
}

/// Segments, queue files and index files are named after a 20-digit offset. RocketMQ's index file names have
/// 17 digits.
fn is_offset(name: &str) -> bool {
    name.len() == 20 && name.bytes().all(|byte| byte.is_ascii_digit())
}

/// `<index>-<term>-<offset>.<reason>`, or `<number>.writing`.
fn is_checkpoint(name: &str) -> bool {
    name.split_once('.').is_some_and(|(numbers, reason)| {
        ["newest", "boundary", "installed", "writing"].contains(&reason)
            && numbers.split('-').all(|number| number.parse::<u64>().is_ok())
    })
}
