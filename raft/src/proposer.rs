//! The proposer, which batches proposals from many callers into log entries.
//!
//! A single task drains the queue, merges the proposals into one entry and submits it to openraft. With
//! nothing in flight it does so immediately. Otherwise it waits briefly, or until an entry completes, or
//! until the queue holds a full entry.
//!
//! An entry that openraft rejects because the lease has lapsed is retried, unless a later entry was stored in
//! the meantime; see [`crate::in_flight`].
//!
//! openraft limits only the number of messages, so the other limits are enforced here: bytes queued or in
//! flight, entries and messages in flight, and bytes and proposals per entry.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::time::Duration;

use openraft::errors::{ClientWriteError, ForwardReason};
use openraft::raft::ClientWriteResult;
use parking_lot::{Mutex, MutexGuard};
use platform::mutants::is_active;
use platform::watch;
use store::LogReader;
use tokio::sync::{Notify, OwnedSemaphorePermit, Semaphore, mpsc, oneshot};
use tokio::time::{Instant, sleep, sleep_until};

use crate::error::ProposeError;
use crate::in_flight::{InFlight, Released};
use crate::proposal::{Priority, Proposal, Receipt};
use crate::state::apply::Reply;
use crate::state::state_machine::RaftHandle;
use crate::types::{Callback, CommittedLeaderId, EntryParts, PartsSlot, Proposed, TypeConfig};
use crate::view::View;

/// Maximum payload bytes that are queued or in flight.
pub(crate) const IN_FLIGHT_BYTES_MAX: usize = 64 << 20;
/// Space reserved for Raft's own entries when the log cannot allocate another segment.
const RAFT_RESERVED_BYTES: u64 = 8 << 10;
/// Additional space reserved for proposals with [`Priority::Control`].
const CONTROL_RESERVED_BYTES: u64 = 8 << 10;
/// Maximum number of partly filled entries in flight, in addition to the first.
const SMALL_ENTRIES_MAX: usize = 8;
/// Minimum interval between partly filled entries while another entry is in flight. Every entry has a fixed
/// cost on each node, and sending them closer together gains nothing, since one fsync covers everything
/// written before it. The higher the network latency, the more of them are in flight.
const SMALL_ENTRY_INTERVAL_MIN: Duration = Duration::from_millis(1);
/// The interval follows this node's append time, but is capped at this value because the followers may be
/// faster.
const SMALL_ENTRY_INTERVAL_MAX: Duration = Duration::from_millis(5);
/// Maximum number of full entries in flight, in addition to those above. It is enough to keep a slow disk or
/// a distant follower busy.
const FULL_ENTRIES_MAX: usize = 60;
/// Maximum number of messages in flight, unless they are one proposal. openraft appends all waiting entries without
/// yielding, and the time that takes follows the number of messages rather than their size.
const UNITS_MAX: u32 = 32 << 10;
/// More messages than a merged entry can hold.
const ENTRY_UNITS_MAX: u32 = 4 << 10;
/// Maximum number of queued proposals.
const QUEUE_CAPACITY: usize = 64 << 10;
/// Proposals are merged into an entry up to this payload size.
const ENTRY_BYTES_TARGET: usize = 256 << 10;
/// Maximum number of proposals per entry.
const ENTRY_PROPOSALS_MAX: usize = 512;
/// Delay before retrying an entry that openraft rejected without appending it.
const RETRY_INTERVAL: Duration = Duration::from_millis(3);
/// A leader whose lease has lapsed, or that is transferring leadership, is either confirmed or replaced
/// within this time.
const RETRY_TIMEOUT: Duration = Duration::from_secs(3);

type Outcome = Result<Receipt, ProposeError>;

/// The sending side of the proposal queue. Clones feed the same task.
#[derive(Clone)]
pub(crate) struct Proposer {
    queue: mpsc::Sender<QueuedProposal>,
    bytes: Arc<Semaphore>,
    queued_bytes: Arc<QueuedBytes>,
    entry_bytes_max: usize,
    /// Space that proposals with [`Priority::Normal`] must leave for the others.
    reserved_bytes: Arc<AtomicU64>,
    /// The commitlog offset at which the disk is expected to run out of space; 0 if that is unknown or far
    /// away.
    capacity_end: Arc<AtomicU64>,
}

