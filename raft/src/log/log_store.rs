//! openraft's log storage, implemented on the commitlog.
//!
//! It appends entries in order and notifies openraft when they are flushed. The on-disk layout belongs to the
//! `store` crate.

use std::fmt::Debug;
use std::io;
use std::ops::{RangeBounds, RangeInclusive};
use std::sync::Arc;
use std::time::Duration;

use futures_util::{Stream, TryStreamExt, stream};
use openraft::OptionalSend;
use openraft::entry::RaftEntry;
use openraft::storage::{IOFlushed, LogState, RaftLogReader, RaftLogStorage};
use platform::mutants::is_active;
use store::LogPoint;
use tokio::sync::oneshot;
use tokio::time::{Instant, sleep};
use tracing::{info, warn};

use crate::log::blockers::FailedRead;
use crate::log::files::Files;
use crate::log::verified_read::{APPLY_BYTES, VerifiedReader, Verify, bounds};
use crate::types::{Entry, LogId, TypeConfig, Vote, log_id, log_point};

/// Maximum bytes of entries in one append request. A larger entry is sent on its own.
pub(crate) const REQUEST_BYTES_MAX: u64 = 1 << 20;

/// Interval between attempts to read a damaged entry.
const REPAIR_POLL_INTERVAL: Duration = Duration::from_millis(50);

/// How long replication waits for a damaged entry before it sends the follower a request without entries.
const REPLICATION_STALL_TIMEOUT: Duration = Duration::from_millis(300);

/// How often to ask a follower whether it already has a damaged entry. A no costs a new connection.
const DAMAGE_PROBE_INTERVAL: Duration = Duration::from_secs(5);

/// The log storage that openraft uses. Clones share the same log.
///
/// A read error would stop the node, so a reader that finds damage reports it to the commitlog and waits for
/// the repair task instead. Everything after the damaged entry waits too.
#[derive(Clone)]
pub(crate) struct LogStore {
    files: Arc<Files>,
    log: VerifiedReader,
    /// The first index of this reader's previous replication request.
    last_request_start: Option<u64>,
    /// The last damaged entry that blocked this replication reader.
    blocked_at: Option<u64>,
    /// The last damaged entry that the follower was asked about, and when.
    probed: Option<(u64, Instant)>,
    /// The first entry that the restored state does not include.
    first_to_apply: u64,
}

impl LogStore {
    /// `first_to_apply` is the first entry that the restored state does not include.
    pub(crate) fn new(files: Arc<Files>, first_to_apply: u64) -> Self {
        let log = VerifiedReader(files.reader().clone());
        Self { files, log, last_request_start: None, blocked_at: None, probed: None, first_to_apply }
    }

    /// Returns a placeholder for a damaged entry, unless the follower has recently been asked about it.
    ///
    /// openraft resends up to 16 entries that a follower already has, so replication must be able to get past one that
    /// is damaged on every node. In between, empty requests still tell the follower the commit index.
    fn probe_damaged(&mut self, log_index: u64) -> Option<Entry> {
        if self.probed.is_some_and(|(probed, at)| probed == log_index && at.elapsed() < DAMAGE_PROBE_INTERVAL)
        {
            self.files.blockers().record_stalled_replication(log_index);
            return None;
        }
        self.probed = Some((log_index, Instant::now()));
        self.files.reader().point(log_index).map(Entry::damaged)
    }

    /// Reads entries to apply, stopping at `bytes_max` or before a damaged entry. If the first entry is
    /// damaged, waits for its repair.
    async fn read_or_wait(
        &self,
        range: &(impl RangeBounds<u64> + Sync),
        bytes_max: u64,
    ) -> io::Result<Vec<Entry>> {
        loop {
            let generation = self.files.reader().damage_generation();
            match self.log.read_existing(range, bytes_max, Verify::ForApply)? {
                Ok(entries) => {
                    if self.files.blockers().set_apply(None) {
                        info!(first = ?entries.first().map(RaftEntry::index), "entry repaired; applying has resumed");
                    }
                    return Ok(entries);
                }
                Err(log_index) => {
                    if self.files.blockers().set_apply(Some(FailedRead { log_index, generation })) {
                        warn!(
                            log_index,
                            "a committed entry is damaged in this node's log; waiting for its repair"
                        );
                    }
                    sleep(REPAIR_POLL_INTERVAL).await;
                }
            }
        }
    }
}

