//! openraft's state machine, implemented on the application's [`Apply`].
//!
//! It applies committed entries in order and takes checkpoints. A snapshot is simply the checkpoint at the
//! purge boundary.
//!
//! A boundary is the last entry of a segment. Its checkpoint is taken just before the first entry of the next
//! segment is applied.

use std::io;
use std::sync::Arc;

use futures_util::{Stream, StreamExt};
use openraft::entry::RaftEntry;
use openraft::storage::{EntryResponder, RaftSnapshotBuilder, RaftStateMachine};
use openraft::{OptionalSend, Raft};
use parking_lot::Mutex;
use platform::mutants::is_active;
use platform::watch;
use store::codec;
use store::{Checkpoint, CheckpointKind, CommitlogOffset, EntryKind, LogPoint, StoredEntry};
use tokio::sync::{Semaphore, oneshot};
use tracing::{error, info, warn};

use crate::log::files::Files;
use crate::membership::level::{self, GroupChange};
use crate::membership::roster::Roster;
use crate::state::apply::{Apply, ApplyError, Halt, Reply};
use crate::state::checkpoints::{
    CapturedState, CheckpointWriter, RaftState, check_all_read, raft_state_of, roster_of, to_snapshot,
};
use crate::state::snapshot_data::SnapshotData;
use crate::types::{
    Entry, LogId, Snapshot, SnapshotMeta, StoredMembership, StoredMembershipRecord, TypeConfig, log_id,
    log_point,
};

/// A handle to the openraft instance.
pub(crate) type RaftHandle = Raft<TypeConfig, StateMachine>;

/// A checkpoint is taken after this many bytes, and at each segment boundary, which bounds the replay after a
/// restart.
const CHECKPOINT_BYTES: u64 = 256 << 20;
/// A large state waits for this multiple of its own size.
const CHECKPOINT_SIZE_FACTOR: u64 = 8;
/// The fixed cost charged for each entry. Small entries still take time to replay, and consumer offsets alone
/// can fill a log with them.
const ENTRY_COST_BYTES: u64 = 4 << 10;
/// The state machine yields to other tasks after this many entries or bytes.
const BATCH_ENTRIES_MAX: usize = 64;
const BATCH_BYTES_MAX: u64 = 4 << 20;

/// Interval between checks for repairs.
const REPAIR_POLL_INTERVAL: std::time::Duration = std::time::Duration::from_millis(100);

/// How long an entry waits for an [overdue write](Apply::overdue_write). Beyond that, the disk may be hanging.
const OVERDUE_WRITE_TIMEOUT: std::time::Duration = std::time::Duration::from_secs(2);

/// Applies committed entries to the application's state.
pub(crate) struct StateMachine {
    /// The mutex is never contended. It is here only because openraft requires `Sync`.
    apply: Mutex<Option<Box<dyn Apply>>>,
    /// A checkpoint that cannot be restored until the log below it is repaired.
    pending: Option<Checkpoint>,
    files: Arc<Files>,
    applied: Option<LogPoint>,
    /// The commitlog offset after the last applied entry.
    next_offset: CommitlogOffset,
    membership: StoredMembership,
    /// The roster as of the last applied entry. The node may know a newer one from a peer.
    roster: Roster,
    /// The cost of a replay from the last checkpoint: bytes, plus [`ENTRY_COST_BYTES`] per entry.
    since_checkpoint_bytes: u64,
    /// The boundary that retention has chosen as the next snapshot.
    snapshot_boundary: SnapshotBoundary,
    writer: CheckpointWriter,
    /// Has one permit, which a running overdue write holds.
    write_turn: Arc<Semaphore>,
    /// Set once an entry could not be applied.
    halted: watch::Sender<Option<Halted>>,
}

/// Where and why applying stopped permanently.
#[derive(Clone, Debug)]
pub(crate) struct Halted {
    /// The index of the last applied entry.
    pub(crate) applied_index: u64,
    pub(crate) reason: String,
}

/// A slot through which retention passes a boundary to the state machine.
#[derive(Clone, Default)]
pub(crate) struct SnapshotBoundary(Arc<Mutex<Option<LogPoint>>>);

