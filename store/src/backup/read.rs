//! Reading a backup. Everything is verified as it is read.

use std::collections::BTreeSet;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use platform::{Disk, DiskFile};

use super::error::{BackupError, Fault, io_at};
use super::files::{self, Listing};
use super::manifest::{CheckpointCopy, GroupInfo, Manifest, SegmentCopy};
use super::parts;
use crate::archive::{PartDir, PartId};
use crate::{Checkpoint, EntryError, StoredEntry, checkpoint};

/// Bytes read at a time.
const READ_BYTES: u64 = 4 << 20;
/// Far above the largest entry. It keeps a damaged header from causing a huge allocation.
const ENTRY_BYTES_MAX: u64 = 64 << 20;

/// A backup as of the manifest that it had when it was opened. It takes no lock and writes nothing.
pub struct Backup {
    disk: Arc<dyn Disk>,
    dir: PathBuf,
    manifest: Manifest,
}

impl Backup {
    /// Reads the manifest in `dir`.
    ///
    /// # Errors
    /// If there is no backup, or its manifest is damaged or too new.
    pub fn open(disk: Arc<dyn Disk>, dir: &Path) -> Result<Self, BackupError> {
        let manifest = files::read_manifest(&*disk, dir)?;
        Ok(Self { disk, dir: dir.to_path_buf(), manifest })
    }

    /// Checks, without changing anything, that the log of `group` can be added to `dir`. Returns the manifest,
    /// or `None` if the directory is empty or does not exist.
    ///
    /// # Errors
    /// If it holds other files or the backup of another group, or if a listed file is missing or torn.
    pub fn check_destination(
        disk: &dyn Disk,
        dir: &Path,
        group: &GroupInfo,
    ) -> Result<Option<Manifest>, BackupError> {
        if let Some(path) = Listing::of(disk, dir)?.foreign.into_iter().next() {
            return Err(BackupError::Foreign { path });
        }
        let manifest = match files::read_manifest(disk, dir) {
            Err(BackupError::NotFound { .. }) => return check_unused(disk, dir).map(|()| None),
            read => read?,
        };
        if (manifest.group.id, manifest.group.segment_bytes) != (group.id, group.segment_bytes) {
            return Err(BackupError::OtherGroup {
                found: manifest.group.to_string(),
                offered: group.to_string(),
            });
        }
        let segments = manifest.segments.iter().map(|copy| (copy.path_in(dir), copy.bytes));
        let checkpoints = manifest.checkpoints.iter().map(|copy| (copy.path_in(dir), copy.bytes));
        for (path, bytes) in segments.chain(checkpoints) {
            files::open_listed(disk, &path, bytes)?;
        }
        Ok(Some(manifest))
    }

    /// The backup's directory.
    pub fn dir(&self) -> &Path {
        &self.dir
    }

    /// What the backup holds.
    pub fn manifest(&self) -> &Manifest {
        &self.manifest
    }

    /// Reads the entries of a log file. Each is verified before it is returned, and the whole file is compared
    /// with the manifest at the end, so read on until `None`.
    ///
    /// # Errors
    /// If the file is missing or torn.
    pub fn entries(&self, segment: &SegmentCopy) -> Result<EntryReader, BackupError> {
        let path = segment.path_in(&self.dir);
        let (file, _) = files::open_listed(&*self.disk, &path, segment.bytes)?;
        let mut reader = EntryReader::new(file, path, segment.bytes, self.manifest.group.segment_bytes);
        reader.expected = Some(segment.clone());
        Ok(reader)
    }

    /// The copies of the group's archive parts.
    pub fn parts(&self) -> PartDir {
        PartDir::within(Arc::clone(&self.disk), &self.dir)
    }

    /// Passes the verified chunks of a part to `consume`.
    ///
    /// # Errors
    /// If the file is missing, torn or altered, or `consume` fails.
    pub fn read_part<E: From<BackupError>>(
        &self,
        id: PartId,
        consume: impl FnMut(&[u8]) -> Result<(), E>,
    ) -> Result<(), E> {
        parts::read_part(&*self.disk, &self.dir, id, consume)
    }

    /// The parts that a repair has set aside, and that have not been copied again.
    ///
    /// # Errors
    /// If the disk fails.
    pub fn damaged_parts(&self) -> Result<BTreeSet<PartId>, BackupError> {
        parts::damaged_parts(&*self.disk, &self.dir)
    }

    /// The directory with their files.
    pub fn damaged_part_dir(&self) -> PartDir {
        PartDir::within(Arc::clone(&self.disk), &self.dir.join(files::DAMAGED))
    }

    /// Whether the backup has copied the part and not pruned it, whether or not its file is still there.
    ///
    /// # Errors
    /// If the list of parts is damaged.
    pub fn lists_part(&self, id: PartId) -> Result<bool, BackupError> {
        Ok(parts::PartList::read(&*self.disk, &self.dir)?.0.contains_key(&id))
    }

    /// Loads and verifies a checkpoint. Its raw bytes are available from [`crate::Sections::read_file`].
    ///
    /// # Errors
    /// If the file is missing, torn or altered, or this build cannot decode it.
    pub fn checkpoint(&self, copy: &CheckpointCopy) -> Result<Checkpoint, BackupError> {
        load_listed(&*self.disk, &self.dir, copy)
    }
}

/// Before the first manifest, a `group` file can only be that of an interrupted first run.
fn check_unused(disk: &dyn Disk, dir: &Path) -> Result<(), BackupError> {
    let path = dir.join(files::GROUP);
    if disk.exists(&path) && files::read_record::<GroupInfo>(disk, &path).is_err() {
        return Err(BackupError::Foreign { path });
    }
    Ok(())
}