impl RaftLogReader<TypeConfig> for LogStore {
    async fn try_get_log_entries<R>(&mut self, range: R) -> io::Result<Vec<Entry>>
    where
        R: RangeBounds<u64> + Clone + Debug + OptionalSend,
    {
        if !self.files.blockers().is_running() {
            return self.log.read_at_start(&range);
        }
        let (mut next, end) = bounds(&range);
        let mut entries: Vec<Entry> = Vec::new();
        loop {
            let more = self.read_or_wait(&(next..end), u64::MAX).await?;
            let Some(last) = more.last() else { return Ok(entries) };
            next = last.index() + 1;
            entries.extend(more);
        }
    }

    async fn limited_get_log_entries(&mut self, start: u64, end: u64) -> io::Result<Vec<Entry>> {
        // The follower verifies every entry, so a repeated request may mean that it found damage. Verify
        // everything this time.
        let is_retry = self.last_request_start.is_some_and(|before| start <= before);
        self.last_request_start = Some(start);
        let verify = if is_retry { Verify::All } else { Verify::FromDisk };
        let started_at = Instant::now();
        loop {
            let log_index = match self.log.read_existing(&(start..end), REQUEST_BYTES_MAX, verify)? {
                Ok(entries) => return Ok(entries),
                Err(log_index) => log_index,
            };
            if self.blocked_at.replace(log_index) != Some(log_index) {
                warn!(
                    log_index,
                    "an entry that a follower needs is damaged in this node's log; waiting for its repair"
                );
            }
            if started_at.elapsed() >= REPLICATION_STALL_TIMEOUT {
                return Ok(Vec::from_iter(self.probe_damaged(log_index)));
            }
            sleep(REPAIR_POLL_INTERVAL).await;
        }
    }

    /// Streams entries to apply, in chunks. Each entry is verified before it reaches the state machine.
    async fn entries_stream<R>(&mut self, range: R) -> impl Stream<Item = io::Result<Entry>> + OptionalSend
    where
        R: RangeBounds<u64> + Clone + Debug + OptionalSend,
    {
        let (next, end) = bounds(&range);
        let chunks = stream::try_unfold((self.clone(), next), move |(store, next)| async move {
            if next >= end {
                return Ok::<_, io::Error>(None);
            }
            let entries = store.read_or_wait(&(next..end), APPLY_BYTES).await?;
            if entries.is_empty() && store.files.reader().last().is_none_or(|last| last.log_index < next) {
                return Ok(None); // past the end of the log
            }
            match (entries.first(), entries.last().map(RaftEntry::index)) {
                (Some(first), Some(last)) if first.index() == next => {
                    let chunk = stream::iter(entries.into_iter().map(Ok));
                    Ok(Some((chunk, (store, last + 1))))
                }
                _ => Err(io::Error::other(format!("cannot apply entry {next}: it is not in the log"))),
            }
        });
        chunks.try_flatten()
    }

    async fn read_vote(&mut self) -> io::Result<Option<Vote>> {
        Ok(self.files.vote())
    }

    /// The last entry of each term in the range. openraft's default would read entries to search for them.
    async fn get_key_log_ids(&mut self, range: RangeInclusive<LogId>) -> io::Result<Vec<LogId>> {
        let (first, last) = (log_point(range.start()), log_point(range.end()));
        let starts = self.files.reader().term_starts();
        Ok(last_of_each_term(&starts, first, last).into_iter().map(log_id).collect())
    }
}

/// Converts the first entry of each term into the last entry of each term, within `first..=last`.
fn last_of_each_term(starts: &[LogPoint], first: LogPoint, last: LogPoint) -> Vec<LogPoint> {
    let mut term = first.term;
    let mut ends = Vec::new();
    for start in
        starts.iter().filter(|start| first.log_index < start.log_index && start.log_index <= last.log_index)
    {
        ends.push(LogPoint { term, log_index: start.log_index - 1 });
        term = start.term;
    }
    ends.push(last);
    ends
}

impl RaftLogStorage<TypeConfig> for LogStore {
    type LogReader = Self;

    async fn get_log_state(&mut self) -> io::Result<LogState<TypeConfig>> {
        let reader = self.files.reader();
        Ok(LogState {
            last_purged_log_id: reader.purged().map(log_id),
            last_log_id: reader.last().map(log_id),
        })
    }

    async fn get_log_reader(&mut self) -> Self {
        self.clone()
    }

