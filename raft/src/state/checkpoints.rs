//! Checkpoints of the applied state. They are captured in constant time on the Raft thread, written by a
//! background worker, and passed to openraft as snapshots without being loaded into memory.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use platform::{JobSender, Tasks, Work, Worker};
use serde::{Deserialize, Serialize};
use store::codec::Record;
use store::{
    Checkpoint, CheckpointDir, CheckpointError, CheckpointKind, CommitlogOffset, LogPoint, SectionWriter,
    StagedCheckpoint,
};
use tokio::sync::oneshot;
use tracing::{error, info};

use crate::log::files::Files;
use crate::membership::level;
use crate::membership::roster::Roster;
use crate::state::apply::{ReadSeal, WriteSections};
use crate::state::snapshot_data::SnapshotData;
use crate::types::{Snapshot, SnapshotMeta, StoredMembership, StoredMembershipRecord, log_id};
use crate::warnings::Warnings;

/// Delay before retrying a checkpoint that could not be written.
const RETRY_INTERVAL: Duration = Duration::from_secs(5);
/// Maximum number of checkpoints waiting for a retry. Beyond it, the oldest are dropped.
const RETRIES_MAX: usize = 4;

/// This crate's section of a checkpoint.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct RaftState {
    pub(crate) membership: StoredMembershipRecord,
    /// The group's feature level.
    pub(crate) feature_level: u16,
}

impl Record for RaftState {
    const KIND: u16 = 0x0205;
    const NAME: &'static str = "raft-state";
    const BYTES_MAX: usize = 2 << 20;
}

/// An immutable copy of the state as of one entry.
pub(crate) struct CapturedState {
    pub(crate) last: LogPoint,
    pub(crate) next_offset: CommitlogOffset,
    pub(crate) seal: ReadSeal,
    pub(crate) raft: RaftState,
    pub(crate) roster: Roster,
    pub(crate) write: WriteSections,
}

impl CapturedState {
    /// Writes and flushes the checkpoint, which takes time proportional to its size.
    pub(crate) fn write(&self, dir: &CheckpointDir) -> Result<StagedCheckpoint, CheckpointError> {
        dir.write(self.last, self.next_offset, &(self.seal)(), |sections: &mut SectionWriter| {
            sections.put(&self.raft)?;
            if !self.roster.is_empty() {
                sections.put(&self.roster)?;
            }
            (self.write)(sections)
        })
    }
}

/// Reads a checkpoint's membership and feature level. Fails if this build does not support that level.
pub(crate) fn raft_state_of(checkpoint: &Checkpoint) -> io::Result<(StoredMembership, u16)> {
    let state = checkpoint.sections.read::<RaftState>()?;
    let state = state.ok_or_else(|| io::Error::other("the checkpoint has no membership"))?;
    level::check(state.feature_level).map_err(io::Error::other)?;
    Ok((state.membership.try_into()?, state.feature_level))
}

/// Reads a checkpoint's roster, which is empty if the members had never been changed.
pub(crate) fn roster_of(checkpoint: &Checkpoint) -> io::Result<Roster> {
    Ok(checkpoint.sections.read()?.unwrap_or_default())
}

/// Checks that the restore read every section.
pub(crate) fn check_all_read(checkpoint: &Checkpoint) -> io::Result<()> {
    let unread = checkpoint.sections.unread();
    let Some((name, kind)) = unread.first() else { return Ok(()) };
    Err(io::Error::other(format!(
        "the checkpoint after {} contains {name:?} (kind {kind:#06x}), which this build does not know; a \
         newer build is required",
        checkpoint.last
    )))
}

/// Wraps a checkpoint as an openraft snapshot.
pub(crate) fn to_snapshot(checkpoint: Checkpoint) -> io::Result<Snapshot> {
    let (last_membership, _) = raft_state_of(&checkpoint)?;
    let meta = SnapshotMeta { last_log_id: Some(log_id(checkpoint.last)), last_membership };
    Ok(Snapshot { meta, snapshot: SnapshotData::Stored(checkpoint) })
}

/// Writes checkpoints off the Raft thread, each once the log is flushed up to it. Failed writes are reported
/// and retried.
#[derive(Clone)]
pub(crate) struct CheckpointWriter(JobSender<Job>);