pub(super) fn load_listed(
    disk: &dyn Disk,
    dir: &Path,
    copy: &CheckpointCopy,
) -> Result<Checkpoint, BackupError> {
    let path = copy.path_in(dir);
    let (file, _) = files::open_listed(disk, &path, copy.bytes)?;
    match load_checkpoint(file, &path)? {
        (checkpoint, found) if found == *copy => Ok(checkpoint),
        _ => Err(Fault::altered(&"it does not match the manifest").at(&path)),
    }
}

/// Verifies a checkpoint file, and describes it for the manifest.
pub(super) fn load_checkpoint(
    file: Arc<dyn DiskFile>,
    path: &Path,
) -> Result<(Checkpoint, CheckpointCopy), BackupError> {
    let checkpoint = checkpoint::read(file).map_err(|error| match error.kind() {
        io::ErrorKind::InvalidData | io::ErrorKind::UnexpectedEof => Fault::altered(&error).at(path),
        _ => io_at(path)(error),
    })?;
    let bytes = checkpoint.sections.file_bytes();
    let mut crc32c = 0;
    for position in (0..bytes).step_by(READ_BYTES as usize) {
        let chunk = checkpoint.sections.read_file(position, READ_BYTES as usize).map_err(io_at(path))?;
        crc32c = crc32c::crc32c_append(crc32c, &chunk);
    }
    let stored_ms = Some(checkpoint.seal.last_store_timestamp_ms).filter(|ms| *ms > 0);
    let copy = CheckpointCopy {
        last: checkpoint.last,
        next_offset: checkpoint.next_offset,
        stored_ms,
        bytes,
        crc32c,
    };
    Ok((checkpoint, copy))
}

/// Iterates over the entries of one log file. It ends after the first error.
pub struct EntryReader {
    file: Arc<dyn DiskFile>,
    path: PathBuf,
    segment_bytes: u64,
    /// The file position after `buffer`, and the position at which to stop.
    pub(super) position: u64,
    end: u64,
    buffer: Bytes,
    /// The entries returned so far.
    pub(super) seen: Option<SegmentCopy>,
    /// What they must add up to, if the manifest is known.
    pub(super) expected: Option<SegmentCopy>,
    is_finished: bool,
}

impl EntryReader {
    pub(super) fn new(file: Arc<dyn DiskFile>, path: PathBuf, end: u64, segment_bytes: u64) -> Self {
        let buffer = Bytes::new();
        Self {
            file,
            path,
            segment_bytes,
            position: 0,
            end,
            buffer,
            seen: None,
            expected: None,
            is_finished: false,
        }
    }

    /// Skips the start of the file that `known` describes. Call it before reading anything.
    pub(super) fn resume_after(&mut self, known: Option<SegmentCopy>) {
        self.position = known.as_ref().map_or(0, |known| known.bytes);
        self.seen = known;
    }

    fn read_entry(&mut self) -> Result<Option<StoredEntry>, BackupError> {
        if self.buffer.is_empty() && self.position == self.end {
            return self.compare_with_manifest().map(|()| None);
        }
        let entry = loop {
            match StoredEntry::split_first(&mut self.buffer) {
                Err(EntryError::Bytes { needed, .. })
                    if self.position < self.end && needed <= ENTRY_BYTES_MAX =>
                {
                    self.fill(needed)?;
                }
                split => break split.map_err(|error| self.altered(&error))?,
            }
        };
        entry.verify().map_err(|error| self.altered(&error))?;
        let offset = entry.header.offset;
        match &mut self.seen {
            Some(seen) if offset == seen.end() && seen.is_followed_by(&entry, self.segment_bytes) => {
                seen.push(&entry);
            }
            None if files::number_of(&self.path) == Some(offset.0)
                && self.expected.as_ref().is_none_or(|expected| expected.first == entry.header.point())
                && SegmentCopy::starting_with(&entry).is_valid(self.segment_bytes) =>
            {
                self.seen = Some(SegmentCopy::starting_with(&entry));
            }
            _ => return Err(self.altered(&format_args!("entry {} is out of place", entry.header.point()))),
        }
        Ok(Some(entry))
    }

    fn fill(&mut self, needed: u64) -> Result<(), BackupError> {
        let (kept, bytes) = (self.buffer.len(), needed.max(READ_BYTES).min(self.end - self.position));
        let mut buffer = BytesMut::zeroed(kept + bytes as usize);
        buffer[..kept].copy_from_slice(&self.buffer);
        self.file.read_exact_at(&mut buffer[kept..], self.position).map_err(io_at(&self.path))?;
        self.position += bytes;
        self.buffer = buffer.freeze();
        Ok(())
    }

    /// Valid entries that are not the listed ones come from another log, so none of them counts as seen.
    fn compare_with_manifest(&mut self) -> Result<(), BackupError> {
        let Some(expected) = &self.expected else { return Ok(()) };
        if self.seen.as_ref().is_some_and(|seen| (seen.crc32c, seen.last) == (expected.crc32c, expected.last))
        {
            return Ok(());
        }
        self.seen = None;
        Err(Fault::altered(&"its checksum does not match the manifest").at(&self.path))
    }

    fn altered(&self, reason: &dyn std::fmt::Display) -> BackupError {
        let position = self.seen.as_ref().map_or(0, |seen| seen.bytes);
        Fault::altered(&format_args!("{reason} at byte {position}")).at(&self.path)
    }
}

impl Iterator for EntryReader {
    type Item = Result<StoredEntry, BackupError>;

    fn next(&mut self) -> Option<Self::Item> {
        if self.is_finished {
            return None;
        }
        let next = self.read_entry().transpose();
        self.is_finished = !matches!(next, Some(Ok(_)));
        next
    }
}