/// The payload bytes in the queue, with a notification for when they fill an entry.
#[derive(Default)]
struct QueuedBytes {
    bytes: AtomicUsize,
    entry_filled: Notify,
}

/// A proposal in the queue.
struct QueuedProposal {
    proposal: Proposal,
    /// The term in which it was queued. It is rejected in any other term.
    term: u64,
    caller: Caller,
}

/// The caller of a proposal. If this is dropped without a response, the caller sees an unknown outcome.
struct Caller {
    responder: oneshot::Sender<Outcome>,
    unit_count: u32,
    effect_count: usize,
    _bytes: OwnedSemaphorePermit,
}

/// The proposals that make up one entry.
struct Batch {
    term: u64,
    proposed: Proposed,
    callers: Vec<Caller>,
    retry_deadline: Instant,
    permit: Permit,
}

impl Proposer {
    /// Creates a proposer and the queue to pass to [`run`].
    pub(crate) fn new(entry_bytes_max: usize) -> (Self, Queue) {
        let (queue, receiver) = mpsc::channel(QUEUE_CAPACITY);
        let bytes = Arc::new(Semaphore::new(IN_FLIGHT_BYTES_MAX));
        let queued_bytes = Arc::<QueuedBytes>::default();
        let merged_bytes_max = ENTRY_BYTES_TARGET.min(entry_bytes_max);
        let task_queue = Queue { receiver, queued_bytes: Arc::clone(&queued_bytes), merged_bytes_max };
        (
            Self {
                queue,
                bytes,
                queued_bytes,
                entry_bytes_max,
                reserved_bytes: Arc::default(),
                capacity_end: Arc::default(),
            },
            task_queue,
        )
    }

    pub(crate) fn entry_bytes_max(&self) -> usize {
        self.entry_bytes_max
    }

    /// The payload bytes that are queued or in flight.
    pub(crate) fn in_flight_bytes(&self) -> usize {
        IN_FLIGHT_BYTES_MAX.saturating_sub(self.bytes.available_permits())
    }

    pub(crate) fn available_bytes(&self) -> usize {
        self.bytes.available_permits()
    }

    pub(crate) fn set_reserved_bytes(&self, bytes: u64) {
        self.reserved_bytes.store(bytes, Ordering::Relaxed);
    }

    pub(crate) fn set_capacity_end(&self, end: Option<u64>) {
        self.capacity_end.store(end.unwrap_or(0), Ordering::Relaxed);
    }

    /// The space that a proposal can expect in a log whose end `appended` returns, or `None` if there is no
    /// limit. This is only an estimate, so it never applies to the proposals that free disk space.
    pub(crate) fn expected_space(&self, priority: Priority, appended: impl FnOnce() -> u64) -> Option<u64> {
        let end = self.capacity_end.load(Ordering::Relaxed);
        (end != 0 && priority == Priority::Normal).then(|| end.saturating_sub(appended()))
    }

    /// The space that a proposal must leave free when the log cannot allocate another segment.
    fn space_to_reserve(&self, priority: Priority) -> u64 {
        let for_others = match priority {
            Priority::Normal => CONTROL_RESERVED_BYTES + self.reserved_bytes.load(Ordering::Relaxed),
            Priority::Release => CONTROL_RESERVED_BYTES,
            Priority::Operator => CONTROL_RESERVED_BYTES / 2,
            Priority::Control => 0,
        };
        RAFT_RESERVED_BYTES + for_others
    }