impl SnapshotBoundary {
    pub(crate) fn set(&self, boundary: LogPoint) {
        *self.0.lock() = Some(boundary);
    }

    fn take(&self) -> Option<LogPoint> {
        self.0.lock().take()
    }
}

impl StateMachine {
    /// Restores the application to `checkpoint`, or to the empty state.
    pub(crate) fn new(
        mut apply: Box<dyn Apply>,
        files: Arc<Files>,
        checkpoint: Option<Checkpoint>,
        snapshot_boundary: SnapshotBoundary,
        writer: CheckpointWriter,
        halted: watch::Sender<Option<Halted>>,
    ) -> Result<Self, ApplyError> {
        let mut applied = None;
        let mut next_offset = CommitlogOffset(0);
        let mut membership = StoredMembership::default();
        let mut roster = Roster::default();
        let mut pending = None;
        match checkpoint {
            Some(checkpoint) => {
                let (stored, level) = raft_state_of(&checkpoint).map_err(ApplyError::new)?;
                files.raise_level(level).map_err(ApplyError::new)?;
                membership = stored;
                roster = roster_of(&checkpoint).map_err(ApplyError::new)?;
                adopt_applied(&files, &roster).map_err(ApplyError::new)?;
                (applied, next_offset) = (Some(checkpoint.last), checkpoint.next_offset);
                if is_active("apply-twice") {
                    applied = applied.map(|last| LogPoint { log_index: last.log_index - 1, ..last });
                }
                if restore(&mut *apply, &checkpoint, &files)? {
                    pending = Some(checkpoint);
                }
            }
            None => apply.restore(None, files.reader())?,
        }
        adopt_settings(&*apply, &files);
        Ok(Self {
            apply: Mutex::new(Some(apply)),
            pending,
            files,
            applied,
            next_offset,
            membership,
            roster,
            since_checkpoint_bytes: 0,
            snapshot_boundary,
            writer,
            write_turn: Arc::new(Semaphore::new(1)),
            halted,
        })
    }

    fn apply(&mut self) -> &mut dyn Apply {
        let apply = self.apply.get_mut();
        &mut **apply.as_mut().expect("it is taken only during a restore, which holds `&mut self`")
    }

    /// Whether the checkpoint still has to be restored.
    pub(crate) fn is_pending(&self) -> bool {
        self.pending.is_some()
    }

    /// Retries a pending restore. It runs on another thread because it may read much of the log.
    pub(crate) async fn retry_restore(&mut self) -> io::Result<()> {
        let Some(checkpoint) = self.pending.take() else { return Ok(()) };
        let apply = self.apply.get_mut().take();
        let mut apply = apply.expect("it is taken only during a restore, which holds `&mut self`");
        let files = Arc::clone(&self.files);
        let restoring = self.files.tasks().spawn_blocking(move || {
            let restored = restore(&mut *apply, &checkpoint, &files);
            Ok((apply, checkpoint, restored))
        });
        let (apply, checkpoint, restored) = restoring.await?;
        *self.apply.get_mut() = Some(apply);
        if restored.map_err(io::Error::other)? {
            self.pending = Some(checkpoint);
        } else {
            self.refresh_settings();
            info!(last = ?self.applied, "log repaired; rebuilt the consume queues and the key index");
        }
        Ok(())
    }

    /// Waits until the checkpoint has been restored.
    async fn wait_for_restore(&mut self) -> io::Result<()> {
        let mut seen = None;
        while self.is_pending() {
            let version = self.files.reader().damage_generation();
            if seen != Some(version) {
                seen = Some(version);
                self.retry_restore().await?;
            }
            if self.is_pending() {
                tokio::time::sleep(REPAIR_POLL_INTERVAL).await;
            }
        }
        Ok(())
    }

