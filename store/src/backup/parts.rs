//! The copies of a group's archive parts. They have a list of their own, so a backup without any keeps its format.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::Path;
use std::sync::Arc;

use platform::{Disk, OpenMode};
use serde::{Deserialize, Serialize};

use super::error::{BackupError, Fault, io_at};
use super::files::{self, DAMAGED, PARTS};
use crate::archive::{PartDir, PartId, list_parts, read_chunk};
use crate::codec::Record;

/// The parts that were copied, each with the time at which the group was first seen without it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct PartList(pub BTreeMap<PartId, Option<u64>>);

impl Record for PartList {
    const KIND: u16 = 0x010f;
    const NAME: &'static str = "backup-parts";
    const BYTES_MAX: usize = 256 << 20;
}

impl PartList {
    /// Reads the list of the backup in `dir`. There is none before the first parts are copied.
    pub fn read(disk: &dyn Disk, dir: &Path) -> Result<Self, BackupError> {
        match files::read_record(disk, &dir.join(PARTS)) {
            Err(BackupError::Damaged { fault: Fault::Missing, .. }) => Ok(Self::default()),
            read => read,
        }
    }

    /// Adds the parts that only have files. Returns all that have files.
    pub fn adopt(&mut self, disk: &dyn Disk, dir: &Path) -> Result<BTreeSet<PartId>, BackupError> {
        let ids = list_parts(disk, &dir.join(PartDir::NAME)).map_err(io_at(dir))?;
        for id in &ids {
            self.0.entry(*id).or_default();
        }
        Ok(ids.into_iter().collect())
    }

    /// Notes which parts the group no longer has, and drops those that were gone by `horizon_ms`. Returns their size.
    fn update(
        &mut self,
        disk: &dyn Disk,
        dir: &Path,
        current: &[PartId],
        at_ms: Option<u64>,
        horizon_ms: Option<u64>,
    ) -> Result<u64, BackupError> {
        let (present, current) = (self.adopt(disk, dir)?, current.iter().collect::<BTreeSet<_>>());
        // A merged part has the only copy of its messages until its successor is here.
        let is_complete = current.iter().all(|id| present.contains(id));
        let mut freed = 0;
        self.0.retain(|id, gone_ms| {
            *gone_ms = gone_ms.or(at_ms.filter(|_| is_complete)).filter(|_| !current.contains(id));
            let is_needed = gone_ms.is_none() || *gone_ms > horizon_ms;
            freed += if is_needed { 0 } else { id.bytes };
            is_needed
        });
        Ok(freed)
    }

    /// Writes the list, and then deletes the files that are not on it.
    pub fn commit(&self, disk: &dyn Disk, dir: &Path) -> Result<(), BackupError> {
        if !self.0.is_empty() || disk.exists(&dir.join(PARTS)) {
            files::write_record(disk, dir, PARTS, self)?;
        }
        let remove = |dir: &Path, is_kept: &dyn Fn(&PartId) -> bool| {
            let mut others = list_parts(disk, dir).map_err(io_at(dir))?.into_iter().filter(|id| !is_kept(id));
            others.try_for_each(|id| disk.remove_file(&dir.join(id.to_string())).map_err(io_at(dir)))
        };
        let damaged = damaged_parts(disk, dir)?;
        remove(&dir.join(PartDir::NAME), &|id| self.0.contains_key(id))?;
        remove(&dir.join(DAMAGED).join(PartDir::NAME), &|id| self.0.contains_key(id) && damaged.contains(id))
    }
}

/// The parts that a repair has set aside, and that have not been copied again.
pub(super) fn damaged_parts(disk: &dyn Disk, dir: &Path) -> Result<BTreeSet<PartId>, BackupError> {
    let ids = list_parts(disk, &dir.join(DAMAGED).join(PartDir::NAME)).map_err(io_at(dir))?;
    Ok(ids.into_iter().filter(|id| !disk.exists(&dir.join(PartDir::NAME).join(id.to_string()))).collect())
}