    /// Queues a proposal in call order, and returns a receiver for its outcome. If `required_term` is given,
    /// the proposal is rejected in any other term.
    pub(crate) fn propose(
        &self,
        proposal: Proposal,
        required_term: Option<u64>,
        view: &View,
        space_left: Option<u64>,
    ) -> Result<oneshot::Receiver<Outcome>, ProposeError> {
        if view.fatal.is_some() {
            return Err(ProposeError::Stopped);
        }
        if let Some(reason) = &view.halted {
            return Err(ProposeError::Halted(reason.clone()));
        }
        if view.blocked_reason.is_some() || view.awaits_level() {
            return Err(ProposeError::NotLeader { leader: view.leader.filter(|_| !view.is_leader()) });
        }
        let is_wrong_term = required_term.is_some_and(|term| term != view.term) && !is_active("any-term");
        if !view.is_leader() || is_wrong_term {
            return Err(ProposeError::NotLeader { leader: view.leader });
        }
        let (unit_count, effect_count, priority) =
            (proposal.unit_count, proposal.effects.len(), proposal.priority);
        let bytes = proposal.bytes();
        if bytes > self.entry_bytes_max {
            return Err(ProposeError::TooLarge { bytes, limit: self.entry_bytes_max });
        }
        let bounded_bytes = if is_active("no-backpressure") { 1 } else { bytes.max(1) };
        let permits = u32::try_from(bounded_bytes).map_err(|_| ProposeError::Overloaded)?;
        let permit =
            Arc::clone(&self.bytes).try_acquire_many_owned(permits).map_err(|_| ProposeError::Overloaded)?;
        if let Some(left) = space_left {
            // Add half again as an upper bound for headers, padding and the unused end of a segment.
            let in_flight_bytes = self.in_flight_bytes() as u64;
            let needed = in_flight_bytes + in_flight_bytes / 2 + self.space_to_reserve(priority);
            if needed > left {
                return Err(ProposeError::NoSpace { needed, left });
            }
        }
        let (responder, receiver) = oneshot::channel();
        let caller = Caller { responder, unit_count, effect_count, _bytes: permit };
        self.queued_bytes.add(bytes);
        self.queue.try_send(QueuedProposal { proposal, term: view.term, caller }).map_err(|error| {
            self.queued_bytes.subtract(bytes);
            match error {
                mpsc::error::TrySendError::Full(_) => ProposeError::Overloaded,
                mpsc::error::TrySendError::Closed(_) => ProposeError::Stopped,
            }
        })?;
        Ok(receiver)
    }
}

/// The receiving side of the proposal queue.
pub(crate) struct Queue {
    receiver: mpsc::Receiver<QueuedProposal>,
    queued_bytes: Arc<QueuedBytes>,
    /// The payload size up to which proposals are merged. An entry that exceeds a segment would stop the node.
    merged_bytes_max: usize,
}

impl QueuedBytes {
    fn add(&self, bytes: usize) {
        let before = self.bytes.fetch_add(bytes, Ordering::Relaxed);
        if before < ENTRY_BYTES_TARGET && before + bytes >= ENTRY_BYTES_TARGET {
            self.entry_filled.notify_one();
        }
    }

    fn subtract(&self, bytes: usize) {
        self.bytes.fetch_sub(bytes, Ordering::Relaxed);
    }

    /// Waits until the queued proposals fill an entry.
    async fn wait_for_full_entry(&self) {
        while self.bytes.load(Ordering::Relaxed) < ENTRY_BYTES_TARGET {
            self.entry_filled.notified().await;
        }
    }
}

impl Queue {
    fn try_recv(&mut self) -> Option<QueuedProposal> {
        let queued = self.receiver.try_recv().ok()?;
        self.queued_bytes.subtract(queued.proposal.bytes());
        Some(queued)
    }

    async fn recv(&mut self) -> Option<QueuedProposal> {
        let queued = self.receiver.recv().await?;
        self.queued_bytes.subtract(queued.proposal.bytes());
        Some(queued)
    }
}

/// One entry's share of the [`Window`].
struct Permit {
    _entry: OwnedSemaphorePermit,
    units: OwnedSemaphorePermit,
}

