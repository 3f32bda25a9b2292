//! Salvage: reading whatever is intact in the logs of a stopped group, including what recovery has set aside.
//!
//! It relies on no metadata file, and changes nothing.

mod history;
mod loose_units;

use std::cmp::Reverse;
use std::io;
use std::ops::{ControlFlow, Range};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use platform::{Disk, DiskLock};

use super::entry::StoredEntry;
use super::error::{OpenError, io_at};
use super::log_file::{LogFile, Run};
use super::records::RunRecord;
use super::set_aside::{Remnant, SetAside};
use crate::checkpoint::{CheckpointFile, CheckpointInfo};
use crate::lock::LockError;
use crate::slot::SlotFile;
use crate::{LogPoint, codec};
use history::LogCopy;
use loose_units::LooseUnits;

/// The log directories of one group's nodes. No node can start on them meanwhile.
pub struct StoppedLogs {
    remnants: Vec<Remnant>,
    checkpoints: Vec<(CheckpointInfo, CheckpointFile)>,
    segment_bytes: Option<u64>,
    _locks: Vec<Box<dyn DiskLock>>,
}

/// Consecutive intact entries.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Stretch {
    /// Their log indexes.
    pub indexes: Range<u64>,
    /// The commitlog offsets from the start of the first to the end of the last.
    pub offsets: Range<u64>,
}

/// The intact parts of a group's log.
pub struct SalvagedLog {
    runs: Vec<Run>,
    stretches: Vec<Stretch>,
    /// The messages that were found in the gaps between the stretches.
    loose: Vec<StoredEntry>,
    /// Those of them that their entry's checksum has not confirmed, by commitlog offset.
    doubtful: Vec<(u64, Bytes)>,
}

impl StoppedLogs {
    /// Lists the files in `dirs`, each of which holds a node's `commitlog` and `checkpoints` directories.
    ///
    /// # Errors
    /// If a node is running on one, or it has no log.
    pub fn open(disk: &Arc<dyn Disk>, dirs: &[PathBuf]) -> Result<Self, OpenError> {
        let (mut remnants, mut checkpoints, mut locks) = (Vec::new(), Vec::new(), Vec::new());
        for dir in dirs {
            let (log_dir, segments) = (dir.join("commitlog"), dir.join("commitlog/commitlog"));
            let files = LogFile::list(disk, &segments).map_err(io_at(&segments))?;
            // This fails on a read-only disk, where no node can run either.
            if let Ok(lock) = disk.lock(&log_dir.join("lock")) {
                locks.push(lock.ok_or_else(|| LockError::InUse { dir: dir.clone() })?);
            }
            let set_aside = SetAside::within(disk, &log_dir);
            remnants.push(Remnant { predecessor: None, files });
            remnants.extend(set_aside.remnants().map_err(io_at(&set_aside.dir))?);
            for dir in [dir.join("checkpoints"), set_aside.checkpoints_dir()] {
                checkpoints.extend(CheckpointFile::list(disk, &dir)?);
            }
        }
        let segment_bytes = dirs.iter().find_map(|dir| recorded_segment_bytes(&**disk, dir));
        Ok(Self { remnants, checkpoints, segment_bytes, _locks: locks })
    }

    /// The segment size, unless every record of it is damaged.
    pub fn segment_bytes(&self) -> Option<u64> {
        self.segment_bytes
    }

    /// The checkpoints of all nodes, which may be corrupt.
    pub fn checkpoints(&self) -> &[(CheckpointInfo, CheckpointFile)] {
        &self.checkpoints
    }

    /// The size of the files that [`Self::scan`] reads.
    pub fn bytes(&self) -> u64 {
        let files = self.remnants.iter().flat_map(|remnant| &remnant.files);
        files.map(|file| file.offsets.end - file.offsets.start).sum()
    }

