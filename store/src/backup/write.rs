//! Adding to a backup, and pruning it.

use std::collections::BTreeMap;
use std::io::{self, IoSlice};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use platform::{Disk, DiskFile, OpenMode};

use super::adopt::adopt_unlisted;
use super::error::{BackupError, io_at};
use super::files::{self, GROUP, MANIFEST, PARTIAL_CHECKPOINT};
use super::manifest::{CHECKPOINT_DIR, GroupInfo, LOG_DIR, LogStartSeen, Manifest, SegmentCopy};
use super::parts;
use super::read::{Backup, load_checkpoint};
use crate::archive::{PartDir, PartId};
use crate::{CommitlogOffset, DirLock, StoredEntry};

/// The number of written files that stay open until the next commit.
const UNSYNCED_FILES_MAX: usize = 64;

/// The only writer of a backup directory. Nothing that it adds counts until [`BackupWriter::commit`].
///
/// Drop it after a [`BackupError::Io`]: a failed sync cannot be retried. The next writer adopts what is intact,
/// and discards the rest.
pub struct BackupWriter {
    disk: Arc<dyn Disk>,
    dir: PathBuf,
    /// Includes what is written but not committed.
    manifest: Manifest,
    unsynced: BTreeMap<PathBuf, Arc<dyn DiskFile>>,
    has_new_files: bool,
    /// Whether the file for the next manifest is allocated.
    has_reserve: bool,
    _lock: DirLock,
}

/// A checkpoint that is being received.
pub struct PartialCheckpoint {
    file: Arc<dyn DiskFile>,
    path: PathBuf,
    bytes: u64,
}

impl PartialCheckpoint {
    /// Appends the next chunk of the file.
    ///
    /// # Errors
    /// If the disk fails.
    pub fn append(&mut self, chunk: &[u8]) -> Result<(), BackupError> {
        self.file.write_all_at(&[IoSlice::new(chunk)], self.bytes).map_err(io_at(&self.path))?;
        self.bytes += chunk.len() as u64;
        Ok(())
    }

    /// The number of bytes received so far.
    pub fn bytes(&self) -> u64 {
        self.bytes
    }
}

impl BackupWriter {
    /// Locks the backup of `group` in `dir`, creating it if needed, and makes the directory private.
    ///
    /// # Errors
    /// See [`Backup::check_destination`]. Also if another process is writing to it.
    pub fn open(disk: Arc<dyn Disk>, dir: &Path, group: &GroupInfo) -> Result<Self, BackupError> {
        let empty = Manifest::empty(group.clone());
        empty.validate().map_err(|error| io_at(dir)(error.into()))?;
        // Not even a lock file goes into a directory that is not ours.
        if !disk.exists(&dir.join("lock")) {
            Backup::check_destination(&*disk, dir, group)?;
        }
        let lock = DirLock::acquire(&*disk, dir)?;
        let mut manifest = Backup::check_destination(&*disk, dir, group)?;
        let prepare = || {
            disk.make_private(dir)?;
            [LOG_DIR, CHECKPOINT_DIR].iter().try_for_each(|name| disk.create_dir_all(&dir.join(name)))?;
            disk.sync_dir(dir) // the previous writer may have died before it synced its manifest's name
        };
        prepare().map_err(io_at(dir))?;
        if let Some(manifest) = &mut manifest {
            adopt_unlisted(&*disk, dir, manifest, |_| false)?;
            files::remove_leftovers(&*disk, dir, manifest)?;
        } else {
            files::write_record(&*disk, dir, GROUP, group)?;
            files::write_record(&*disk, dir, MANIFEST, &empty)?;
            let parent =
                dir.parent().map(|parent| if parent == Path::new("") { Path::new(".") } else { parent });
            if let Some(parent) = parent.filter(|parent| disk.exists(parent)) {
                disk.sync_dir(parent).map_err(io_at(parent))?;
            }
        }
        let (dir, manifest) = (dir.to_path_buf(), manifest.unwrap_or(empty));
        Ok(Self {
            disk,
            dir,
            manifest,
            unsynced: BTreeMap::new(),
            has_new_files: false,
            has_reserve: false,
            _lock: lock,
        })
    }

    /// What the backup will hold after the next commit.
    pub fn manifest(&self) -> &Manifest {
        &self.manifest
    }

    /// Records that what follows may need the feature level `level`.
    ///
    /// # Errors
    /// If the disk fails.
    pub fn raise_level(&mut self, level: u16) -> Result<(), BackupError> {
        if level <= self.manifest.group.feature_level {
            return Ok(());
        }
        self.manifest.group.feature_level = level;
        self.has_reserve = false;
        files::write_record(&*self.disk, &self.dir, GROUP, &self.manifest.group)
    }

