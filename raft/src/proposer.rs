//! Proposals of many callers become entries: one task takes what waits, merges it into one entry, and hands that to raft. It
//! waits for more only while entries are on the way: for a moment, until one of them is done, or until what waits fills one.
//!
//! What raft refuses for want of a lease goes again, unless something younger is stored: see [`crate::in_flight`].
//!
//! Bounds, all ours, because raft counts messages and not bytes: bytes waiting or on the way, entries on
//! the way, bytes and proposals of one entry.

use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use openraft::errors::{ClientWriteError, ForwardReason};
use openraft::raft::ClientWriteResult;
use platform::mutants::is_active;
use platform::watch;
use store::LogReader;
use store::codec::EFFECTS_SINCE;
use tokio::sync::{Notify, OwnedSemaphorePermit, Semaphore, mpsc, oneshot};
use tokio::time::{Instant, sleep, sleep_until};

use crate::error::ProposeError;
use crate::in_flight::{InFlight, Released};
use crate::proposal::{Priority, Proposal, Receipt};
use crate::state::apply::Reply;
use crate::state::state_machine::RaftHandle;
use crate::types::{Callback, CommittedLeaderId, EntryParts, PartsSlot, Proposed, TypeConfig};
use crate::view::View;

/// Payload bytes that may wait or be on the way.
pub(crate) const IN_FLIGHT_BYTES_MAX: usize = 64 << 20;
/// Room that proposals leave to Raft's own entries when the log has no next segment.
const RAFT_RESERVED_BYTES: u64 = 8 << 10;
/// Further room that only proposals of [`Priority::Control`] may use.
const CONTROL_RESERVED_BYTES: u64 = 8 << 10;
/// Entries on the way that are not full, beside the first.
const SMALL_ENTRIES_MAX: usize = 8;
/// At least between two of them while one is on the way. Each entry costs the same work at every node, however little is in it, and is
/// no sooner done than the one before, since one sync takes all that was written before it. Where nodes are far from each
/// other more of them are on the way.
const SMALL_ENTRY_INTERVAL_MIN: Duration = Duration::from_millis(1);
/// They are as far apart as this node needs to get one onto its disk, but no further than this: the followers may be faster.
const SMALL_ENTRY_INTERVAL_MAX: Duration = Duration::from_millis(5);
/// Entries on the way beyond these, all full: what a slow disk or a far follower needs to be kept busy.
const FULL_ENTRIES_MAX: usize = 60;
/// Proposals that may wait.
const QUEUE_CAPACITY: usize = 64 << 10;
/// An entry takes no further proposal once it has this many payload bytes.
const ENTRY_BYTES_TARGET: usize = 256 << 10;
/// Proposals of one entry.
const ENTRY_PROPOSALS_MAX: usize = 512;
/// A refused proposal was not appended, and is tried again after this pause.
const RETRY_INTERVAL: Duration = Duration::from_millis(3);
/// A leader whose lease ran out, or that hands over, is either confirmed or replaced within this time.
const RETRY_TIMEOUT: Duration = Duration::from_secs(3);

type Outcome = Result<Receipt, ProposeError>;

/// Takes proposals. Clones feed the same task.
#[derive(Clone)]
pub(crate) struct Proposer {
    queue: mpsc::Sender<QueuedProposal>,
    bytes: Arc<Semaphore>,
    queued_bytes: Arc<QueuedBytes>,
    entry_bytes_max: usize,
    /// Room that proposals of [`Priority::Normal`] leave to the others.
    reserved_bytes: Arc<AtomicU64>,
    /// The commitlog offset at which the disk is expected to run out; 0 if that is unknown or far away.
    capacity_end: Arc<AtomicU64>,
}

/// Payload bytes in the queue, and whom to wake once they fill an entry.
#[derive(Default)]
struct QueuedBytes {
    bytes: AtomicUsize,
    entry_filled: Notify,
}

/// One proposal in the queue.
struct QueuedProposal {
    content: Content,
    /// The term in which the caller decided; in another one the proposal is refused.
    term: u64,
    caller: Caller,
}