impl Permit {
    /// Gives back what an entry of `unit_count` messages does not need.
    fn shrink_to(&mut self, unit_count: u32) {
        drop(self.units.split(self.units.num_permits().saturating_sub(unit_count as usize)));
    }
}

/// Limits and paces the entries in flight.
struct Window {
    first: Arc<Semaphore>,
    small: Arc<Semaphore>,
    full: Arc<Semaphore>,
    units: Arc<Semaphore>,
    /// When the last permit was granted.
    last_acquired: Instant,
}

impl Window {
    fn new() -> Self {
        let permits = |count| Arc::new(Semaphore::new(count));
        Self {
            first: permits(1),
            small: permits(SMALL_ENTRIES_MAX),
            full: permits(FULL_ENTRIES_MAX),
            units: permits(UNITS_MAX as usize),
            last_acquired: Instant::now(),
        }
    }

    /// Waits for a permit for one more entry. It is granted immediately if no entry is in flight, and
    /// otherwise after a short interval, when the first entry completes, or when a full entry is queued.
    /// The entry's first proposal has `unit_count` messages.
    async fn acquire(
        &mut self,
        queued_bytes: &QueuedBytes,
        append_time: Duration,
        unit_count: u32,
    ) -> Permit {
        let units =
            Arc::clone(&self.units).acquire_many_owned(unit_count.clamp(ENTRY_UNITS_MAX, UNITS_MAX)).await;
        let small = async {
            sleep_until(
                self.last_acquired + append_time.clamp(SMALL_ENTRY_INTERVAL_MIN, SMALL_ENTRY_INTERVAL_MAX),
            )
            .await;
            Arc::clone(&self.small).acquire_owned().await
        };
        let full = async {
            let permit = Arc::clone(&self.full).acquire_owned().await;
            queued_bytes.wait_for_full_entry().await;
            permit
        };
        let permit = tokio::select! {
            biased;
            permit = Arc::clone(&self.first).acquire_owned() => permit,
            permit = small => permit,
            permit = full => permit,
        };
        self.last_acquired = Instant::now();
        let [entry, units] = [permit, units].map(|permit| permit.expect("the semaphores are never closed"));
        Permit { _entry: entry, units }
    }
}

/// The pending and rejected entries, shared between the task and the completion callbacks.
#[derive(Default)]
struct Submissions {
    in_flight: Mutex<InFlight<Batch>>,
    rejected: Notify,
}

impl Submissions {
    fn lock(&self) -> MutexGuard<'_, InFlight<Batch>> {
        self.in_flight.lock()
    }
}

/// An entry's position in the submission order. Dropping it marks the entry as completed.
struct Ticket {
    number: u64,
    submissions: Arc<Submissions>,
}

impl Ticket {
    fn next(submissions: &Arc<Submissions>) -> Self {
        let number = submissions.lock().submit();
        Self { number, submissions: Arc::clone(submissions) }
    }

    /// Holds the batch for a retry, since it was not appended.
    fn reject(self, batch: Batch) {
        self.submissions.lock().reject(self.number, batch);
        self.submissions.rejected.notify_one();
    }
}

impl Drop for Ticket {
    fn drop(&mut self) {
        self.submissions.lock().complete(self.number);
    }
}

/// Turns queued proposals into entries until the node stops.
pub(crate) async fn run(mut queue: Queue, raft: RaftHandle, views: watch::Receiver<View>, log: LogReader) {
    let mut window = Window::new();
    let queued_bytes = Arc::clone(&queue.queued_bytes);
    let submissions = Arc::<Submissions>::default(); // bounded by the window
    let mut carried_over: Option<QueuedProposal> = None;
    loop {
        // Rejected entries are retried before any new ones, or not at all.
        if submissions.lock().has_rejected() {
            sleep(RETRY_INTERVAL).await;
            let retries = take_retries(&submissions, &views.borrow());
            for batch in retries {
                if submit(&raft, batch, &submissions).await.is_err() {
                    return;
                }
            }
            continue;
        }
        let next = if carried_over.is_some() {
            carried_over.take()
        } else {
            tokio::select! {
                biased;
                () = submissions.rejected.notified() => continue,
                queued = queue.recv() => queued,
            }
        };
        let Some(first) = next else { return };
        let permit = tokio::select! {
            biased;
            () = submissions.rejected.notified() => {
                carried_over = Some(first);
                continue;
            }
            permit = window.acquire(&queued_bytes, log.mean_append_time(), first.caller.unit_count) => permit,
        };
        let batch = build_batch(first, &mut queue, &mut carried_over, permit);
        if submit(&raft, batch, &submissions).await.is_err() {
            return;
        }
    }
}