    /// Verifies and adds committed entries: consecutive ones from one segment, which the backup lacks.
    ///
    /// # Errors
    /// If they are corrupt or do not fit their neighbors, in which case nothing is added, or if the disk fails.
    pub fn append(&mut self, entries: &Bytes) -> Result<(), BackupError> {
        let mut rest = entries.clone();
        let first = next_entry(&mut rest)?;
        let (at, mut copy, is_new) = self.place(&first)?;
        let segment_bytes = self.manifest.group.segment_bytes;
        while !rest.is_empty() {
            let entry = next_entry(&mut rest)?;
            if entry.header.offset != copy.end() || !copy.is_followed_by(&entry, segment_bytes) {
                return Err(BackupError::Diverged { log_index: entry.header.log_index });
            }
            copy.push(&entry);
        }
        let next = self.manifest.segments.get(if is_new { at } else { at + 1 });
        let precedes = |next| copy.precedes(next) && copy.last.term <= next.first.term;
        if !copy.is_valid(segment_bytes) || !next.is_none_or(precedes) {
            return Err(BackupError::Diverged { log_index: copy.last.log_index });
        }
        self.reserve()?;
        let path = copy.path_in(&self.dir);
        self.write(&path, entries, copy.bytes - entries.len() as u64).map_err(io_at(&path))?;
        self.has_new_files |= is_new;
        if is_new {
            self.manifest.segments.insert(at, copy);
        } else {
            self.manifest.segments[at] = copy;
        }
        if self.unsynced.len() >= UNSYNCED_FILES_MAX { self.sync_files() } else { Ok(()) }
    }

    /// Finds the file for `entry`. Returns its position in the manifest, its description with the entry, and
    /// whether it is a new one.
    fn place(&self, entry: &StoredEntry) -> Result<(usize, SegmentCopy, bool), BackupError> {
        let (segments, segment_bytes) = (&self.manifest.segments, self.manifest.group.segment_bytes);
        let (log_index, new) = (entry.header.log_index, SegmentCopy::starting_with(entry));
        let at = segments.partition_point(|segment| segment.first.log_index <= log_index);
        let previous = segments[..at].last();
        let fits = |previous: &SegmentCopy| {
            let is_after_gap =
                previous.last.log_index + 1 < log_index && previous.last.term <= new.first.term;
            previous.is_followed_by(entry, segment_bytes) || (is_after_gap && previous.precedes(&new))
        };
        if !new.is_valid(segment_bytes) || !previous.is_none_or(fits) {
            return Err(BackupError::Diverged { log_index });
        }
        Ok(match previous {
            Some(previous) if previous.end() == new.offset && !new.offset.0.is_multiple_of(segment_bytes) => {
                let mut extended = previous.clone();
                extended.push(entry);
                (at - 1, extended, false)
            }
            _ => (at, new, true),
        })
    }

    fn write(&mut self, path: &Path, bytes: &[u8], position: u64) -> io::Result<()> {
        if !self.unsynced.contains_key(path) {
            self.unsynced.insert(path.to_path_buf(), self.disk.open(path, OpenMode::Create)?);
        }
        let file = &self.unsynced[path];
        file.write_all_at(&[IoSlice::new(bytes)], position)?;
        file.start_write_back(position, bytes.len() as u64);
        Ok(())
    }

    /// Starts receiving a checkpoint, in place of any that is unfinished.
    ///
    /// # Errors
    /// If the disk fails.
    pub fn receive_checkpoint(&mut self) -> Result<PartialCheckpoint, BackupError> {
        self.reserve()?;
        let path = self.dir.join(PARTIAL_CHECKPOINT);
        let file = self.disk.open(&path, OpenMode::Create).map_err(io_at(&path))?;
        file.set_len(0).map_err(io_at(&path))?;
        Ok(PartialCheckpoint { file, path, bytes: 0 })
    }

    /// Verifies and adds a complete checkpoint, unless the backup already has one of the same entry.
    ///
    /// # Errors
    /// If it is corrupt, or the disk fails.
    pub fn add_checkpoint(&mut self, partial: PartialCheckpoint) -> Result<(), BackupError> {
        let PartialCheckpoint { file, path, .. } = partial;
        let copy = match load_checkpoint(Arc::clone(&file), &path) {
            Err(BackupError::Damaged { fault, .. }) => {
                return Err(BackupError::BadCheckpoint(io::Error::other(format!("it {fault}"))));
            }
            loaded => loaded?.1,
        };
        if !copy.is_valid() {
            return Err(BackupError::Diverged { log_index: copy.last.log_index });
        }
        let checkpoints = &mut self.manifest.checkpoints;
        if let Err(at) = checkpoints.binary_search_by_key(&copy.last.log_index, |known| known.last.log_index)
        {
            let named = copy.path_in(&self.dir);
            self.disk.rename(&path, &named).map_err(io_at(&named))?;
            checkpoints.insert(at, copy);
            self.unsynced.insert(named, file);
            self.has_new_files = true;
        }
        if self.unsynced.len() >= UNSYNCED_FILES_MAX { self.sync_files() } else { Ok(()) }
    }