enum Content {
    /// May be merged with others.
    Mergeable(Proposal),
    /// An entry of its own, in a group whose members do not all know effects.
    Command(Bytes),
}

/// Who waits for a proposal. Dropped unanswered, the outcome is unknown.
struct Caller {
    responder: oneshot::Sender<Outcome>,
    unit_count: u32,
    effect_count: usize,
    _bytes: OwnedSemaphorePermit,
}

/// Proposals that become one entry.
struct Batch {
    term: u64,
    proposed: Proposed,
    callers: Vec<Caller>,
    retry_deadline: Instant,
    permit: OwnedSemaphorePermit,
}

impl Content {
    fn bytes(&self) -> usize {
        match self {
            Self::Mergeable(proposal) => proposal.bytes(),
            Self::Command(bytes) => bytes.len(),
        }
    }
}

impl Proposer {
    /// A proposer and the queue its task works on.
    pub(crate) fn new(entry_bytes_max: usize) -> (Self, Queue) {
        let (queue, receiver) = mpsc::channel(QUEUE_CAPACITY);
        let bytes = Arc::new(Semaphore::new(IN_FLIGHT_BYTES_MAX));
        let queued_bytes = Arc::<QueuedBytes>::default();
        let task_queue = Queue { receiver, queued_bytes: Arc::clone(&queued_bytes) };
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

    pub(crate) fn set_reserved_bytes(&self, bytes: u64) {
        self.reserved_bytes.store(bytes, Ordering::Relaxed);
    }

    pub(crate) fn set_capacity_end(&self, end: Option<u64>) {
        self.capacity_end.store(end.unwrap_or(0), Ordering::Relaxed);
    }

    /// The room that a proposal can expect in a log whose end `appended` returns; `None` if there is no limit. An estimate must not
    /// refuse what would free the disk.
    pub(crate) fn expected_space(&self, priority: Priority, appended: impl FnOnce() -> u64) -> Option<u64> {
        let end = self.capacity_end.load(Ordering::Relaxed);
        (end != 0 && priority == Priority::Normal).then(|| end.saturating_sub(appended()))
    }

    /// The room that a proposal must leave free when the log has no next segment.
    fn space_to_reserve(&self, priority: Priority) -> u64 {
        let for_others = match priority {
            Priority::Normal => CONTROL_RESERVED_BYTES + self.reserved_bytes.load(Ordering::Relaxed),
            Priority::Release => CONTROL_RESERVED_BYTES,
            Priority::Control => 0,
        };
        RAFT_RESERVED_BYTES + for_others
    }

    /// Puts a proposal into the queue, in the order of calls; the receiver hears of it. `required_term` is the term
    /// in which the caller decided on it, where that matters.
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
        if view.blocked_reason.is_some() {
            return Err(ProposeError::NotLeader { leader: view.leader.filter(|_| !view.is_leader()) });
        }
        let is_wrong_term = required_term.is_some_and(|term| term != view.term) && !is_active("any-term");
        if !view.is_leader() || is_wrong_term {
            return Err(ProposeError::NotLeader { leader: view.leader });
        }
        let (unit_count, effect_count, priority) =
            (proposal.unit_count, proposal.effects.len(), proposal.priority);
        let content = content_at(proposal, view.group_feature_level)?;
        let bytes = content.bytes();
        if bytes > self.entry_bytes_max {
            return Err(ProposeError::TooLarge { bytes, limit: self.entry_bytes_max });
        }
        let bounded_bytes = if is_active("no-backpressure") { 1 } else { bytes.max(1) };
        let permits = u32::try_from(bounded_bytes).map_err(|_| ProposeError::Overloaded)?;
        let permit =
            Arc::clone(&self.bytes).try_acquire_many_owned(permits).map_err(|_| ProposeError::Overloaded)?;
        if let Some(left) = space_left {
            // With what heads, pads and the rest of a segment take at most.
            let in_flight_bytes = IN_FLIGHT_BYTES_MAX.saturating_sub(self.bytes.available_permits()) as u64;
            let needed = in_flight_bytes + in_flight_bytes / 2 + self.space_to_reserve(priority);
            if needed > left {
                return Err(ProposeError::NoSpace { needed, left });
            }
        }
        let (responder, receiver) = oneshot::channel();
        let caller = Caller { responder, unit_count, effect_count, _bytes: permit };
        self.queued_bytes.add(bytes);
        self.queue.try_send(QueuedProposal { content, term: view.term, caller }).map_err(|error| {
            self.queued_bytes.subtract(bytes);
            match error {
                mpsc::error::TrySendError::Full(_) => ProposeError::Overloaded,
                mpsc::error::TrySendError::Closed(_) => ProposeError::Stopped,
            }
        })?;
        Ok(receiver)
    }
}

