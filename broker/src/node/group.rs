//! One Raft group as this node has it: the log, what is built from it, and what waits for it.

use std::sync::atomic::Ordering;
use std::sync::{Arc, Mutex, PoisonError, RwLock, RwLockReadGuard};
use std::time::Duration;

use platform::Clock;
use platform::mutants::is_active;
use platform::watch;
use protocol::route::MessageQueue;
use raft::{ChangeError, NodeId, PeerHealth, View, node_name};
use store::codec::NUMBERED_SINCE;
use store::{Backlog, CommitlogOffset, KeyIndex, LogReader, Queues};
use tracing::info;

use crate::node::offset_buffer::OffsetBuffer;
use crate::node::reserve::{ReleaseLimits, Reserve};
use crate::node::submit::{self, SubmitError, Ticket};
use crate::node::verified_cache::VerifiedCache;
use crate::state::size_limits::TableBudget;
use crate::state::{
    BYTES_MAX, Change, LOG_START_SINCE, OffsetRow, Outcome, Pop, SetFilters, SetUser, Tables,
};

/// How long a change of the tables may take before whoever asked for it is told that the outcome is unknown.
pub const SUBMIT_TIMEOUT: Duration = Duration::from_secs(3);

/// So many entries are looked at for the first message of the log.
const EARLIEST_ENTRIES_MAX: u64 = 1 << 16;

/// The most bytes of waiting messages that one entry delivers or moves forward.
const RELEASE_BATCH_BYTES: usize = 256 << 10;
/// More than the effect of such an entry takes.
const RELEASE_EFFECT_BYTES: usize = 4 << 10;

/// One Raft group, as this node has it.
pub struct Group {
    pub(crate) name: String,
    pub(crate) clock: Arc<dyn Clock>,
    /// The Raft node.
    pub raft: raft::Node,
    /// Its newest view, to be looked at without a copy.
    pub(crate) views: watch::Receiver<View>,
    /// Reads the commitlog.
    pub log: LogReader,
    /// What consumers have just read of it.
    pub(crate) verified: VerifiedCache,
    /// Consume queues, as applied.
    pub queues: Arc<Queues>,
    /// Key index, as applied.
    pub index: Arc<KeyIndex>,
    pub(crate) tables: Arc<RwLock<Tables>>,
    /// Consumer offsets on their way into the log.
    pub offsets: OffsetBuffer,
    /// What is known of the tables' size.
    pub(crate) budget: Mutex<TableBudget>,
    /// Whether sends are refused for lack of space, and what the remaining space may be used for.
    pub(crate) reserve: Reserve,
    /// Old segments stay, because a half message in them waits for its end.
    pub(crate) retention_pins: Mutex<Vec<String>>,
    /// Held while something is deleted.
    pub(crate) deletion: tokio::sync::Mutex<()>,
    /// Write-locked while offsets are reset, and read-locked while a consumer takes a reset, which must not clear a newer one.
    pub(crate) resets: tokio::sync::RwLock<()>,
}

