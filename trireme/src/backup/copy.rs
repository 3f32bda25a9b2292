//! Copying from one node whatever a backup lacks. It runs on the main thread and blocks on the disk, while the
//! runtime downloads the next batch.

use std::collections::BTreeSet;
use std::path::Path;
use std::time::Duration;

use admin::progress::Progress;
use bytes::Bytes;
use platform::{Platform, Space};
use store::archive::PartId;
use store::backup::{BackupError, BackupWriter, DiskUsage, Manifest, SourceStatus};
use store::{CommitlogOffset, StoredEntry};
use tokio::runtime::Runtime;

use super::source::{Source, SourceError};
use super::storage::Storage;

/// During a long copy, a kill loses no more than this much work.
const COMMIT_INTERVAL: Duration = Duration::from_secs(5);
/// How often the manifest of an idle group is rewritten, only to record that nothing has happened.
const IDLE_COMMIT_INTERVAL: Duration = Duration::from_secs(60);
/// How full a backup may make a node's disk. The node counts as short of space from 85 % on.
const SHARED_PERCENT_MAX: u64 = 80;

/// Why copying has stopped.
#[derive(Debug, thiserror::Error)]
pub(super) enum CopyError {
    #[error(
        "the backup would put the group's passwords into the bucket in clear text; pass --key-file with a new URL, or \
         --unencrypted"
    )]
    Unencrypted,
    /// Another node may do better.
    #[error(transparent)]
    Source(#[from] SourceError),
    #[error("{0}")]
    Backup(BackupError),
    #[error(
        "the group's log no longer matches the backup at entry {log_index}: the group has lost or replaced entries \
         since they were copied; keep this backup, which still has them, and continue in a new directory"
    )]
    Diverged { log_index: u64 },
    #[error(
        "the backup shares a disk with a node, and would fill it to {percent} %, beyond the limit of \
         {SHARED_PERCENT_MAX} %; the node would soon drop messages, so back up to another disk"
    )]
    SharedDisk { percent: u64 },
    #[error("interrupted; run the command again to continue")]
    Interrupted,
}

impl From<BackupError> for CopyError {
    fn from(error: BackupError) -> Self {
        match error {
            BackupError::BadEntry(_) | BackupError::BadCheckpoint(_) => {
                SourceError::NotReady(error.to_string()).into()
            }
            BackupError::Diverged { log_index } => Self::Diverged { log_index },
            other => Self::Backup(other),
        }
    }
}

/// Runs futures for the main thread until SIGINT or SIGTERM.
pub(super) struct Waiter {
    runtime: Runtime,
    signals: platform::StopSignals,
    /// Once set, every wait fails.
    is_interrupted: bool,
}

impl Waiter {
    pub(super) fn new() -> std::io::Result<Self> {
        let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build()?;
        let signals = runtime.block_on(async { platform::StopSignals::new() })?;
        Ok(Self { runtime, signals, is_interrupted: false })
    }

    pub(super) fn wait<T>(&mut self, future: impl Future<Output = T>) -> Result<T, CopyError> {
        if self.is_interrupted {
            return Err(CopyError::Interrupted);
        }
        let result = self.runtime.block_on(async {
            tokio::select! {
                biased;
                _ = self.signals.recv() => Err(CopyError::Interrupted),
                output = future => Ok(output),
            }
        });
        self.is_interrupted = result.is_err();
        result
    }

    pub(super) fn sleep(&mut self, duration: Duration) -> Result<(), CopyError> {
        self.wait(async { tokio::time::sleep(duration).await })
    }
}

/// Checks that the node's log is the one that the backup ends with. The group id does not guarantee that.
pub(super) fn check_history(
    waiter: &mut Waiter,
    manifest: &Manifest,
    source: &Source,
    status: &SourceStatus,
) -> Result<(), CopyError> {
    let Some(last) = manifest.segments.last() else { return Ok(()) };
    let log_index = last.last.log_index;
    if log_index < status.first_index {
        return Ok(());
    }
    if log_index <= status.last_index {
        let entry = StoredEntry::parse(waiter.wait(source.clone().entries(log_index, log_index))??);
        let entry = entry.and_then(|entry| entry.verify().map(|()| entry)).map_err(BackupError::BadEntry)?;
        if last.ends_with(&entry) {
            return Ok(());
        }
    }
    Err(CopyError::Diverged { log_index })
}