    /// Records that at `at_ms`, the group's log started at `log_start` and had nothing that the backup lacks at
    /// its end.
    pub fn mark_caught_up(&mut self, at_ms: u64, log_start: CommitlogOffset) {
        if let Some(last) = self.manifest.segments.last_mut() {
            last.caught_up_ms = last.caught_up_ms.max(Some(at_ms));
        }
        self.record_log_start(at_ms, log_start);
    }

    /// Records that at `at_ms`, the group's log started at `log_start`. Returns whether that is news.
    pub fn record_log_start(&mut self, at_ms: u64, log_start: CommitlogOffset) -> bool {
        let is_new = self.manifest.log_starts.last().is_none_or(|seen| seen.offset < log_start);
        self.manifest.log_starts.extend(is_new.then_some(LogStartSeen { at_ms, offset: log_start }));
        is_new
    }

    /// The copies of the group's archive parts. A part counts as soon as it is received.
    pub fn parts(&self) -> PartDir {
        PartDir::within(Arc::clone(&self.disk), &self.dir)
    }

    /// Records that the group's archive consisted of `current` at `at_ms`, and deletes the parts that no restore to
    /// `horizon_ms` or later needs. Returns the bytes freed.
    ///
    /// # Errors
    /// If the disk fails, or the list of parts is damaged.
    pub fn record_parts(
        &mut self,
        current: &[PartId],
        at_ms: Option<u64>,
        horizon_ms: Option<u64>,
    ) -> Result<u64, BackupError> {
        let freed = parts::record(&*self.disk, &self.dir, current, at_ms, horizon_ms)?;
        if self.has_reserve && !self.disk.exists(&self.dir.join(files::PARTIAL_RECORD)) {
            self.has_reserve = false;
            self.reserve()?;
        }
        Ok(freed)
    }

    /// Makes everything that was added durable, and then replaces the manifest.
    ///
    /// # Errors
    /// If the disk fails. The previous manifest and all that it covers stay intact.
    pub fn commit(&mut self) -> Result<(), BackupError> {
        self.sync_files()?;
        if std::mem::take(&mut self.has_new_files) {
            for dir in [LOG_DIR, CHECKPOINT_DIR].map(|name| self.dir.join(name)) {
                self.disk.sync_dir(&dir).map_err(io_at(&dir))?;
            }
        }
        self.has_reserve = false;
        files::write_record(&*self.disk, &self.dir, MANIFEST, &self.manifest)?;
        let _ = self.reserve(); // the next write tries again, and reports the error
        Ok(())
    }

    /// Sets room aside for the next manifest. Pruning has to write one before it can free a full disk.
    fn reserve(&mut self) -> Result<(), BackupError> {
        if !self.has_reserve {
            files::reserve_record(&*self.disk, &self.dir, &self.manifest)?;
            self.has_reserve = true;
        }
        Ok(())
    }

    fn sync_files(&mut self) -> Result<(), BackupError> {
        for (path, file) in std::mem::take(&mut self.unsynced) {
            file.sync_data().map_err(io_at(&path))?;
            file.drop_cache(0, 0); // the whole file, which would otherwise displace the log of a node on this machine
        }
        Ok(())
    }

    /// Deletes what [`Manifest::pruned`] drops, and commits if that is anything. Returns the bytes freed.
    ///
    /// # Errors
    /// If the disk fails.
    pub fn prune(&mut self, horizon_ms: u64) -> Result<u64, BackupError> {
        let Some(pruned) = self.manifest.pruned(horizon_ms) else { return Ok(0) };
        let freed = self.manifest.bytes() - pruned.bytes();
        self.manifest = pruned;
        self.commit()?;
        files::remove_leftovers(&*self.disk, &self.dir, &self.manifest)?;
        self.has_reserve = false;
        Ok(freed)
    }
}

impl Manifest {
    /// The manifest without the files that no restore to `horizon_ms` or later needs, or `None` if all are
    /// needed. Such a restore needs every message that the group retained then, however old.
    pub fn pruned(&self, horizon_ms: u64) -> Option<Self> {
        let seen = self.log_starts.iter().rposition(|seen| seen.at_ms <= horizon_ms)?;
        let log_start = self.log_starts[seen].offset;
        let reached = self.segments.partition_point(|segment| segment.offset <= log_start);
        let kept = self.segments[..reached].iter().rposition(|segment| self.base_of(segment).is_some());
        let kept = kept.filter(|kept| *kept > 0)?;
        let pruned_below = self.segments[kept].first.log_index;
        let checkpoints = self.checkpoints.iter().filter(|copy| copy.last.log_index + 1 >= pruned_below);
        Some(Self {
            group: self.group.clone(),
            pruned_below,
            segments: self.segments[kept..].to_vec(),
            checkpoints: checkpoints.cloned().collect(),
            log_starts: self.log_starts[seen..].to_vec(),
        })
    }
}

fn next_entry(rest: &mut Bytes) -> Result<StoredEntry, BackupError> {
    let entry = StoredEntry::split_first(rest).map_err(BackupError::BadEntry)?;
    entry.verify().map_err(BackupError::BadEntry)?;
    Ok(entry)
}
