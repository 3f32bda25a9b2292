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

use crate::send::ClientSend;
use crate::send::probe::Lanes;
use crate::state::OwnSends;

/// The gate of one node.
pub struct Gate {
    /// What the applied log has of this run's sends.
    pub own: Arc<OwnSends>,
    state: Mutex<State>,
    /// Something waits, or was left open: for `settle.rs`.
    pub unsettled: Notify,
    /// Something is to go to the leader: for `stream.rs`.
    pub to_leader: Notify,
    /// Sends under way without a number, from before the group knew numbers, have a clone of it.
    pub unnumbered: Arc<()>,
    /// The order of each connection's sends before they reach the gate.
    pub lanes: Lanes,
}

/// Sends that came one after the other over one connection, and go into one log entry.
pub struct Bundle {
    /// Number of the first one.
    pub first: u64,
    pub sends: Vec<ClientSend>,
    /// As the leader reads them, until they are on their way to it; `None` where this node leads.
    pub to_leader: Option<Encoded>,
    /// Monotonic time at which whoever waits is told that nobody knows what became of them.
    pub deadline: Duration,
}

/// A bundle in the form in which it is forwarded to the leader.
pub struct Encoded {
    pub bytes: Bytes,
    /// Estimated size of its messages in the log, which for batches can be far larger.
    pub stored_bytes: usize,
}

/// Bundles that go to the leader together.
#[derive(Default)]
pub struct Pieces {
    /// Number of the first send of each.
    pub firsts: Vec<u64>,
    /// Number of the last send.
    pub last: u64,
    /// As the leader reads them.
    pub bytes: Vec<Bytes>,
    /// Monotonic time from which on they are not sent again.
    pub deadline: Duration,
}

impl Pieces {
    /// Number of the first send.
    pub fn first(&self) -> u64 {
        self.firsts.first().copied().unwrap_or_default()
    }
}

/// Why sends do not pass now.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Held {
    /// Others are to pass first, or nobody is known who takes them.
    Shut,
    /// More is in flight than the leader holds.
    Full,
}

/// Sends that wait until the gate opens.
pub struct Waiting {
    pub sends: Vec<ClientSend>,
    pub held: Held,
    /// Monotonic time at which they are refused.
    pub deadline: Duration,
}

/// What the lock of the gate protects.
#[derive(Default)]
pub struct State {
    /// The term whose leader gets the open sends.
    term: u64,
    /// [`OwnSends::skips`] when that term began here.
    skips: u64,
    /// The last number given.
    last: u64,
    /// The last number that is known to be stored.
    last_stored: u64,
    /// Not answered, in the order of their numbers.
    open: VecDeque<Bundle>,
    waiting: VecDeque<Waiting>,
    /// Of each client with a send that ended before an older one of this node: the number of its last such.
    overtaking: HashMap<SocketAddr, u64>,
    /// Those that waited pass now, and nobody else does.
    lets_waiting_pass: bool,
}

impl Gate {
    /// A gate that opens for the first term with a leader.
    pub fn new(own: Arc<OwnSends>) -> Self {
        Self {
            own,
            state: Mutex::default(),
            unsettled: Notify::new(),
            to_leader: Notify::new(),
            unnumbered: Arc::default(),
            lanes: Lanes::default(),
        }
    }

    pub fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Whether a send may pass now that goes to the leader of `term`. `has_waited`: its turn has come.
    pub fn lets_pass(&self, state: &mut State, term: u64, has_waited: bool) -> bool {
        if Arc::strong_count(&self.unnumbered) > 1 || (!has_waited && state.holds_back()) {
            return false;
        }
        if state.term < term && state.open.is_empty() {
            state.begin(term, self.own.skips());
        }
        state.term == term
    }

    /// Takes out the sends from `first` on that passed together; `None` if they were answered, or are to be sent again.
    /// `last_stored`: the last number that is stored, as is known now.
    pub fn close(&self, first: u64, last_stored: Option<u64>) -> Option<Vec<ClientSend>> {
        let mut state = self.lock();
        state.last_stored = state.last_stored.max(last_stored.unwrap_or_default());
        let at = state.open.binary_search_by_key(&first, |bundle| bundle.first).ok()?;
        let bundle = state.open.remove(at)?;
        if at > 0 && last_stored.is_some() {
            let clients = bundle.sends.iter().map(|send| send.send.client);
            for (client, number) in clients.zip(bundle.first..) {
                let last = state.overtaking.entry(client).or_default();
                *last = number.max(*last);
            }
        }
        let first_open = state.first_open();
        state.overtaking.retain(|_, number| *number > first_open);
        self.own.forget_below(first_open);
        Some(bundle.sends)
    }
}

