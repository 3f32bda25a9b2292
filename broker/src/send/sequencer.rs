//! The gate that all sends of this node's clients pass, in the order in which they came.
//!
//! It is open for one term at a time. Every send that passes gets the next number of this run, and stays here until it is
//! answered. When the term ends, new sends wait until it is known what became of the open ones (`settle.rs`): so none
//! overtakes an older one on its way to the next leader.

use std::collections::{HashMap, VecDeque};
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use tokio::sync::Notify;

use crate::send::PendingSend;
use crate::send::probe::Lanes;
use crate::state::AppliedSends;

/// The gate of one node.
pub struct Sequencer {
    /// What the applied log has of this run's sends.
    pub applied: Arc<AppliedSends>,
    state: Mutex<SequencerState>,
    /// Something waits, or was left open: for `settle.rs`.
    pub settle_wakeup: Notify,
    /// Something is to go to the leader: for `stream.rs`.
    pub forward_wakeup: Notify,
    /// Sends under way without a number, from before the group knew numbers, have a clone of it.
    pub legacy_sends: Arc<()>,
    /// The order of each connection's sends before they reach the gate.
    pub lanes: Lanes,
}

/// Sends that came one after the other over one connection, and go into one log entry.
pub struct Bundle {
    /// Number of the first one.
    pub first_sequence: u64,
    pub sends: Vec<PendingSend>,
    /// As the leader reads them, until they are on their way to it; `None` where this node leads.
    pub encoded: Option<EncodedBundle>,
    /// Monotonic time at which whoever waits is told that nobody knows what became of them.
    pub deadline: Duration,
}

/// A bundle in the form in which it is forwarded to the leader.
pub struct EncodedBundle {
    pub bytes: Bytes,
    /// Estimated size of its messages in the log, which for batches can be far larger.
    pub stored_bytes: usize,
}

/// Bundles that go to the leader together.
#[derive(Default)]
pub struct FrameContents {
    /// Number of the first send of each.
    pub bundle_starts: Vec<u64>,
    /// Number of the last send.
    pub last_sequence: u64,
    /// As the leader reads them.
    pub bytes: Vec<Bytes>,
    /// Monotonic time from which on they are not sent again.
    pub deadline: Duration,
}

impl FrameContents {
    /// Number of the first send.
    pub fn first_sequence(&self) -> u64 {
        self.bundle_starts.first().copied().unwrap_or_default()
    }
}

/// Why sends do not pass now.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WaitReason {
    /// Others are to pass first, or nobody is known who takes them.
    Closed,
    /// More is in flight than the leader holds.
    Overloaded,
}

/// Sends that wait until the gate opens.
pub struct QueuedBundle {
    pub sends: Vec<PendingSend>,
    pub reason: WaitReason,
    /// Monotonic time at which they are refused.
    pub deadline: Duration,
}

/// What the lock of the gate protects.
#[derive(Default)]
pub struct SequencerState {
    /// The term whose leader gets the open sends.
    term: u64,
    /// [`AppliedSends::skips`] when that term began here.
    skips: u64,
    /// The last number given.
    last_sequence: u64,
    /// The last number that is known to be stored.
    last_stored: u64,
    /// Not answered, in the order of their numbers.
    in_flight: VecDeque<Bundle>,
    bundle: VecDeque<QueuedBundle>,
    /// Of each client with a send that ended before an older one of this node: the number of its last such.
    completed_early: HashMap<SocketAddr, u64>,
    /// Those that waited pass now, and nobody else does.
    is_draining_queue: bool,
}

impl Sequencer {
    /// A gate that opens for the first term with a leader.
    pub fn new(applied: Arc<AppliedSends>) -> Self {
        Self {
            applied,
            state: Mutex::default(),
            settle_wakeup: Notify::new(),
            forward_wakeup: Notify::new(),
            legacy_sends: Arc::default(),
            lanes: Lanes::default(),
        }
    }

    pub fn lock(&self) -> MutexGuard<'_, SequencerState> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Whether a send may pass now that goes to the leader of `term`. `is_dequeued`: its turn has come.
    pub fn admits(&self, state: &mut SequencerState, term: u64, is_dequeued: bool) -> bool {
        if Arc::strong_count(&self.legacy_sends) > 1 || (!is_dequeued && state.has_backlog()) {
            return false;
        }
        if state.term < term && state.in_flight.is_empty() {
            state.start_term(term, self.applied.gaps());
        }
        state.term == term
    }

    /// Takes out the sends from `first` on that passed together; `None` if they were answered, or are to be sent again.
    /// `last_stored`: the last number that is stored, as is known now.
    pub fn complete(&self, first: u64, last_stored: Option<u64>) -> Option<Vec<PendingSend>> {
        let mut state = self.lock();
        state.last_stored = state.last_stored.max(last_stored.unwrap_or_default());
        let index = state.in_flight.binary_search_by_key(&first, |bundle| bundle.first_sequence).ok()?;
        let bundle = state.in_flight.remove(index)?;
        if index > 0 && last_stored.is_some() {
            let clients = bundle.sends.iter().map(|send| send.payload.client);
            for (client, sequence) in clients.zip(bundle.first_sequence..) {
                let last = state.completed_early.entry(client).or_default();
                *last = sequence.max(*last);
            }
        }
        let first_in_flight = state.first_in_flight();
        state.completed_early.retain(|_, sequence| *sequence > first_in_flight);
        self.applied.prune_below(first_in_flight);
        Some(bundle.sends)
    }
}

