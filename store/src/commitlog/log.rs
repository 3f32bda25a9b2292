//! The owner of the log's tail.

use std::io;
use std::sync::Arc;

use platform::Clock;

use super::entry::PendingEntry;
use super::error::AppendError;
use super::flush::{FlushCallback, FlushJob, Flusher};
use super::layout::EntryHeader;
use super::maintenance::Maintenance;
use super::options::LogOptions;
use super::read::LogReader;
use super::rebuild_offsets::OffsetRebuild;
use super::records::{self, EndsRecord, PurgeRecord, RunRecord};
use super::seal::Sealer;
use super::shared::Shared;
use crate::LogPoint;
use crate::checkpoint::{Checkpoint, SealState};
use crate::lock::DirLock;
use crate::slot::SlotFile;

/// The owner of the log's tail.
pub struct CommitLog {
    pub(super) shared: Arc<Shared>,
    pub(super) options: LogOptions,
    pub(super) clock: Arc<dyn Clock>,
    pub(super) sealer: Sealer,
    /// Queue offsets are not counted yet, because of a hole: `sealer` is not to be used.
    pub(super) rebuild: Option<OffsetRebuild>,
    // Before the helper, which may still drop segments' pages while the flusher syncs them.
    pub(super) flusher: Flusher,
    pub(super) maintenance: Maintenance,
    pub(super) ends_slot: SlotFile,
    pub(super) purge_slot: SlotFile,
    pub(super) run_slot: SlotFile,
    pub(super) run: RunRecord,
    pub(super) _lock: DirLock,
}

impl CommitLog {
    /// Appends entries in order with one write, and returns their headers. Readable on return; durable when
    /// `done` is called, which happens exactly once and in the order of the appends, also if this fails.
    ///
    /// # Errors
    /// See [`AppendError`].
    ///
    /// # Panics
    /// If a draft does not follow the last entry: indexes rise by one, terms do not fall.
    pub fn append(
        &mut self,
        entries: Vec<PendingEntry>,
        done: FlushCallback,
    ) -> Result<Vec<EntryHeader>, AppendError> {
        self.append_all(entries, done)
    }

    /// Drops all entries behind `last_kept` (all there are, if `None`), because a newer leader overruled them,
    /// and takes their queue offsets back. On disk on return. Nothing to drop is fine.
    ///
    /// # Errors
    /// If the disk fails; the log has stopped then.
    ///
    /// # Panics
    /// If that would drop a committed entry.
    pub fn truncate_after(&mut self, last_kept: Option<u64>) -> io::Result<()> {
        self.shared.check()?;
        let result = self.truncate(last_kept);
        self.stop_on_error(result)
    }

    /// Forgets all entries up to `upto`, inclusive; whole segments below it are removed once that is on disk.
    /// May lie beyond the end: then the log is empty, and goes on at any later index.
    ///
    /// # Errors
    /// If the disk fails; the log has stopped then.
    pub fn purge_to(&mut self, upto: LogPoint) -> io::Result<()> {
        self.shared.check()?;
        let result = self.purge(upto);
        self.stop_on_error(result)
    }

    /// Takes in that everything up to `log_index` is committed; beyond the end means all there is. Never goes
    /// back. Kept on disk without a sync: may lag behind after a loss of power.
    ///
    /// # Errors
    /// If the disk fails; the log has stopped then.
    pub fn set_committed(&mut self, log_index: u64) -> io::Result<()> {
        self.shared.check()?;
        let result = self.commit(log_index);
        self.stop_on_error(result)
    }

    /// Makes the log agree with a checkpoint received from a leader, which must be on disk already
    /// ([`Checkpoints::name`](crate::Checkpoints::name)). A log that holds `checkpoint.last` is purged up to it, any other one restarts
    /// empty behind it.
    ///
    /// # Errors
    /// If the disk fails; the log has stopped then, and the next open finishes the work.
    pub fn reset_to(&mut self, checkpoint: &Checkpoint) -> io::Result<()> {
        self.shared.check()?;
        let result = self.align_with(checkpoint);
        self.stop_on_error(result)
    }

    /// Stops the log for `reason`; the next open finds it empty, and behind the fence: for one that needs an entry which is
    /// damaged here and purged everywhere else.
    ///
    /// # Errors
    /// If the disk fails: then nothing has changed.
    pub fn stop_and_reset(&mut self, reason: &str) -> io::Result<()> {
        self.shared.check()?;
        self.raise_fence()?;
        let record = PurgeRecord { is_resetting: true, ..PurgeRecord::default() };
        records::write_purge(&mut self.purge_slot, &record, true)?;
        self.shared.fail(reason);
        Ok(())
    }

    /// Calls `done` when everything appended so far is on disk, in both flush modes, and in order with appends.
    pub fn flush_barrier(&mut self, done: FlushCallback) {
        let end = self.appended();
        self.flusher.submit(FlushJob::barrier(end, done));
    }

    /// The node has caught up with a leader: what it may have forgotten it knows again.
    ///
    /// # Errors
    /// If the disk fails.
    pub fn lift_fence(&mut self) -> io::Result<()> {
        if !self.run.may_have_lost_data {
            return Ok(());
        }
        let run = RunRecord { may_have_lost_data: false, ..self.run.clone() };
        records::write(&mut self.run_slot, &run, true)?;
        self.run = run;
        Ok(())
    }

    /// Something beside the log was damaged, so that this node may have forgotten what it promised. On disk on return.
    ///
    /// # Errors
    /// If the disk fails.
    pub fn raise_fence(&mut self) -> io::Result<()> {
        if self.run.may_have_lost_data {
            return Ok(());
        }
        let run = RunRecord { may_have_lost_data: true, ..self.run.clone() };
        records::write(&mut self.run_slot, &run, true)?;
        self.run = run;
        Ok(())
    }

    /// The last committed entry known here.
    pub fn committed(&self) -> Option<LogPoint> {
        self.make_reader().committed()
    }

    /// A reader; all readers see the same log.
    pub fn reader(&self) -> LogReader {
        self.make_reader()
    }

    /// The next queue offset of each queue and the last store timestamp, at the end of the log.
    pub fn seal_state(&self) -> SealState {
        self.sealer.state()
    }

    /// Flushes everything and leaves the mark of a clean shutdown.
    ///
    /// # Errors
    /// If the disk fails: then it is not a clean shutdown.
    pub fn close(mut self) -> io::Result<()> {
        let end = self.appended();
        self.flusher.flush_and_wait(end)?;
        let ends = EndsRecord { committed: self.committed(), flushed: self.shared.flushed() };
        records::write(&mut self.ends_slot, &ends, true)?;
        let run = RunRecord { is_clean: true, ..self.run.clone() };
        records::write(&mut self.run_slot, &run, true)
    }

    /// Counts the queue offsets that could not be counted when the log was opened, because of a damaged entry. Until then
    /// the log takes a leader's entries and numbers none.
    ///
    /// # Errors
    /// The first entry that is damaged still.
    pub fn rebuild_offsets(&mut self) -> Result<(), u64> {
        let Some(rebuild) = self.rebuild.take() else { return Ok(()) };
        match rebuild.run(&self.make_reader()) {
            Ok(sealer) => {
                self.sealer = sealer;
                Ok(())
            }
            Err(error) => {
                let log_index = rebuild.failed_index(&error);
                self.rebuild = Some(rebuild);
                Err(log_index)
            }
        }
    }
}