impl Bundle {
    /// Behind the last number.
    pub fn end(&self) -> u64 {
        self.first + self.sends.len() as u64
    }
}

impl State {
    /// The term whose leader gets the open sends.
    pub fn term(&self) -> u64 {
        self.term
    }

    fn begin(&mut self, term: u64, skips: u64) {
        (self.term, self.skips) = (term, skips);
    }

    /// Whether others are to pass first.
    fn holds_back(&self) -> bool {
        self.lets_waiting_pass || !self.waiting.is_empty()
    }

    /// The number that the next send gets.
    pub fn next(&self) -> u64 {
        self.last + 1
    }

    /// No number below this one is open.
    pub fn first_open(&self) -> u64 {
        self.open.front().map_or(self.last + 1, |bundle| bundle.first)
    }

    /// These pass. Returns the number of the first.
    pub fn open(&mut self, sends: Vec<ClientSend>, to_leader: Option<Encoded>, deadline: Duration) -> u64 {
        let first = self.next();
        self.last += sends.len() as u64;
        self.open.push_back(Bundle { first, sends, to_leader, deadline });
        first
    }

    /// Open sends that are not on their way to the leader yet, up to `bytes_max` on the wire and `stored_bytes_max` in the log,
    /// but those of one bundle at least.
    pub fn take_to_leader(&mut self, bytes_max: usize, stored_bytes_max: usize) -> Option<Pieces> {
        let mut pieces = Pieces::default();
        let (mut bytes, mut stored_bytes) = (0, 0_usize);
        for bundle in self.open.iter_mut().skip_while(|bundle| bundle.to_leader.is_none()) {
            let fits = |piece: &mut Encoded| {
                bytes == 0
                    || (bytes + piece.bytes.len() <= bytes_max
                        && stored_bytes.saturating_add(piece.stored_bytes) <= stored_bytes_max)
            };
            let Some(piece) = bundle.to_leader.take_if(fits) else { break };
            bytes += piece.bytes.len();
            stored_bytes += piece.stored_bytes;
            if pieces.firsts.is_empty() {
                pieces.deadline = bundle.deadline;
            }
            pieces.firsts.push(bundle.first);
            pieces.last = bundle.end() - 1;
            pieces.bytes.push(piece.bytes);
        }
        (bytes > 0).then_some(pieces)
    }

    /// These wait until the gate opens, behind those that wait.
    pub fn wait(&mut self, waiting: Waiting) {
        self.waiting.push_back(waiting);
    }

    /// Those whose turn it is; `None` when nobody waits any more, and the gate is open for all.
    pub fn next_waiting(&mut self) -> Option<Waiting> {
        let next = self.waiting.pop_front();
        self.lets_waiting_pass = next.is_some();
        next
    }

    /// Puts those back whose turn it was, or who passed before all that wait.
    pub fn wait_on(&mut self, waiting: Waiting) {
        self.waiting.push_front(waiting);
        self.lets_waiting_pass = false;
    }

    /// Whether any send is open.
    pub fn has_open(&self) -> bool {
        !self.open.is_empty()
    }

    /// For each client the number of its last send that ended before an older one of this node.
    pub fn take_overtaking(&mut self) -> HashMap<SocketAddr, u64> {
        std::mem::take(&mut self.overtaking)
    }

    /// Takes out all open sends, in their order: their term is over.
    pub fn take_open(&mut self) -> VecDeque<Bundle> {
        std::mem::take(&mut self.open)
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
    pub fn take_expired(&mut self, now: Duration) -> (Vec<Bundle>, Vec<Waiting>) {
        let open = take_if(&mut self.open, |bundle| bundle.deadline <= now);
        (open, take_if(&mut self.waiting, |waiting| waiting.deadline <= now))
    }
}

/// Takes out what fulfils a condition; mostly that is nothing.
fn take_if<T>(of: &mut VecDeque<T>, is_taken: impl Fn(&T) -> bool) -> Vec<T> {
    if !of.iter().any(&is_taken) {
        return Vec::new();
    }
    let (taken, left): (Vec<_>, VecDeque<_>) =
        std::mem::take(of).into_iter().fold((Vec::new(), VecDeque::new()), |(mut taken, mut left), one| {
            if is_taken(&one) {
                taken.push(one);
            } else {
                left.push_back(one);
            }
            (taken, left)
        });
    *of = left;
    taken
}
