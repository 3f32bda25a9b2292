//! Verifying every file of a backup, and cutting the backup down to what is intact.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use platform::Disk;

use super::adopt::adopt_unlisted;
use super::error::{BackupError, Fault, io_at};
use super::files::{self, GROUP, Listing, MANIFEST};
use super::fragments::{self, Fragment};
use super::manifest::{GroupInfo, Manifest, SegmentCopy};
use super::parts::{PartList, damaged_parts, read_part, set_aside};
use super::read::{EntryReader, load_checkpoint, load_listed};
use crate::DirLock;
use crate::archive::PartId;

/// A damaged file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Finding {
    /// The file.
    pub path: PathBuf,
    /// What is wrong with it.
    pub fault: Fault,
}

/// The result of reading a whole backup.
#[derive(Debug, Default)]
pub struct Audit {
    /// Every damaged file.
    pub findings: Vec<Finding>,
    /// The manifest of what is intact. `None` if both `manifest` and `group` are damaged.
    pub intact: Option<Manifest>,
    /// The log files in that manifest that are still parts of damaged ones.
    fragments: Vec<Fragment>,
    /// The damaged or missing parts of the archive, including those that an earlier repair has set aside.
    pub damaged_parts: BTreeSet<PartId>,
    parts: PartList,
}

impl Audit {
    /// The size of the intact parts of the archive.
    pub fn archive_bytes(&self) -> u64 {
        self.parts
            .0
            .keys()
            .filter(|id| !self.damaged_parts.contains(id))
            .map(|id| id.bytes)
            .fold(0, u64::saturating_add)
    }

    /// Reads every file of the backup in `dir`. Without a usable manifest, it relies on the checksums within
    /// the files. `progress` is called with the bytes read so far and their total.
    ///
    /// # Errors
    /// If there is no backup, it is too new, or the disk fails. Damage is a finding, not an error.
    pub fn of(disk: &dyn Disk, dir: &Path, progress: &mut dyn FnMut(u64, u64)) -> Result<Self, BackupError> {
        let mut auditor = Auditor {
            disk,
            dir,
            findings: Vec::new(),
            fragments: Vec::new(),
            progress,
            read_bytes: 0,
            total_bytes: 0,
        };
        let manifest = auditor.note(files::read_manifest(disk, dir))?;
        let group = auditor.note(read_group(disk, dir, manifest.as_ref()))?;
        let intact = match (manifest, group) {
            (Some(manifest), _) => Some(auditor.check_listed(&manifest)?),
            (None, Some(group)) => Some(auditor.rebuild(group)?),
            (None, None) => None,
        };
        let (parts, damaged_parts) = auditor.check_parts()?;
        Ok(Self { findings: auditor.findings, intact, parts, damaged_parts, fragments: auditor.fragments })
    }

    /// Like [`Audit::of`], but then replaces the manifest with that of the intact part, and deletes the rest.
    ///
    /// # Errors
    /// Also if another process is writing to the backup.
    pub fn repair(
        disk: &dyn Disk,
        dir: &Path,
        progress: &mut dyn FnMut(u64, u64),
    ) -> Result<Self, BackupError> {
        // Locking would create the directory.
        if let Err(error @ BackupError::NotFound { .. }) = files::read_manifest(disk, dir) {
            return Err(error);
        }
        let _lock = DirLock::acquire(disk, dir)?;
        // Repairing by the manifest of another backup would delete this one.
        let group = files::read_record::<GroupInfo>(disk, &dir.join(GROUP));
        if let (Ok(group), Ok(manifest)) = (group, files::read_manifest(disk, dir))
            && group.id != manifest.group.id
        {
            let (manifest, group) = (manifest.group.to_string(), group.to_string());
            return Err(BackupError::Mixed { manifest, group });
        }
        let mut audit = Self::of(disk, dir, progress)?;
        let Some(intact) = &mut audit.intact else { return Ok(audit) };
        let damaged: BTreeSet<_> = audit.findings.iter().map(|finding| finding.path.as_path()).collect();
        audit.fragments.iter().try_for_each(|fragment| fragment.extract(disk, dir))?;
        adopt_unlisted(disk, dir, intact, |path| damaged.contains(path))?;
        if !damaged.is_empty() {
            files::write_record(disk, dir, GROUP, &intact.group)?;
            files::write_record(disk, dir, MANIFEST, intact)?;
            files::remove_leftovers(disk, dir, intact)?;
            audit.damaged_parts.iter().try_for_each(|id| set_aside(disk, dir, *id)).map_err(io_at(dir))?;
            audit.parts.commit(disk, dir)?;
        }
        Ok(audit)
    }
}