/// Takes the rejected batches that can be retried now, in their original order, and fails those that never
/// can.
fn take_retries(submissions: &Submissions, view: &View) -> Vec<Batch> {
    let mut in_flight = submissions.lock();
    in_flight.retain(|batch| keep_if_retryable(batch, view));
    let released = in_flight.release().into_iter();
    released.filter_map(|Released { entry, is_overtaken }| entry.unless_overtaken(is_overtaken)).collect()
}

/// Builds one entry from the queue. The first proposal that does not fit is left in `carried_over`.
fn build_batch(
    first: QueuedProposal,
    queue: &mut Queue,
    carried_over: &mut Option<QueuedProposal>,
    mut permit: Permit,
) -> Batch {
    let retry_deadline = Instant::now() + RETRY_TIMEOUT;
    let QueuedProposal { proposal, term, caller } = first;
    let mut bytes = proposal.bytes();
    let (mut parts, mut count, mut callers) = (EntryParts::default(), 0, vec![caller]);
    merge(&mut parts, &mut count, proposal);
    while callers.len() < ENTRY_PROPOSALS_MAX {
        let Some(queued) = queue.try_recv() else { break };
        match queued {
            QueuedProposal { proposal, term: other_term, caller }
                if other_term == term && bytes + proposal.bytes() <= queue.merged_bytes_max =>
            {
                bytes += proposal.bytes();
                merge(&mut parts, &mut count, proposal);
                callers.push(caller);
            }
            other => {
                *carried_over = Some(other);
                break;
            }
        }
    }
    permit.shrink_to(count);
    let proposed = Proposed::Units { slot: PartsSlot::new(parts), count };
    Batch { term, proposed, callers, retry_deadline, permit }
}

/// Appends a proposal to `parts`, and adds its units to `count`.
fn merge(parts: &mut EntryParts, count: &mut u32, proposal: Proposal) {
    for record in &proposal.effects {
        parts.effects.push(*count, proposal.unit_count, record);
    }
    // Go by the bytes and not by `unit_count`. The log counts the units itself, and rejects a mismatch.
    if !proposal.units.is_empty() {
        parts.units.push(proposal.units);
    }
    *count += proposal.unit_count;
}

impl Batch {
    /// Fails a rejected batch of messages if a later entry may be stored, since a retry would reorder them.
    fn unless_overtaken(self, is_overtaken: bool) -> Option<Self> {
        let has_units = matches!(self.proposed, Proposed::Units { count: 1.., .. });
        if is_overtaken && has_units {
            fail_all(self.callers, &ProposeError::NotLeader { leader: None });
            return None;
        }
        Some(self)
    }
}

/// Keeps a rejected batch if a caller is still waiting and this node is still the leader of its term.
fn keep_if_retryable(mut batch: Batch, view: &View) -> Option<Batch> {
    if batch.callers.iter().all(|caller| caller.responder.is_closed()) {
        return None;
    }
    if view.is_leader()
        && view.term == batch.term
        && Instant::now() < batch.retry_deadline
        && view.fatal.is_none()
    {
        return Some(batch);
    }
    let leader = view.leader.filter(|_| !view.is_leader() || view.term != batch.term);
    fail_all(batch.callers.drain(..), &ProposeError::NotLeader { leader });
    None
}