impl Group {
    /// The replicated tables, for reading. Never held over an await.
    pub fn tables(&self) -> RwLockReadGuard<'_, Tables> {
        self.tables.read().expect("nothing panics while it holds this lock")
    }

    /// This node's number in the group.
    pub fn node_id(&self) -> NodeId {
        self.raft.id()
    }

    /// The group's name, RocketMQ's `brokerName`.
    pub fn name(&self) -> &str {
        &self.name
    }

    /// A queue of this group as clients name it.
    pub fn message_queue(&self, topic: impl Into<String>, queue_id: i32) -> MessageQueue {
        MessageQueue { topic: topic.into(), broker_name: self.name.clone(), queue_id }
    }

    /// First offset of a queue, and its end, exclusive; zeros if nothing was ever written to it.
    pub fn queue_ends(&self, topic: &str, queue_id: i32) -> (i64, i64) {
        let queue = self.queues.get(topic, queue_id as u32);
        queue.map_or((0, 0), |queue| (queue.min().0 as i64, queue.max().0 as i64))
    }

    /// Whether the group's feature level has a replicated log start.
    pub fn has_log_start(&self) -> bool {
        self.views.borrow().group_feature_level >= LOG_START_SINCE
    }

    /// The commitlog offset below which the group has deleted its messages, as applied here.
    pub fn log_start(&self) -> CommitlogOffset {
        self.tables().log_start()
    }

    /// Whether this node's log begins above the log start, so that other nodes may hold messages that it lacks. It must not move
    /// consumers past them. Retention avoids this state, except in an emergency and below the feature level of the log start.
    pub fn lacks_retained_messages(&self) -> bool {
        self.has_log_start() && self.log.ends().min > self.log_start()
    }

    /// Whether this node leads and may answer for the group.
    pub fn is_ready(&self) -> bool {
        self.views.borrow().is_ready()
    }

    /// Whether this node's state is recent enough to serve clients: see [`View::is_caught_up`].
    pub fn is_caught_up(&self) -> bool {
        self.views.borrow().is_caught_up()
    }

    /// Why this node is not caught up; `None` if it is.
    pub fn why_behind(&self) -> Option<String> {
        self.views.borrow().behind_reason()
    }

    /// Whether `node` is a peer to which no client should be sent.
    pub fn is_unavailable(&self, node: NodeId) -> bool {
        let view = self.views.borrow();
        view.peers
            .iter()
            .any(|peer| peer.id == node && !peer.health.as_ref().is_some_and(PeerHealth::is_available))
    }

    /// The term in which this node leads and may answer for the group, if it may.
    pub fn serving_term(&self) -> Option<u64> {
        self.views.borrow().serving_term()
    }

    /// The newest offset that a consumer stored at this leader and that is not in the tables yet.
    pub fn pending_offset(&self, group: &str, topic: &str, queue_id: i32) -> Option<i64> {
        self.offsets.get(self.serving_term()?, group, topic, queue_id)
    }

    /// Whether sends are refused for lack of space: on this node's disk or, if it leads, on too many followers' disks.
    pub fn is_disk_full(&self) -> bool {
        self.is_own_disk_full() || self.reserve.is_reached_by_quorum.load(Ordering::Relaxed)
    }

    /// Which waiting messages may be delivered or moved forward now.
    pub(crate) fn release_limits(&self) -> ReleaseLimits {
        let is_full = self.is_disk_full();
        if is_full && is_active("no-disk-reserve") {
            let none = CommitlogOffset(0);
            return ReleaseLimits { deliver_below: none, move_timers_below: none, move_below: none };
        }
        self.reserve.limits(self.log.ends().min, self.log.segment_bytes(), is_full)
    }

    /// The size at which a batch of such messages is closed. It shrinks with the room in the last segment.
    pub(crate) fn release_batch_bytes(&self) -> usize {
        let room = self.log.remaining_capacity().map_or(usize::MAX, |left| left as usize / 4);
        RELEASE_BATCH_BYTES.min(self.raft.entry_bytes_max() / 2).min(room)
    }

    /// Whether a batch of such messages fits into one entry together with its effect.
    pub(crate) fn fits_entry(&self, unit_bytes: usize) -> bool {
        unit_bytes + RELEASE_EFFECT_BYTES <= self.raft.entry_bytes_max()
    }

    /// Whether this node's own disk has no room for sends.
    pub fn is_own_disk_full(&self) -> bool {
        self.reserve.is_reached.load(Ordering::Relaxed)
            || self.reserve.is_overrun(|| self.log.ends().appended)
            || self.log.remaining_capacity().is_some()
            || self.queues.is_backlog_full()
            || self.index.is_backlog_full()
    }

    /// When the first message that the log still holds was stored; `None` if it holds none, or that cannot be read.
    pub fn earliest_store_time(&self) -> Option<i64> {
        // Blank entries and commands may come first; so many of them that it takes long to look are not an answer either.
        self.log.first_stored_ms(EARLIEST_ENTRIES_MAX).ok().flatten().map(|ms| ms as i64)
    }

    /// Where the last applied entry ends.
    pub fn applied_end(&self) -> CommitlogOffset {
        let applied = self.views.borrow().applied_index;
        match self.log.position(applied) {
            Ok(Some(position)) => position.offset.plus(u64::from(position.entry_bytes)),
            Ok(None) | Err(_) => self.log.ends().min,
        }
    }

    /// What of consume queues and key index waits in memory for a file.
    pub fn backlog(&self) -> Backlog {
        let (queues, index) = (self.queues.backlog(), self.index.backlog());
        Backlog { bytes: queues.bytes + index.bytes, error: queues.error.or(index.error) }
    }

    /// Whether the tables have room for what `change` would add to them; counts it in if so.
    ///
    /// # Errors
    /// `Refused`, with both numbers.
    pub fn reserve_space(&self, change: &Change) -> Result<(), SubmitError> {
        let wanted = self.tables().growth(change);
        self.reserve_bytes(wanted)
    }

    /// Whether the tables have room for an offset of a queue that they have none of; counts it in if so.
    ///
    /// # Errors
    /// `Refused`, with both numbers.
    pub fn reserve_space_for_offset(&self, row: &OffsetRow) -> Result<(), SubmitError> {
        let wanted = self.tables().offset_growth(row);
        self.reserve_bytes(wanted)
    }

    /// Whether the tables have room for what a pop hands out; counts it in if so.
    ///
    /// # Errors
    /// `Refused`, with both numbers.
    pub fn reserve_space_for_pop(&self, pop: &Pop) -> Result<(), SubmitError> {
        let wanted = self.tables().pop_growth(pop);
        self.reserve_bytes(wanted)
    }

    /// Whether the tables have room for what a group filters by; counts it in if so.
    ///
    /// # Errors
    /// `Refused`, with both numbers.
    pub fn reserve_space_for_filters(&self, effect: &SetFilters) -> Result<(), SubmitError> {
        let wanted = self.tables().filter_growth(effect);
        self.reserve_bytes(wanted)
    }

    /// Whether the tables have room for a user; counts it in if so.
    ///
    /// # Errors
    /// `Refused`, with both numbers.
    pub fn reserve_space_for_user(&self, effect: &SetUser) -> Result<(), SubmitError> {
        let wanted = self.tables().user_growth(effect);
        self.reserve_bytes(wanted)
    }

    fn reserve_bytes(&self, wanted: u64) -> Result<(), SubmitError> {
        let mut budget = self.budget.lock().unwrap_or_else(PoisonError::into_inner);
        // Measured on a copy: who applies entries must not wait for it.
        let measure = || {
            let tables = self.tables().clone();
            tables.bytes()
        };
        let reserved = budget.reserve(wanted, BYTES_MAX, self.clock.monotonic(), measure);
        reserved.map_err(|bytes| {
            SubmitError::Refused(format!(
                "topics, groups and offsets take {bytes} bytes, {wanted} more would exceed the limit of {BYTES_MAX} bytes"
            ))
        })
    }

    /// Gets a change of the tables committed, here or at the leader.
    ///
    /// # Errors
    /// As [`SubmitError`] says.
    pub async fn submit(&self, change: Change) -> Result<Outcome, SubmitError> {
        let _guard = self.lock_if_deleting(std::slice::from_ref(&change)).await;
        if self.is_ready() {
            self.reserve_space(&change)?;
        }
        submit::submit(&self.raft, change, SUBMIT_TIMEOUT).await
    }

    /// To delete a topic or a group all tables are looked through. One log entry takes in one deletion, so that other entries are
    /// applied in between.
    async fn lock_if_deleting(&self, changes: &[Change]) -> Option<tokio::sync::MutexGuard<'_, ()>> {
        let deletes =
            |change: &Change| matches!(change, Change::DeleteTopic { .. } | Change::DeleteGroup { .. });
        if changes.iter().any(deletes) { Some(self.deletion.lock().await) } else { None }
    }

    /// Gets changes that a client wants committed, all of them or none if the ticket has a number.
    ///
    /// # Errors
    /// As [`SubmitError`] says.
    pub async fn submit_with(&self, ticket: Ticket, changes: Vec<Change>) -> Result<(), SubmitError> {
        let _guard = if ticket.sequence.is_some() { self.lock_if_deleting(&changes).await } else { None };
        if ticket.sequence.is_none() {
            for change in changes {
                self.submit(change).await?;
            }
            return Ok(());
        }
        changes.iter().try_for_each(|change| self.reserve_space(change))?;
        submit::submit_with(&self.raft, ticket, &changes, SUBMIT_TIMEOUT).await.map(drop)
    }

    /// Whether the log may have numbers by which a node finds what it took from its clients.
    pub fn supports_sequences(&self) -> bool {
        self.views.borrow().group_feature_level >= NUMBERED_SINCE
    }

    /// Hands the lead to `target`. Sends that come meanwhile wait and then go to the new leader.
    ///
    /// # Errors
    /// As [`ChangeError`] says.
    pub async fn transfer_leadership(&self, target: NodeId, timeout: Duration) -> Result<(), ChangeError> {
        let (from, to) = (node_name(self.node_id()), node_name(target));
        info!(group = self.name(), from, to, "handing the lead over");
        self.raft.transfer_leader(target, timeout).await
    }
}