/// Adds to one backup.
pub(super) struct Copier<'a> {
    pub(super) waiter: &'a mut Waiter,
    pub(super) writer: BackupWriter,
    /// The bytes that this process has added.
    pub(super) copied_bytes: u64,
    /// `copied_bytes` at the last commit, and its time. `None` before the first one.
    committed: Option<(u64, Duration)>,
    platform: Platform,
}

impl<'a> Copier<'a> {
    pub(super) fn new(waiter: &'a mut Waiter, writer: BackupWriter, platform: Platform) -> Self {
        Self { waiter, writer, copied_bytes: 0, committed: None, platform }
    }

    /// The start of the group's log, or of the first archived messages that none of the backup's parts has. The
    /// backup's log may be their only copy.
    pub(super) fn first_needed(&self, status: &SourceStatus, missing: &[PartId]) -> CommitlogOffset {
        let mut copied =
            if missing.is_empty() { Vec::new() } else { self.writer.parts().list().unwrap_or_default() };
        copied.sort_unstable();
        let (mut copied, mut at) = (copied.into_iter().peekable(), CommitlogOffset(0));
        let log_from = self.writer.manifest().segments.first().map(|segment| segment.offset);
        for part in missing.iter().filter(|part| Some(part.to) > log_from).collect::<BTreeSet<_>>() {
            at = at.max(part.from);
            while let Some(copy) = copied.next_if(|copy| copy.from <= at) {
                at = at.max(copy.to);
            }
            if at < part.to {
                return at;
            }
        }
        CommitlogOffset(status.log_start)
    }

    /// Copies everything that `status` offers and the backup lacks, in log order, and commits it. `trusted_ms` is the
    /// time of the status, unless the clocks disagree. `parts` are those of the archive that the backup lacks.
    pub(super) fn catch_up(
        &mut self,
        source: &Source,
        status: &SourceStatus,
        parts: &[PartId],
        trusted_ms: Option<u64>,
        mut progress: Option<&mut Progress>,
    ) -> Result<(), CopyError> {
        self.writer.raise_level(status.feature_level)?;
        let (total, before) =
            (missing_bytes(self.writer.manifest(), status) + part_bytes(parts), self.copied_bytes);
        let mut checkpoints = missing_checkpoints(self.writer.manifest(), status).into_iter().peekable();
        let mut prefetched = None;
        loop {
            if let Some(progress) = &mut progress {
                progress.set(self.copied_bytes - before, total);
            }
            let missing = self.writer.manifest().first_missing(status.first_index);
            while let Some(log_index) = checkpoints.next_if(|log_index| *log_index < missing.start) {
                self.copy_checkpoint(source, log_index)?;
            }
            let (first, last) = (missing.start, status.last_index.min(missing.end - 1));
            if first > last {
                break;
            }
            let download = |first| self.waiter.runtime.spawn(source.clone().entries(first, last));
            let current = prefetched.take().unwrap_or_else(|| download(first));
            let batch = self.waiter.wait(current)?.expect("a download neither panics nor is cancelled")?;
            let next = next_index(&batch, first, last)?;
            prefetched =
                (next <= last).then(|| self.waiter.runtime.spawn(source.clone().entries(next, last)));
            self.writer.append(&batch)?;
            self.copied_bytes += batch.len() as u64;
            if self.is_commit_due(COMMIT_INTERVAL) {
                self.commit()?;
            }
        }
        // The log goes first, because retention deletes it sooner.
        let mut result = Ok(());
        for id in parts {
            match self.copy_part(source, *id) {
                // A part that no node has must not keep the others out of the backup.
                Err(CopyError::Source(error @ SourceError::NotReady(_))) => result = Err(error),
                copied => copied?,
            }
            if let Some(progress) = &mut progress {
                progress.set(self.copied_bytes - before, total);
            }
        }
        if !parts.is_empty() {
            self.writer.record_parts(&status.parts, trusted_ms, None)?;
        }
        result?;
        if let Some(at_ms) = trusted_ms {
            self.writer.mark_caught_up(at_ms, CommitlogOffset(status.log_start));
        }
        let is_due = self.copied_bytes > before || self.is_commit_due(IDLE_COMMIT_INTERVAL);
        if is_due { self.commit() } else { self.commit_new_data() }
    }

    fn copy_checkpoint(&mut self, source: &Source, log_index: u64) -> Result<(), CopyError> {
        let mut partial = self.writer.receive_checkpoint()?;
        loop {
            let chunk = self.waiter.wait(source.checkpoint(log_index, partial.bytes()))??;
            if chunk.is_empty() {
                break;
            }
            partial.append(&chunk)?;
        }
        let bytes = partial.bytes();
        self.writer.add_checkpoint(partial)?;
        self.copied_bytes += bytes;
        Ok(())
    }