/// Moves a part out of the way of a new copy. A missing one leaves an empty file, so that its loss stays known.
pub(super) fn set_aside(disk: &dyn Disk, dir: &Path, id: PartId) -> io::Result<()> {
    let (from, target) =
        (dir.join(PartDir::NAME).join(id.to_string()), dir.join(DAMAGED).join(PartDir::NAME));
    disk.create_dir_all(&target)?;
    if disk.exists(&from) {
        disk.rename(&from, &target.join(id.to_string()))?;
    } else {
        disk.open(&target.join(id.to_string()), OpenMode::Create)?;
    }
    target.ancestors().take(3).try_for_each(|dir| disk.sync_dir(dir))
}

/// Reads a part of the backup in `dir`, and passes its verified chunks to `consume`.
pub(super) fn read_part<E: From<BackupError>>(
    disk: &dyn Disk,
    dir: &Path,
    id: PartId,
    mut consume: impl FnMut(&[u8]) -> Result<(), E>,
) -> Result<(), E> {
    let path = dir.join(PartDir::NAME).join(id.to_string());
    let ((file, _), mut at) = (files::open_listed(disk, &path, id.bytes)?, 0);
    while at < id.bytes {
        let chunk = read_chunk(&*file, id, at).map_err(|error| match error.kind() {
            io::ErrorKind::InvalidData => Fault::altered(&error).at(&path),
            _ => io_at(&path)(error),
        })?;
        consume(&chunk)?;
        at += chunk.len() as u64;
    }
    Ok(())
}

/// The parts among `current` that the backup in `dir` lacks.
pub fn missing_parts(disk: &Arc<dyn Disk>, dir: &Path, current: &[PartId]) -> Vec<PartId> {
    let present = BTreeSet::from_iter(PartDir::within(Arc::clone(disk), dir).list().unwrap_or_default());
    current.iter().filter(|id| !present.contains(id)).copied().collect()
}

/// The size of the parts that a run with this horizon would delete from the backup in `dir`.
///
/// # Errors
/// If the backup's list or its directory cannot be read.
pub fn prunable_part_bytes(
    disk: &dyn Disk,
    dir: &Path,
    current: &[PartId],
    horizon_ms: Option<u64>,
) -> Result<u64, BackupError> {
    PartList::read(disk, dir)?.update(disk, dir, current, None, horizon_ms)
}

/// See [`super::BackupWriter::record_parts`].
pub(super) fn record(
    disk: &dyn Disk,
    dir: &Path,
    current: &[PartId],
    at_ms: Option<u64>,
    horizon_ms: Option<u64>,
) -> Result<u64, BackupError> {
    let before = PartList::read(disk, dir)?;
    let mut list = before.clone();
    let freed = list.update(disk, dir, current, at_ms, horizon_ms)?;
    if list != before {
        list.commit(disk, dir)?;
    }
    Ok(freed)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::CommitlogOffset;
    use crate::archive::PartBuilder;
    use crate::sim::SimDisk;

    #[test]
    fn encoding_is_stable() {
        let id = PartId::parse("00000000000000000001-2-3-4-00000005.part").unwrap();
        crate::testing::golden(&[PartList([(id, Some(6))].into())], &[]);
    }

    #[test]
    fn a_part_is_pruned_once_its_successor_covers_the_whole_period() {
        let (disk, root) = (SimDisk::new(), Path::new("/"));
        let dir = PartDir::within(Arc::new(disk.clone()), root);
        let [old, new] = [1, 2].map(|version| {
            PartBuilder::default().finish(CommitlogOffset(0)..CommitlogOffset(9), version).unwrap()
        });
        let prune = |at_ms, horizon_ms| record(&disk, root, &[new.id], Some(at_ms), horizon_ms).unwrap();
        dir.write(&old).unwrap();
        assert_eq!([prune(10, None), prune(20, Some(15))], [0, 0]);
        dir.write(&new).unwrap();
        assert_eq!([prune(30, None), prune(40, Some(29))], [0, 0]);
        let planned = prunable_part_bytes(&disk, root, &[new.id], Some(30)).unwrap();
        assert_eq!([planned, prune(50, Some(30))], [old.id.bytes; 2]);
        assert_eq!(dir.list().unwrap(), [new.id]);
    }
}