/// What is said of a proposal in a group of this feature level.
fn content_at(mut proposal: Proposal, level: u16) -> Result<Content, ProposeError> {
    if level >= EFFECTS_SINCE || proposal.effects.is_empty() {
        return Ok(Content::Mergeable(proposal));
    }
    match proposal.effects.pop() {
        Some(record) if proposal.effects.is_empty() && proposal.unit_count == 0 => {
            Ok(Content::Command(record))
        }
        _ => Err(ProposeError::FeatureLevel { needed: EFFECTS_SINCE, group: level }),
    }
}

/// The task's end of the queue.
pub(crate) struct Queue {
    receiver: mpsc::Receiver<QueuedProposal>,
    queued_bytes: Arc<QueuedBytes>,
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

    /// Returns once what waits fills an entry.
    async fn wait_for_full_entry(&self) {
        while self.bytes.load(Ordering::Relaxed) < ENTRY_BYTES_TARGET {
            self.entry_filled.notified().await;
        }
    }
}

impl Queue {
    fn try_recv(&mut self) -> Option<QueuedProposal> {
        let queued = self.receiver.try_recv().ok()?;
        self.queued_bytes.subtract(queued.content.bytes());
        Some(queued)
    }

    async fn recv(&mut self) -> Option<QueuedProposal> {
        let queued = self.receiver.recv().await?;
        self.queued_bytes.subtract(queued.content.bytes());
        Some(queued)
    }
}

/// How many entries may be on the way.
struct Window {
    first: Arc<Semaphore>,
    small: Arc<Semaphore>,
    full: Arc<Semaphore>,
    /// When there was room for an entry last.
    last_acquired: Instant,
}

impl Window {
    fn new() -> Self {
        let permits = |count| Arc::new(Semaphore::new(count));
        Self {
            first: permits(1),
            small: permits(SMALL_ENTRIES_MAX),
            full: permits(FULL_ENTRIES_MAX),
            last_acquired: Instant::now(),
        }
    }

    /// Room for one more entry: at once if none is on the way, else after a moment, or as soon as that one is done or a full one
    /// can be made.
    async fn acquire(&mut self, queued_bytes: &QueuedBytes, append_time: Duration) -> OwnedSemaphorePermit {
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
        permit.expect("the semaphores are never closed")
    }
}

/// What openraft has and what it refused, for the task and for the answers that come meanwhile.
#[derive(Default)]
struct Submissions {
    in_flight: Mutex<InFlight<Batch>>,
    rejected: Notify,
}

impl Submissions {
    fn lock(&self) -> MutexGuard<'_, InFlight<Batch>> {
        self.in_flight.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The place of one entry in the order in which openraft gets them. Dropped, the entry has ended.
struct Ticket {
    number: u64,
    submissions: Arc<Submissions>,
}

impl Ticket {
    fn next(submissions: &Arc<Submissions>) -> Self {
        let number = submissions.lock().submit();
        Self { number, submissions: Arc::clone(submissions) }
    }