fn read_group(disk: &dyn Disk, dir: &Path, manifest: Option<&Manifest>) -> Result<GroupInfo, BackupError> {
    let path = dir.join(GROUP);
    let group: GroupInfo = files::read_record(disk, &path)?;
    Manifest::empty(group.clone()).validate().map_err(|error| Fault::altered(&error).at(&path))?;
    if manifest.is_some_and(|manifest| manifest.group.id != group.id) {
        return Err(Fault::altered(&format_args!("it names another group, {group}")).at(&path));
    }
    Ok(group)
}

struct Auditor<'a> {
    disk: &'a dyn Disk,
    dir: &'a Path,
    findings: Vec<Finding>,
    fragments: Vec<Fragment>,
    progress: &'a mut dyn FnMut(u64, u64),
    read_bytes: u64,
    total_bytes: u64,
}

impl Auditor<'_> {
    /// Turns damage into a finding, of which each file gets one at most.
    fn note<T>(&mut self, result: Result<T, BackupError>) -> Result<Option<T>, BackupError> {
        match result {
            Err(BackupError::Damaged { path, fault }) => {
                if self.findings.last().is_none_or(|last| last.path != path) {
                    self.findings.push(Finding { path, fault });
                }
                Ok(None)
            }
            other => other.map(Some),
        }
    }

    fn advance(&mut self, bytes: u64) {
        self.read_bytes = self.read_bytes.saturating_add(bytes);
        (self.progress)(self.read_bytes, self.total_bytes);
    }

    fn check_listed(&mut self, manifest: &Manifest) -> Result<Manifest, BackupError> {
        self.total_bytes = manifest.bytes();
        let mut intact = Manifest { segments: Vec::new(), checkpoints: Vec::new(), ..manifest.clone() };
        for segment in &manifest.segments {
            intact.segments.extend(self.check_segment(manifest, segment)?);
        }
        for copy in &manifest.checkpoints {
            if self.note(load_listed(self.disk, self.dir, copy))?.is_some() {
                intact.checkpoints.push(copy.clone());
            }
            self.advance(copy.bytes);
        }
        self.forget_pruned(manifest);
        Ok(intact)
    }

    fn check_parts(&mut self) -> Result<(PartList, BTreeSet<PartId>), BackupError> {
        let (disk, dir) = (self.disk, self.dir);
        let mut list = self.note(PartList::read(disk, dir))?.unwrap_or_default();
        list.adopt(disk, dir)?;
        self.total_bytes = list.0.keys().map(|id| id.bytes).fold(self.total_bytes, u64::saturating_add);
        let mut damaged = damaged_parts(disk, dir)?;
        for id in &damaged {
            list.0.entry(*id).or_default();
        }
        for &id in list.0.keys() {
            let read = read_part(disk, dir, id, |_| Ok(()));
            let is_pruned = matches!(&read, Err(BackupError::Damaged { path, .. }) if !disk.exists(path))
                && PartList::read(disk, dir).is_ok_and(|list| !list.0.contains_key(&id));
            if !is_pruned && !damaged.contains(&id) && self.note(read)?.is_none() {
                damaged.insert(id);
            }
            self.advance(id.bytes);
        }
        Ok((list, damaged))
    }

    /// Drops the findings for files that a writer has pruned since `manifest` was read.
    fn forget_pruned(&mut self, manifest: &Manifest) {
        let Ok(Manifest { pruned_below, .. }) = files::read_manifest(self.disk, self.dir) else { return };
        let segments = manifest.segments.iter().take_while(|copy| copy.first.log_index < pruned_below);
        let checkpoints =
            manifest.checkpoints.iter().take_while(|copy| copy.last.log_index + 1 < pruned_below);
        let segments = segments.map(|copy| copy.path_in(self.dir));
        let pruned: BTreeSet<_> = segments.chain(checkpoints.map(|copy| copy.path_in(self.dir))).collect();
        self.findings.retain(|finding| !pruned.contains(&finding.path));
    }

    /// Returns the intact parts of a listed log file.
    fn check_segment(
        &mut self,
        manifest: &Manifest,
        segment: &SegmentCopy,
    ) -> Result<Vec<SegmentCopy>, BackupError> {
        let (path, expected) = (segment.path_in(self.dir), segment.bytes);
        let Some((file, found)) = self.note(files::open(self.disk, &path))? else { return Ok(Vec::new()) };
        // Only a file that the next one does not continue can have been extended since the manifest.
        let next_index = segment.last.log_index + 1;
        if found < expected {
            self.note::<()>(Err(Fault::Torn { found, expected }.at(&path)))?;
        } else if found > expected && manifest.first_missing(next_index).start > next_index {
            let fault = Fault::altered(&format_args!("it has {found} bytes instead of {expected}"));
            self.note::<()>(Err(fault.at(&path)))?;
        }
        let (end, segment_bytes) = (found.min(expected), manifest.group.segment_bytes);
        let mut reader = EntryReader::new(file, path.clone(), end, segment_bytes);
        reader.expected = (found >= expected).then(|| segment.clone());
        let seen =
            self.read_to_end(reader)?.filter(|seen| seen.first == segment.first && seen.last <= segment.last);
        if seen.as_ref().is_some_and(|seen| seen.bytes == expected) {
            return Ok(vec![segment.clone()]);
        }
        let mut found = fragments::find(self.disk, &path, seen.as_ref(), end, segment_bytes)?;
        found.retain(|Fragment { copy, .. }| {
            segment.first.log_index < copy.first.log_index && copy.last.log_index <= segment.last.log_index
        });
        let parts = seen.into_iter().chain(found.iter().map(|fragment| fragment.copy.clone())).collect();
        self.fragments.extend(found);
        Ok(parts)
    }

    fn read_to_end(&mut self, mut reader: EntryReader) -> Result<Option<SegmentCopy>, BackupError> {
        for entry in &mut reader {
            if let Some(entry) = self.note(entry)? {
                self.advance(entry.bytes.len() as u64);
            }
        }
        Ok(reader.seen)
    }

    /// Builds a manifest from the files themselves.
    fn rebuild(&mut self, group: GroupInfo) -> Result<Manifest, BackupError> {
        let listing = Listing::of(self.disk, self.dir)?;
        for path in listing.segments.iter().chain(&listing.checkpoints) {
            self.total_bytes += files::open(self.disk, path)?.1;
        }
        let mut intact = Manifest::empty(group);
        for path in listing.segments {
            let (file, bytes) = files::open(self.disk, &path)?;
            let reader = EntryReader::new(file, path.clone(), bytes, intact.group.segment_bytes);
            let (seen, segment_bytes) = (self.read_to_end(reader)?, intact.group.segment_bytes);
            let found = fragments::find(self.disk, &path, seen.as_ref(), bytes, segment_bytes)?;
            let parts: Vec<_> =
                seen.into_iter().chain(found.iter().map(|fragment| fragment.copy.clone())).collect();
            let Some(first) = parts.first() else { continue };
            if first.is_valid(segment_bytes) && intact.segments.last().is_none_or(|last| last.precedes(first))
            {
                intact.segments.extend(parts);
                self.fragments.extend(found);
            } else {
                self.note::<()>(Err(Fault::altered(&"it does not follow the file before it").at(&path)))?;
            }
        }
        for path in listing.checkpoints {
            let (file, bytes) = files::open(self.disk, &path)?;
            let loaded = load_checkpoint(file, &path).and_then(|(_, copy)| {
                let is_in_place = copy.is_valid() && copy.path_in(self.dir) == path;
                is_in_place
                    .then_some(copy)
                    .ok_or_else(|| Fault::altered(&"it is another checkpoint").at(&path))
            });
            intact.checkpoints.extend(self.note(loaded)?);
            self.advance(bytes);
        }
        Ok(intact)
    }
}