    /// Lets the application write out its buffers if they are full, unless an earlier such write is still running.
    async fn write_if_overdue(&mut self) {
        let Some(write) = self.apply().overdue_write() else { return };
        let Ok(turn) = Arc::clone(&self.write_turn).try_acquire_owned() else { return };
        self.notify_applied();
        let writing = self.files.tasks().spawn_blocking(move || {
            let _turn = turn;
            write()
        });
        // The application keeps what it could not write, and reports the cause.
        let _ = tokio::time::timeout(OVERDUE_WRITE_TIMEOUT, writing).await;
    }

    /// Captures the state as of the last applied entry. `next_offset` is where the log continues. Returns
    /// `None` on a halted node, whose state may include part of the failed entry.
    fn capture(&mut self, next_offset: CommitlogOffset) -> Option<CapturedState> {
        if self.is_halted() || self.is_pending() {
            return None;
        }
        let last = self.applied?;
        let (seal, write) = self.apply().checkpoint();
        self.since_checkpoint_bytes = 0;
        let feature_level = self.files.level().group();
        let raft = RaftState { membership: StoredMembershipRecord::of(&self.membership), feature_level };
        Some(CapturedState { last, next_offset, seal, raft, roster: self.roster.clone(), write })
    }

    /// Writes a checkpoint now and reports the result to `done`. Succeeds without writing if there is no
    /// state to capture.
    pub(crate) fn checkpoint_now(&mut self, done: oneshot::Sender<io::Result<()>>) {
        match self.capture(self.next_offset) {
            Some(checkpoint) => self.writer.save(&self.files, checkpoint, CheckpointKind::Newest, Some(done)),
            None => {
                let _ = done.send(Ok(())); // the caller may be gone
            }
        }
    }

    /// Takes the boundary checkpoint if `entry` is the first in its segment.
    fn checkpoint_at_boundary(&mut self, entry: &StoredEntry) {
        let segment_bytes = self.files.reader().segment_bytes();
        let crossed = self.next_offset.0 > 0
            && (self.next_offset.0 - 1) / segment_bytes != entry.header.offset.0 / segment_bytes;
        if crossed
            && !self.has_boundary_checkpoint()
            && let Some(checkpoint) = self.capture(entry.header.offset)
        {
            self.writer.save(&self.files, checkpoint, CheckpointKind::Boundary, None);
        }
    }

    /// The boundary checkpoint already exists after a restart from it, or after a snapshot was installed.
    fn has_boundary_checkpoint(&self) -> bool {
        let checkpoints = self.files.checkpoints().list();
        checkpoints
            .iter()
            .any(|known| Some(known.last) == self.applied && known.kind != CheckpointKind::Newest)
    }

    fn is_halted(&self) -> bool {
        self.halted.borrow().is_some()
    }

    /// Stops applying entries. The node keeps running, keeps its log, still votes, and reports the reason.
    fn halt(&mut self, id: &LogId, halt: &Halt) {
        let reason = format!("cannot apply entry {} of term {}: {halt}", id.index, id.leader_id.term);
        error!(log_index = id.index, term = id.leader_id.term, reason = %halt, "this node has stopped applying entries");
        let applied_index = self.applied.map_or(0, |applied| applied.log_index);
        self.halted.send_replace(Some(Halted { applied_index, reason }));
    }