    /// The entry was not appended.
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

/// Turns the queue into entries until the node stops.
pub(crate) async fn run(mut queue: Queue, raft: RaftHandle, views: watch::Receiver<View>, log: LogReader) {
    let mut window = Window::new();
    let queued_bytes = Arc::clone(&queue.queued_bytes);
    let submissions = Arc::<Submissions>::default(); // at most as many entries as the window has room for
    let mut carried_over: Option<QueuedProposal> = None;
    loop {
        // What raft refused goes before anything younger, or not at all.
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
            permit = window.acquire(&queued_bytes, log.mean_append_time()) => permit,
        };
        let batch = build_batch(first, &mut queue, &mut carried_over, permit);
        if submit(&raft, batch, &submissions).await.is_err() {
            return;
        }
    }
}

/// Refused batches that may go again now, in their old order. Those that may not are answered.
fn take_retries(submissions: &Submissions, view: &View) -> Vec<Batch> {
    let mut in_flight = submissions.lock();
    in_flight.retain(|batch| keep_if_retryable(batch, view));
    let released = in_flight.release().into_iter();
    released.filter_map(|Released { entry, is_overtaken }| entry.unless_overtaken(is_overtaken)).collect()
}

/// Builds one entry from what waits; what does not fit is held back for the next.
fn build_batch(
    first: QueuedProposal,
    queue: &mut Queue,
    carried_over: &mut Option<QueuedProposal>,
    permit: OwnedSemaphorePermit,
) -> Batch {
    let retry_deadline = Instant::now() + RETRY_TIMEOUT;
    let QueuedProposal { content, term, caller } = first;
    let mut bytes = content.bytes();
    let proposal = match content {
        Content::Command(bytes) => {
            let proposed = Proposed::Command(bytes);
            return Batch { term, proposed, callers: vec![caller], retry_deadline, permit };
        }
        Content::Mergeable(proposal) => proposal,
    };
    let (mut parts, mut count, mut callers) = (EntryParts::default(), 0, vec![caller]);
    merge(&mut parts, &mut count, proposal);
    while callers.len() < ENTRY_PROPOSALS_MAX {
        let Some(queued) = queue.try_recv() else { break };
        match queued {
            QueuedProposal { content: Content::Mergeable(proposal), term: other_term, caller }
                if other_term == term && bytes + proposal.bytes() <= ENTRY_BYTES_TARGET =>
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
    let proposed = Proposed::Units { slot: PartsSlot::new(parts), count };
    Batch { term, proposed, callers, retry_deadline, permit }
}

/// Puts a proposal behind those that are in `parts`, which have `count` units.
fn merge(parts: &mut EntryParts, count: &mut u32, proposal: Proposal) {
    for record in &proposal.effects {
        parts.effects.push(*count, proposal.unit_count, record);
    }
    // By their bytes and not by what is said of them: the log counts them, and refuses a wrong count.
    if !proposal.units.is_empty() {
        parts.units.push(proposal.units);
    }
    *count += proposal.unit_count;
}

impl Batch {
    /// A refused batch that may go again. Messages may not if a younger entry is stored: they would be behind it.
    fn unless_overtaken(self, is_overtaken: bool) -> Option<Self> {
        let has_units = matches!(self.proposed, Proposed::Units { count: 1.., .. });
        if is_overtaken && has_units {
            fail_all(self.callers, &ProposeError::NotLeader { leader: None });
            return None;
        }
        Some(self)
    }
}

/// A refused batch, if somebody still waits for it and this node still leads its term.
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

/// Hands a batch to raft, unless something older is held back: then so is this one. `Err` if raft is stopped.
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
    // If raft is stopped the answer is dropped unasked, and with it the callers' senders.
    let leader = CommittedLeaderId::new(term);
    raft.write(proposed).with_leader(leader).responder(callback).await.map_err(drop)
}

/// Splits the outcome of an entry among its callers.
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
                // Not appended, so nothing was taken out of the batch: it can go again.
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
            unreachable!("a proposal is neither a change of members nor conditional: {error}")
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn the_interval_between_small_entries_follows_the_append_time() {
        let (mut window, waiting, ms) = (Window::new(), QueuedBytes::default(), Duration::from_millis);
        let mut in_flight = Vec::new();
        for (append_ms, queued_bytes, waits_ms) in
            [(3, 0, 0), (0, 0, 1), (3, 0, 3), (900, 0, 5), (3, ENTRY_BYTES_TARGET, 0)]
        {
            let started_at = Instant::now();
            waiting.add(queued_bytes);
            in_flight.push(window.acquire(&waiting, ms(append_ms)).await);
            assert_eq!(started_at.elapsed(), ms(waits_ms), "entry {}", in_flight.len());
        }
    }
}