    async fn save_vote(&mut self, vote: &Vote) -> io::Result<()> {
        // openraft treats a saved vote as proof that all earlier appends are flushed too. Without this
        // barrier, a follower would acknowledge entries that are not on its disk. In async mode they already
        // count as flushed.
        if !self.files.is_async() {
            let (done, flushed) = oneshot::channel();
            self.files.with_log(|log| {
                log.flush_barrier(Box::new(move |outcome| {
                    let _ = done.send(outcome); // the receiver waits below
                }));
                Ok(())
            })?;
            flushed.await.map_err(|_| io::Error::other("the log's flusher has stopped"))??;
        }
        self.files.save_vote(vote)
    }

    async fn save_committed(&mut self, committed: Option<LogId>) -> io::Result<()> {
        match committed {
            Some(committed) => self.files.with_log(|log| log.set_committed(committed.index)),
            None => Ok(()),
        }
    }

    async fn read_committed(&mut self) -> io::Result<Option<LogId>> {
        // Purged entries are already applied and cannot be replayed. Damaged entries cannot be replayed
        // either: they are applied after their repair, once a leader reports the commit index again.
        let reader = self.files.reader();
        let mut committed = reader.committed();
        let unreadable = match committed {
            Some(last) if !self.files.blockers().is_running() => {
                // These entries are applied before Raft starts, when nothing can be repaired yet.
                self.log.first_unreadable(&(self.first_to_apply..=last.log_index))?
            }
            _ => None,
        };
        let damaged = reader.first_damaged(0).into_iter().chain(unreadable).min();
        if let (Some(found), Some(damaged)) = (committed, damaged)
            && damaged <= found.log_index
        {
            committed = damaged.checked_sub(1).and_then(|before| reader.point(before));
        }
        Ok(committed.filter(|committed| Some(*committed) > reader.purged()).map(log_id))
    }

    async fn append<I>(&mut self, entries: I, callback: IOFlushed<TypeConfig>) -> io::Result<()>
    where
        I: IntoIterator<Item = Entry> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        let entries = entries.into_iter().map(Entry::into_pending).collect();
        let done = Box::new(move |outcome| callback.io_completed(outcome));
        self.files.with_log(|log| log.append(entries, done).map(drop).map_err(io::Error::other))
    }

    async fn truncate_after(&mut self, last_kept: Option<LogId>) -> io::Result<()> {
        // The network layer rejects requests that would truncate committed entries. If one gets through
        // anyway, stop the node with a clear error and keep the log.
        let committed = self.files.reader().committed();
        if committed.map(|committed| committed.log_index) > last_kept.map(|kept| kept.index) {
            let kept = last_kept.map_or("nothing".to_string(), |kept| kept.index.to_string());
            let committed = committed.map_or(0, |committed| committed.log_index);
            return Err(io::Error::other(format!(
                "a leader asked to truncate the log after {kept}, but entries up to {committed} are \
                 committed: two groups share this name, or disks were rolled back"
            )));
        }
        if is_active("skip-truncation") {
            return Ok(());
        }
        self.files.with_log(|log| log.truncate_after(last_kept.map(|id| id.index)))
    }

    async fn purge(&mut self, upto: LogId) -> io::Result<()> {
        let mut upto = log_point(&upto);
        if is_active("purge-too-far") {
            upto = self.files.reader().committed().unwrap_or(upto);
        }
        match self.files.take_installed(upto) {
            Some(checkpoint) => self.files.with_log(|log| log.reset_to(&checkpoint))?,
            None => self.files.with_log(|log| log.purge_to(upto))?,
        }
        let files = Arc::clone(&self.files);
        // Deleting a large file can take longer than an election timeout. Anything left over is deleted next
        // time.
        drop(self.files.tasks().spawn_blocking(move || {
            if let Err(error) = files.prune_checkpoints() {
                warn!(%error, "failed to delete old checkpoints");
            }
            Ok(())
        }));
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_last_entry_of_each_term_follows_from_the_first_ones() {
        let points = |pairs: &[(u64, u64)]| -> Vec<LogPoint> {
            pairs.iter().map(|&(term, log_index)| LogPoint { term, log_index }).collect()
        };
        let starts = points(&[(1, 1), (3, 4), (4, 5)]);
        let ends = |first, last| last_of_each_term(&starts, points(&[first])[0], points(&[last])[0]);
        assert_eq!(ends((1, 1), (4, 9)), points(&[(1, 3), (3, 4), (4, 9)]));
        assert_eq!(ends((1, 2), (3, 4)), points(&[(1, 3), (3, 4)]));
        assert_eq!(ends((1, 2), (1, 3)), points(&[(1, 3)]));
        assert_eq!(ends((4, 6), (4, 6)), points(&[(4, 6)]));
    }
}