    fn apply_entry(&mut self, entry: &Entry) -> Result<Reply, Halt> {
        let id: LogId = entry.log_id();
        if entry.is_damaged() {
            return Err(Halt::Entry("it is damaged on this node".into()));
        }
        // Drafts reach this point only in openraft's storage suite, which leaves gaps.
        if let Some(applied) = self.applied.filter(|_| entry.sealed().is_some())
            && (applied.log_index + 1 != id.index || applied.term > id.leader_id.term)
        {
            return Err(Halt::Entry(format!("it does not follow entry {applied}, the last one applied")));
        }
        if let Some(stored) = entry.sealed() {
            self.checkpoint_at_boundary(stored);
        }
        if let Some(membership) = entry.get_membership() {
            self.membership = StoredMembership::new(Some(id), membership);
        }
        let mut reply = Reply::default();
        if let Some(stored) = entry.sealed() {
            if stored.header.kind == EntryKind::Units
                && self.files.reader().is_lost(id.index)
                && stored.verify().is_err()
            {
                if !self.apply().can_apply_damaged(stored) {
                    let reason = "it is damaged on every node, and the queue positions of its messages cannot be \
                         recovered. Stop every node and run `trireme salvage` on their stores";
                    return Err(Halt::Entry(reason.into()));
                }
                warn!(
                    log_index = id.index,
                    "applying an entry that is damaged on every node; its damaged messages cannot be read"
                );
            }
            if matches!(stored.header.kind, EntryKind::Units | EntryKind::Command) {
                reply = self.apply().apply(stored)?;
                self.refresh_settings();
            }
            if stored.header.kind == EntryKind::Group {
                self.apply_group_change(stored)?;
            }
            self.next_offset = stored.header.end();
            self.since_checkpoint_bytes += u64::from(stored.header.entry_bytes) + ENTRY_COST_BYTES;
        }
        self.applied = Some(log_point(&id));
        if self.since_checkpoint_bytes >= CHECKPOINT_BYTES
            && self.since_checkpoint_bytes >= CHECKPOINT_SIZE_FACTOR * self.apply().checkpoint_bytes()
            && let Some(checkpoint) = self.capture(self.next_offset)
        {
            self.writer.save(&self.files, checkpoint, CheckpointKind::Newest, None);
        }
        Ok(reply)
    }

    /// Applies a change to the group's own state. One that this build does not understand halts the node,
    /// since it must not be skipped.
    fn apply_group_change(&mut self, entry: &StoredEntry) -> Result<(), Halt> {
        let change =
            codec::decode::<GroupChange>(&entry.payload()).map_err(|error| Halt::Entry(error.to_string()))?;
        match change {
            GroupChange::RaiseLevel(level) => {
                level::check(level).map_err(|error| Halt::Entry(error.to_string()))?;
                self.files.raise_level(level).map_err(|error| Halt::Disk(error.to_string()))?;
                info!(log_index = entry.header.log_index, level, "raised the group's feature level");
            }
            GroupChange::SetRoster(roster) if roster.supersedes(&self.roster) => {
                adopt_applied(&self.files, &roster).map_err(|error| Halt::Disk(error.to_string()))?;
                self.roster = roster;
            }
            GroupChange::SetRoster(_) => {}
        }
        Ok(())
    }

    fn refresh_settings(&mut self) {
        if let Some(apply) = self.apply.get_mut() {
            adopt_settings(&**apply, &self.files);
        }
    }

    fn notify_applied(&mut self) {
        if let Some(applied) = self.applied {
            self.apply().applied(applied);
        }
    }
}

impl RaftStateMachine<TypeConfig> for StateMachine {
    type SnapshotData = SnapshotData;
    type SnapshotBuilder = SnapshotBuilder;

    async fn applied_state(&mut self) -> io::Result<(Option<LogId>, StoredMembership)> {
        Ok((self.applied.map(log_id), self.membership.clone()))
    }

    async fn apply<S>(&mut self, mut entries: S) -> io::Result<()>
    where
        S: Stream<Item = io::Result<EntryResponder<TypeConfig>>> + Unpin + OptionalSend,
    {
        self.wait_for_restore().await?;
        let (mut batch_entries, mut batch_bytes) = (0, 0);
        while let Some(item) = entries.next().await {
            let (entry, responder) = item?;
            // openraft counts skipped entries as applied, which `View` and `read_index` correct for. Dropping
            // the responder gives the proposer an unknown outcome.
            if self.is_halted() {
                continue;
            }
            self.write_if_overdue().await;
            match self.apply_entry(&entry) {
                Ok(reply) => {
                    if let Some(responder) = responder {
                        responder.send(reply);
                    }
                }
                Err(halt @ Halt::Entry(_)) => self.halt(&entry.log_id(), &halt),
                Err(Halt::Disk(reason)) => {
                    return Err(io::Error::other(format!("cannot apply {}: {reason}", entry.log_id())));
                }
            }
            batch_entries += 1;
            batch_bytes += entry.sealed().map_or(0, |stored| u64::from(stored.header.entry_bytes));
            if batch_entries >= BATCH_ENTRIES_MAX || batch_bytes >= BATCH_BYTES_MAX {
                (batch_entries, batch_bytes) = (0, 0);
                self.notify_applied();
                tokio::task::yield_now().await;
            }
        }
        self.notify_applied();
        Ok(())
    }