    fn copy_part(&mut self, source: &Source, id: PartId) -> Result<(), CopyError> {
        let dir = self.writer.parts();
        let failed = |cause: std::io::Error| match cause.kind() {
            std::io::ErrorKind::InvalidData => {
                SourceError::NotReady(format!("received a corrupt archive file: {cause}")).into()
            }
            _ => CopyError::Backup(BackupError::Io { path: dir.path_of(id), cause }),
        };
        let mut incoming = dir.receive(id).map_err(failed)?;
        while let Some(at) = incoming.next_position() {
            incoming.append(&self.waiter.wait(source.part(id, at))??).map_err(failed)?;
        }
        incoming.finish().map_err(failed)?;
        self.copied_bytes += id.bytes;
        Ok(())
    }

    fn is_commit_due(&self, interval: Duration) -> bool {
        self.committed.is_none_or(|(_, at)| self.platform.clock.monotonic().saturating_sub(at) >= interval)
    }

    /// Commits, unless nothing was copied since the last time.
    pub(super) fn commit_new_data(&mut self) -> Result<(), CopyError> {
        if self.copied_bytes > self.committed.map_or(0, |(bytes, _)| bytes) { self.commit() } else { Ok(()) }
    }

    pub(super) fn commit(&mut self) -> Result<(), CopyError> {
        self.writer.commit()?;
        self.committed = Some((self.copied_bytes, self.platform.clock.monotonic()));
        Ok(())
    }
}

/// The index after the last entry of `batch`, which must start at `first` and not go beyond `last`.
fn next_index(batch: &Bytes, first: u64, last: u64) -> Result<u64, CopyError> {
    let (mut rest, mut next) = (batch.clone(), first);
    while !rest.is_empty() || next == first {
        let log_index = StoredEntry::split_first(&mut rest).map_err(BackupError::BadEntry)?.header.log_index;
        if log_index != next || next > last {
            return Err(SourceError::NotReady(format!("received entry {log_index} out of order")).into());
        }
        next += 1;
    }
    Ok(next)
}

fn missing_checkpoints(manifest: &Manifest, status: &SourceStatus) -> Vec<u64> {
    let is_missing = |log_index: &u64| {
        log_index.saturating_add(1) >= manifest.pruned_below && manifest.checkpoint_at(*log_index).is_none()
    };
    status.checkpoints.iter().copied().filter(is_missing).collect()
}

/// The space of the disk that holds `dir`, or will.
pub(super) fn space_at(platform: &Platform, dir: &Path) -> Option<Space> {
    std::path::absolute(dir).ok()?.ancestors().find_map(|dir| platform.disk.space(dir).ok())
}

/// Checks that adding `bytes` to the backup does not make a node run short of space.
pub(super) fn check_shared_disk(
    platform: &Platform,
    storage: &Storage,
    status: &SourceStatus,
    bytes: u64,
) -> Result<(), CopyError> {
    let Some(dir) = storage.local_dir() else { return Ok(()) };
    let dir = std::path::absolute(dir).unwrap_or_default();
    let disk = dir.ancestors().find_map(|dir| DiskUsage::of(&*platform.disk, dir));
    let shared = disk.filter(|disk| status.guarded_disks.iter().any(|guarded| guarded.is_same_disk(disk)));
    let percent = shared.map_or(0, |disk| disk.used_percent(bytes, 0));
    if bytes > 0 && percent > SHARED_PERCENT_MAX { Err(CopyError::SharedDisk { percent }) } else { Ok(()) }
}

pub(super) fn part_bytes(parts: &[PartId]) -> u64 {
    parts.iter().map(|id| id.bytes).fold(0, u64::saturating_add)
}

/// About how much of the node's log the backup lacks.
pub(super) fn missing_bytes(manifest: &Manifest, status: &SourceStatus) -> u64 {
    let (mut next_index, mut offset, mut bytes) =
        (status.first_index.max(manifest.pruned_below), status.first_offset, 0);
    for segment in manifest.segments.iter().filter(|segment| segment.last.log_index >= status.first_index) {
        if segment.first.log_index > next_index {
            bytes += segment.offset.0.saturating_sub(offset);
        }
        (next_index, offset) = (segment.last.log_index + 1, segment.end().0);
    }
    bytes.saturating_add(if next_index <= status.last_index {
        status.end_offset.saturating_sub(offset)
    } else {
        0
    })
}