struct Job {
    state: CapturedState,
    keep: CheckpointKind,
    flushed: io::Result<()>,
    done: Option<oneshot::Sender<io::Result<()>>>,
}

impl CheckpointWriter {
    /// Starts the worker, which stops when the last handle is dropped.
    pub(crate) fn start(tasks: &Tasks, files: Arc<Files>, warnings: Warnings) -> io::Result<(Self, Worker)> {
        let work = WriterWorker { files, warnings, retries: Vec::new() };
        // The queue is unbounded because jobs are sent by the flusher, which must not block.
        let (jobs, worker) = tasks.start("checkpoint", None, work)?;
        Ok((Self(jobs), worker))
    }

    pub(crate) fn save(
        &self,
        files: &Files,
        state: CapturedState,
        keep: CheckpointKind,
        done: Option<oneshot::Sender<io::Result<()>>>,
    ) {
        // A checkpoint beyond the end of the log would make a restart purge the log up to it, so flush the
        // entries first.
        let jobs = self.0.clone();
        let barrier = files.with_log(|log| {
            log.flush_barrier(Box::new(move |flushed| {
                jobs.send(Job { state, keep, flushed, done }); // ignored if the node is stopping
            }));
            Ok(())
        });
        if let Err(error) = barrier {
            info!(%error, "skipping a checkpoint");
        }
    }
}

/// The worker that writes checkpoints.
struct WriterWorker {
    files: Arc<Files>,
    warnings: Warnings,
    /// Jobs that failed and are waiting for a retry.
    retries: Vec<Job>,
}

impl Work<Job> for WriterWorker {
    fn idle_timeout(&mut self) -> Option<Duration> {
        (!self.retries.is_empty()).then_some(RETRY_INTERVAL)
    }

    fn process(&mut self, jobs: Vec<Job>) {
        let mut has_succeeded = false;
        for job in jobs {
            has_succeeded = self.write(job);
        }
        // The disk works again, and steady jobs would put off the idle timeout forever.
        if has_succeeded {
            self.on_idle();
        }
        self.clear_warning_if_done();
    }

    fn on_idle(&mut self) {
        for job in std::mem::take(&mut self.retries) {
            self.write(job);
        }
        self.clear_warning_if_done();
    }
}

impl WriterWorker {
    /// Returns whether it succeeded.
    fn write(&mut self, mut job: Job) -> bool {
        let outcome = write(&job, &self.files);
        let has_succeeded = outcome.is_ok();
        if let Err(error) = &outcome {
            error!(last = %job.state.last, %error, "failed to write a checkpoint; retrying");
            self.warnings.set_checkpoint(Some(format!("checkpoint after {}: {error}", job.state.last)));
        }
        match (outcome, job.done.take()) {
            (outcome, Some(done)) => {
                let _ = done.send(outcome); // the caller may be gone
            }
            (Err(_), None) => {
                // A newer checkpoint replaces an older one for restarts, but each boundary checkpoint is
                // needed for purging.
                self.retries.retain(|other| {
                    other.keep != CheckpointKind::Newest || job.keep != CheckpointKind::Newest
                });
                self.retries.push(job);
                let surplus = self.retries.len().saturating_sub(RETRIES_MAX);
                self.retries.drain(..surplus);
            }
            (Ok(()), None) => {
                if job.keep == CheckpointKind::Newest {
                    self.retries.retain(|other| other.keep != CheckpointKind::Newest);
                }
            }
        }
        has_succeeded
    }

    fn clear_warning_if_done(&self) {
        if self.retries.is_empty() {
            self.warnings.set_checkpoint(None);
        }
    }
}

fn write(job: &Job, files: &Files) -> io::Result<()> {
    if let Err(error) = &job.flushed {
        return Err(io::Error::new(error.kind(), format!("failed to flush the log: {error}")));
    }
    let dir = files.checkpoints().dir();
    let unnamed = job.state.write(&dir).map_err(io::Error::other)?;
    files.checkpoints().publish(unnamed, job.keep).map_err(io::Error::other)?;
    files.prune_checkpoints()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn raft_state_matches_the_golden_bytes() {
        crate::suite::golden(
            &[RaftState { membership: crate::types::stored_membership_sample(), feature_level: 2 }],
            &[],
        );
    }
}