fn fail_all(callers: impl IntoIterator<Item = Caller>, error: &ProposeError) {
    for caller in callers {
        let _ = caller.responder.send(Err(error.clone())); // a caller may have gone
    }
}

/// Submits a batch to openraft, or holds it back if an older batch is waiting for a retry. Fails if Raft has
/// stopped.
async fn submit(raft: &RaftHandle, batch: Batch, submissions: &Arc<Submissions>) -> Result<(), ()> {
    let has_rejected = submissions.lock().has_rejected();
    let ticket = Ticket::next(submissions);
    if has_rejected {
        ticket.reject(batch);
        return Ok(());
    }
    let term = batch.term;
    let proposed = batch.proposed.clone();
    let callback = Callback::new(move |result| complete(batch, result, ticket));
    // If Raft has stopped, the callback is dropped without being called, and so are the callers' senders.
    let leader = CommittedLeaderId::new(term);
    raft.write(proposed).with_leader(leader).responder(callback).await.map_err(drop)
}

/// Distributes the result of an entry to its callers.
fn complete(batch: Batch, result: ClientWriteResult<TypeConfig>, ticket: Ticket) {
    match result {
        Ok(response) => {
            let (term, log_index) = (response.log_id.leader_id.term, response.log_id.index);
            assert!(term == batch.term, "proposed in term {}, committed in term {term}", batch.term);
            let Reply { units, values } = response.data;
            let (mut units, mut values) = (units.into_iter(), values.into_iter());
            for caller in batch.callers {
                let units: Vec<_> = units.by_ref().take(caller.unit_count as usize).collect();
                let values: Vec<_> = values.by_ref().take(caller.effect_count).collect();
                let reply = Reply { units, values };
                let _ = caller.responder.send(Ok(Receipt { term, log_index, reply })); // a caller may have gone
            }
            drop(batch.permit);
        }
        Err(ClientWriteError::ForwardToLeader(forward)) => match forward.reason {
            ForwardReason::LeaseExpired | ForwardReason::LeadershipTransfer => {
                // The entry was not appended, so the batch still has its payload and can be retried.
                ticket.reject(batch);
            }
            ForwardReason::NotLeader => {
                fail_all(batch.callers, &ProposeError::NotLeader { leader: forward.leader_id });
            }
        },
        Err(ClientWriteError::LogEntryDiscarded(_)) => fail_all(batch.callers, &ProposeError::Unknown),
        Err(
            error @ (ClientWriteError::ChangeMembershipError(_) | ClientWriteError::PreconditionFailed(_)),
        ) => {
            unreachable!("a proposal is neither a membership change nor conditional: {error}")
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_huge_batch_is_in_flight_alone() {
        let (mut window, waiting) = (Window::new(), QueuedBytes::default());
        let mut acquire = async |unit_count| {
            let permit = window.acquire(&waiting, Duration::ZERO, unit_count);
            let mut permit = tokio::time::timeout(Duration::from_secs(1), permit).await.ok()?;
            permit.shrink_to(unit_count);
            Some(permit)
        };
        let small = [acquire(1).await.unwrap(), acquire(UNITS_MAX - 1).await.unwrap()];
        assert!(acquire(80_000).await.is_none());
        drop(small);
        let _huge = acquire(80_000).await.unwrap();
        assert!(acquire(1).await.is_none());
    }

    #[tokio::test(start_paused = true)]
    async fn the_interval_between_small_entries_follows_the_append_time() {
        let (mut window, waiting, ms) = (Window::new(), QueuedBytes::default(), Duration::from_millis);
        let mut in_flight = Vec::new();
        for (append_ms, queued_bytes, waits_ms) in
            [(3, 0, 0), (0, 0, 1), (3, 0, 3), (900, 0, 5), (3, ENTRY_BYTES_TARGET, 0)]
        {
            let started_at = Instant::now();
            waiting.add(queued_bytes);
            in_flight.push(window.acquire(&waiting, ms(append_ms), 1).await);
            assert_eq!(started_at.elapsed(), ms(waits_ms), "entry {}", in_flight.len());
        }
    }
}