    async fn try_create_snapshot_builder(&mut self, force: bool) -> Option<SnapshotBuilder> {
        let files = Arc::clone(&self.files);
        if let Some(boundary) = self.snapshot_boundary.take() {
            return Some(SnapshotBuilder { files, source: SnapshotSource::Stored(boundary) });
        }
        if !force {
            return None;
        }
        // openraft forces a snapshot at startup if the log is purged and none is found. It must not be newer
        // than the purge boundary, or all retained entries up to it would be purged.
        let Some(purged) = files.reader().purged() else { return Some(self.get_snapshot_builder().await) };
        if files.has_checkpoint(purged).await.unwrap_or_default() {
            return Some(SnapshotBuilder { files, source: SnapshotSource::Stored(purged) });
        }
        warn!(%purged, "the checkpoint at the purge point is missing; followers behind it will get the latest state");
        Some(self.get_snapshot_builder().await)
    }

    async fn get_snapshot_builder(&mut self) -> SnapshotBuilder {
        let source = match self.capture(self.next_offset) {
            Some(state) => SnapshotSource::Captured(Box::new(state)),
            None => SnapshotSource::Empty,
        };
        SnapshotBuilder { files: Arc::clone(&self.files), source }
    }

    async fn install_snapshot(&mut self, meta: &SnapshotMeta, data: SnapshotData) -> io::Result<()> {
        let dir = self.files.checkpoints().dir();
        let unnamed = data.into_unnamed(&dir)?;
        let (announced, found) = (meta.last_log_id.as_ref().map(log_point), unnamed.checkpoint.last);
        if announced != Some(found) {
            return Err(io::Error::other(format!(
                "the snapshot for {announced:?} contains the checkpoint for {found}"
            )));
        }
        // Make the checkpoint durable before changing anything else, so that recovery can finish the install
        // after a crash.
        let named = self.files.checkpoints().publish(unnamed, CheckpointKind::Installed);
        let checkpoint = named.map_err(io::Error::other)?;
        self.files.set_snapshot(checkpoint.last)?;
        let (membership, level) = raft_state_of(&checkpoint)?;
        self.roster = roster_of(&checkpoint)?;
        adopt_applied(&self.files, &self.roster)?;
        self.apply().install(&checkpoint).map_err(io::Error::other)?;
        self.pending = None;
        self.files.blockers().set_restore(None);
        check_all_read(&checkpoint)?;
        info!(last = %checkpoint.last, next_offset = %checkpoint.next_offset, "installed a snapshot");
        self.applied = Some(checkpoint.last);
        self.next_offset = checkpoint.next_offset;
        self.membership = membership;
        self.files.raise_level(level)?;
        self.refresh_settings();
        self.since_checkpoint_bytes = 0;
        self.apply().applied(checkpoint.last);
        self.files.set_installed(checkpoint); // openraft purges up to it next
        Ok(())
    }

    async fn get_current_snapshot(&mut self) -> io::Result<Option<Snapshot>> {
        // A snapshot that predates the purge point can only come from a damaged snapshot slot.
        let purged_index = self.files.reader().purged().map_or(0, |purged| purged.log_index);
        let Some(point) = self.files.snapshot().filter(|point| point.log_index >= purged_index) else {
            return Ok(None);
        };
        let Some(file) = self.files.checkpoints().find(point) else { return Ok(None) };
        let loading = self.files.tasks().spawn_blocking(move || file.load().map_err(io::Error::other));
        loading.await?.map(to_snapshot).transpose()
    }
}

/// Uses a roster from the log, unless the log was restored from the backup of the group that wrote it.
fn adopt_applied(files: &Files, roster: &Roster) -> io::Result<()> {
    if roster.is_empty() || roster.group_id != files.group_id() { Ok(()) } else { files.adopt_roster(roster) }
}