    /// Verifies every entry, and merges the intact ones. `on_progress` receives the bytes that are done. Returns `None`
    /// if it breaks.
    ///
    /// # Errors
    /// If a file cannot be opened.
    pub fn scan(
        &self,
        segment_bytes: u64,
        on_progress: &mut dyn FnMut(u64) -> ControlFlow<()>,
    ) -> io::Result<Option<SalvagedLog>> {
        let (mut copies, mut done) = (Vec::new(), 0);
        for remnant in &self.remnants {
            let mut files = Vec::new();
            for file in &remnant.files {
                files.push((Arc::clone(file), file.runs().map_err(|error| in_file(file, &error))?));
                done += file.offsets.end - file.offsets.start;
                if on_progress(done).is_break() {
                    return Ok(None);
                }
            }
            copies.push(LogCopy { predecessor: remnant.predecessor, files });
        }
        // Where loose units overlap, the most recent log wins.
        copies.sort_by_cached_key(|copy| Reverse(copy.term_ends().pop_last()));
        let runs = history::merge(&copies)?;
        let stretches = stretches(&runs, segment_bytes);
        let starts = [0].into_iter().chain(stretches.iter().map(|stretch| stretch.offsets.end));
        let ends = stretches.iter().map(|stretch| stretch.offsets.start).chain([u64::MAX]);
        let (mut loose, mut doubtful) = (Vec::new(), Vec::new());
        for gap in starts.zip(ends).map(|(start, end)| start..end) {
            let mut units = LooseUnits::default();
            for (file, runs) in copies.iter().flat_map(|copy| &copy.files) {
                units.search(file, runs, &gap).map_err(|error| in_file(file, &error))?;
            }
            doubtful.extend(units.verify());
            loose.extend(units.into_entries(segment_bytes));
        }
        Ok(Some(SalvagedLog { runs, stretches, loose, doubtful }))
    }
}

fn recorded_segment_bytes(disk: &dyn Disk, dir: &Path) -> Option<u64> {
    let run: RunRecord = codec::decode(&SlotFile::peek(disk, &dir.join("commitlog/run")).ok()?).ok()?;
    Some(run.segment_bytes)
}

fn in_file(file: &LogFile, error: &io::Error) -> io::Error {
    io::Error::new(error.kind(), format!("{}: {error}", file.path.display()))
}

fn stretches(runs: &[Run], segment_bytes: u64) -> Vec<Stretch> {
    let mut stretches = Vec::<Stretch>::new();
    for Run { indexes, offsets, .. } in runs {
        match stretches.last_mut() {
            Some(last)
                if last.indexes.end == indexes.start
                    && [last.offsets.end, last.offsets.end.next_multiple_of(segment_bytes)]
                        .contains(&offsets.start) =>
            {
                (last.indexes.end, last.offsets.end) = (indexes.end, offsets.end);
            }
            _ => stretches.push(Stretch { indexes: indexes.clone(), offsets: offsets.clone() }),
        }
    }
    stretches
}

impl SalvagedLog {
    /// The stretches, oldest first. No node has an intact copy of the entries between them.
    pub fn stretches(&self) -> &[Stretch] {
        &self.stretches
    }

    /// The last intact entry.
    pub fn last(&self) -> Option<LogPoint> {
        self.runs.last().map(|run| LogPoint { term: run.term, log_index: run.indexes.end - 1 })
    }

    /// The number of messages within `offsets` that come from damaged entries.
    pub fn loose_messages(&self, offsets: Range<u64>) -> u64 {
        let loose = self.loose.iter().filter(|entry| offsets.contains(&entry.header.offset.0));
        loose.map(|entry| u64::from(entry.header.unit_count)).sum()
    }

    /// The units from `start` on whose bodies are intact, but whose other fields may be altered.
    pub fn doubtful_units(&self, start: u64) -> impl Iterator<Item = &[u8]> {
        self.doubtful.iter().filter(move |(offset, _)| start <= *offset).map(|(_, unit)| &unit[..])
    }

    /// The entries that start within `offsets`, in order. Those outside the stretches only carry the intact messages of
    /// damaged entries, and have no index, term, checksum or effects.
    pub fn entries(&self, offsets: Range<u64>) -> impl Iterator<Item = io::Result<StoredEntry>> + '_ {
        let Range { start, end } = offsets;
        let mut runs =
            self.runs.iter().filter(move |run| start < run.offsets.end && run.offsets.start < end).peekable();
        let mut loose = self.loose.iter().peekable();
        let batches = std::iter::from_fn(move || {
            let next_run = runs.peek().map_or(u64::MAX, |run| run.offsets.start);
            Some(match loose.next_if(|entry| entry.header.offset.0 < next_run) {
                Some(entry) => vec![Ok(entry.clone())],
                None => {
                    let run = runs.next()?;
                    match run.entries() {
                        Ok(entries) => entries.into_iter().map(Ok).collect(),
                        Err(error) => vec![Err(in_file(&run.file, &error))],
                    }
                }
            })
        });
        let is_outside = move |entry: &StoredEntry| !(start..end).contains(&entry.header.offset.0);
        batches.flatten().filter(move |entry| !entry.as_ref().is_ok_and(is_outside))
    }
}