impl Bundle {
    /// Behind the last number.
    pub fn end(&self) -> u64 {
        self.first_sequence + self.sends.len() as u64
    }
}

impl SequencerState {
    /// The term whose leader gets the open sends.
    pub fn term(&self) -> u64 {
        self.term
    }

    fn start_term(&mut self, term: u64, skips: u64) {
        (self.term, self.skips) = (term, skips);
    }

    /// Whether others are to pass first.
    fn has_backlog(&self) -> bool {
        self.is_draining_queue || !self.bundle.is_empty()
    }

    /// The number that the next send gets.
    pub fn next_sequence(&self) -> u64 {
        self.last_sequence + 1
    }

    /// No number below this one is open.
    pub fn first_in_flight(&self) -> u64 {
        self.in_flight.front().map_or(self.last_sequence + 1, |bundle| bundle.first_sequence)
    }

    /// These pass. Returns the number of the first.
    pub fn assign(
        &mut self,
        sends: Vec<PendingSend>,
        encoded: Option<EncodedBundle>,
        deadline: Duration,
    ) -> u64 {
        let first = self.next_sequence();
        self.last_sequence += sends.len() as u64;
        self.in_flight.push_back(Bundle { first_sequence: first, sends, encoded, deadline });
        first
    }

    /// Open sends that are not on their way to the leader yet, up to `bytes_max` on the wire and `stored_bytes_max` in the log,
    /// but those of one bundle at least.
    pub fn next_frame(&mut self, bytes_max: usize, stored_bytes_max: usize) -> Option<FrameContents> {
        let mut frame = FrameContents::default();
        let (mut bytes, mut stored_bytes) = (0, 0_usize);
        for bundle in self.in_flight.iter_mut().skip_while(|bundle| bundle.encoded.is_none()) {
            let fits = |encoded: &mut EncodedBundle| {
                bytes == 0
                    || (bytes + encoded.bytes.len() <= bytes_max
                        && stored_bytes.saturating_add(encoded.stored_bytes) <= stored_bytes_max)
            };
            let Some(encoded) = bundle.encoded.take_if(fits) else { break };
            bytes += encoded.bytes.len();
            stored_bytes += encoded.stored_bytes;
            if frame.bundle_starts.is_empty() {
                frame.deadline = bundle.deadline;
            }
            frame.bundle_starts.push(bundle.first_sequence);
            frame.last_sequence = bundle.end() - 1;
            frame.bytes.push(encoded.bytes);
        }
        (bytes > 0).then_some(frame)
    }

    /// These wait until the gate opens, behind those that wait.
    pub fn enqueue(&mut self, bundle: QueuedBundle) {
        self.bundle.push_back(bundle);
    }

    /// Those whose turn it is; `None` when nobody waits any more, and the gate is open for all.
    pub fn dequeue(&mut self) -> Option<QueuedBundle> {
        let next = self.bundle.pop_front();
        self.is_draining_queue = next.is_some();
        next
    }

    /// Puts those back whose turn it was, or who passed before all that wait.
    pub fn requeue_front(&mut self, bundle: QueuedBundle) {
        self.bundle.push_front(bundle);
        self.is_draining_queue = false;
    }

    /// Whether any send is open.
    pub fn has_in_flight(&self) -> bool {
        !self.in_flight.is_empty()
    }

    /// For each client the number of its last send that ended before an older one of this node.
    pub fn take_completed_early(&mut self) -> HashMap<SocketAddr, u64> {
        std::mem::take(&mut self.completed_early)
    }

    /// Takes out all open sends, in their order: their term is over.
    pub fn take_in_flight(&mut self) -> VecDeque<Bundle> {
        std::mem::take(&mut self.in_flight)
    }

    /// Whether entries were skipped since the term of the open sends began.
    pub fn has_skipped(&self, skips: u64) -> bool {
        self.skips != skips
    }

    /// The last number that is known to be stored.
    pub fn last_stored(&self) -> u64 {
        self.last_stored
    }

    /// Takes out what nobody waits for any longer.
    pub fn take_expired(&mut self, now: Duration) -> (Vec<Bundle>, Vec<QueuedBundle>) {
        let in_flight = extract_if(&mut self.in_flight, |bundle| bundle.deadline <= now);
        (in_flight, extract_if(&mut self.bundle, |bundle| bundle.deadline <= now))
    }
}

/// Takes out what fulfils a condition; mostly that is nothing.
fn extract_if<T>(queue: &mut VecDeque<T>, predicate: impl Fn(&T) -> bool) -> Vec<T> {
    if !queue.iter().any(&predicate) {
        return Vec::new();
    }
    let (extracted, remaining): (Vec<_>, VecDeque<_>) = std::mem::take(queue).into_iter().fold(
        (Vec::new(), VecDeque::new()),
        |(mut extracted, mut remaining), item| {
            if predicate(&item) {
                extracted.push(item);
            } else {
                remaining.push_back(item);
            }
            (extracted, remaining)
        },
    );
    *queue = remaining;
    extracted
}