/// Passes on the settings that the application's state dictates.
fn adopt_settings(apply: &dyn Apply, files: &Files) {
    files.level().set_held(apply.holds_feature_level());
    files.require_sync_flush(apply.requires_sync_flush());
}

/// Restores the application. Returns `true` if log damage prevented that, so it must be retried.
fn restore(apply: &mut dyn Apply, checkpoint: &Checkpoint, files: &Files) -> Result<bool, ApplyError> {
    match apply.restore(Some(checkpoint), files.reader()) {
        Ok(()) => {
            check_all_read(checkpoint).map_err(ApplyError::new)?;
            files.blockers().set_restore(None);
            Ok(false)
        }
        Err(error) if error.is_damage => {
            warn!(last = %checkpoint.last, error = %error.cause, "the log is damaged below the checkpoint");
            files.blockers().set_restore(Some(error.cause.to_string()));
            Ok(true)
        }
        Err(error) => Err(error),
    }
}

/// Makes one checkpoint the current snapshot.
pub(crate) struct SnapshotBuilder {
    files: Arc<Files>,
    source: SnapshotSource,
}

enum SnapshotSource {
    /// The existing checkpoint at this entry.
    Stored(LogPoint),
    /// A state that was just captured.
    Captured(Box<CapturedState>),
    /// No entry has been applied yet.
    Empty,
}

impl RaftSnapshotBuilder<TypeConfig> for SnapshotBuilder {
    type SnapshotData = SnapshotData;

    async fn build_snapshot(&mut self) -> io::Result<Snapshot> {
        let checkpoint = match std::mem::replace(&mut self.source, SnapshotSource::Empty) {
            SnapshotSource::Stored(point) => {
                let file = self.files.checkpoints().find(point);
                let missing = move || io::Error::other(format!("the checkpoint after {point} is missing"));
                let load =
                    move || file.ok_or_else(missing)?.load().map_err(io::Error::other)?.ok_or_else(missing);
                match self.files.tasks().spawn_blocking(load).await {
                    // Installing a newer snapshot has deleted it. openraft ignores a result that is older than that one.
                    Err(_)
                        if self.files.snapshot().is_some_and(|newer| newer.log_index > point.log_index) =>
                    {
                        return Ok(empty_snapshot());
                    }
                    loaded => loaded?,
                }
            }
            SnapshotSource::Captured(state) => {
                let dir = self.files.checkpoints().dir();
                let files = Arc::clone(&self.files);
                let write = move || {
                    let unnamed = state.write(&dir).map_err(io::Error::other)?;
                    files.checkpoints().publish(unnamed, CheckpointKind::Boundary).map_err(io::Error::other)
                };
                self.files.tasks().spawn_blocking(write).await?
            }
            SnapshotSource::Empty => return Ok(empty_snapshot()),
        };
        // Flush off the Raft thread, because an fsync can outlast a lease while other files are being
        // deleted.
        let (files, last) = (Arc::clone(&self.files), checkpoint.last);
        self.files.tasks().spawn_blocking(move || files.set_snapshot(last)).await?;
        to_snapshot(checkpoint)
    }
}

fn empty_snapshot() -> Snapshot {
    Snapshot { meta: SnapshotMeta::default(), snapshot: SnapshotData::Empty }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::NodeConfig;

    #[tokio::test]
    async fn a_missing_checkpoint_is_fatal_unless_a_newer_snapshot_has_replaced_it() {
        let dir = tempfile::tempdir().unwrap();
        let config = NodeConfig::new("g", 1, [].into(), "127.0.0.1:0".parse().unwrap(), dir.path());
        let files = Arc::new(Files::open(&config, &platform::Platform::os()).unwrap().0);
        let [older, newer] = [700, 900].map(|log_index| LogPoint { term: 3, log_index });
        let builder = || SnapshotBuilder { files: Arc::clone(&files), source: SnapshotSource::Stored(older) };
        assert!(builder().build_snapshot().await.is_err());
        files.set_snapshot(newer).unwrap();
        assert_eq!(builder().build_snapshot().await.unwrap().meta.last_log_id, None);
    }
}
