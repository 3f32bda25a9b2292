//! Sends of this node's clients on their way to the leader: one task, one connection, one order.
//!
//! Several frames are on the way at a time. If the connection breaks, or the leader does not take a frame, nothing newer is sent
//! until it is known of all that were on the way; then those without an answer go again as they were, and the leader knows
//! which of them it has. Those that are too old by then go without their messages. When the term is over `settle.rs` takes over.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use raft::NodeId;
use store::codec;
use tokio::sync::mpsc;
use tracing::debug;

use crate::node::Node;
use crate::request;
use crate::request::forward::FORWARD_WITHIN;
use crate::send::gate::Gate;
use crate::send::gate::Pieces;
use crate::send::pass::{Way, resubmit, way};
use crate::send::wire::{Answer, Ended, Head};

/// Frames on the way at a time. What comes meanwhile goes together in the next one.
const FRAMES_MAX: usize = 8;
/// A frame takes no further sends once it has this many bytes.
const FRAME_BYTES: usize = 256 << 10;
/// Nor once its messages take this many bytes in the log, or half of a log entry if that is less: a frame is one proposal.
const FRAME_STORED_BYTES: usize = 1 << 20;
/// How soon frames that were not taken go again.
const AGAIN: Duration = Duration::from_millis(5);

/// Sends that go together.
struct Frame {
    /// Number of the last send before them that went to the same leader.
    previous: u64,
    pieces: Pieces,
}

/// What is on the way to the leader of one term.
#[derive(Default)]
struct Stream {
    term: u64,
    /// Frames without an answer, in the order of their numbers.
    frames: VecDeque<Frame>,
    /// Number of the last send that was put into a frame.
    last: u64,
    /// How many of them are on the way, from the first on.
    under_way: usize,
    /// Nothing is sent until all that is on the way has ended.
    is_broken: bool,
}

/// What came of one call.
struct Called {
    term: u64,
    first: u64,
    /// `None` if there is none.
    answer: Option<Answer>,
}

/// Takes sends to the leader, as long as the node lives.
pub async fn run(node: Arc<Node>) {
    let gate = &node.own::<Gate>();
    let (told, mut answers) = mpsc::unbounded_channel::<Called>(); // at most as many as frames on the way
    let mut stream = Stream::default();
    loop {
        if stream.is_broken && stream.under_way == 0 {
            tokio::time::sleep(AGAIN).await;
            stream.is_broken = false;
        }
        stream.send(&node, &told);
        let has_unsent = !stream.is_broken && stream.under_way < stream.frames.len();
        tokio::select! {
            biased;
            Some(called) = answers.recv() => stream.take_answer(&node, called),
            () = gate.to_leader.notified() => {}
            // The leader is not known just now.
            () = tokio::time::sleep(AGAIN), if has_unsent => {}
        }
    }
}

impl Stream {
    fn send(&mut self, node: &Arc<Node>, told: &mpsc::UnboundedSender<Called>) {
        let Way::There(leader) = way(&node.group) else { return };
        let gate = &node.own::<Gate>();
        // Before the window is checked: calls to a leader that hangs fill it until they time out.
        if self.term < leader.term {
            *self = Self { term: leader.term, ..Self::default() };
        }
        let stored_bytes_max = FRAME_STORED_BYTES.min(node.group.raft.entry_bytes_max() / 2);
        while !self.is_broken && self.under_way < FRAMES_MAX {
            let answered_below = {
                let mut state = gate.lock();
                if state.term() != leader.term {
                    return;
                }
                if self.under_way == self.frames.len() {
                    let Some(pieces) = state.take_to_leader(FRAME_BYTES, stored_bytes_max) else { return };
                    let previous = std::mem::replace(&mut self.last, pieces.last);
                    self.frames.push_back(Frame { previous, pieces });
                }
                state.first_open()
            };
            let Frame { previous, pieces } = &self.frames[self.under_way];
            let first = pieces.first();
            // Who sent them was told that nobody knows. Without a word of them the leader would take no later ones.
            let is_given_up = pieces.deadline <= node.monotonic();
            let head = Head {
                run: gate.own.run(),
                term: self.term,
                previous: *previous,
                first,
                last: pieces.last,
                answered_below: answered_below.min(first),
                is_given_up,
            };
            let Ok(head) = codec::encode(&head) else { return }; // a few numbers always fit
            let sends = if is_given_up { &[] } else { &pieces.bytes[..] };
            let parts = [Bytes::from(head)].into_iter().chain(sends.iter().cloned()).collect();
            self.under_way += 1;
            call(node, leader.node, (self.term, first), parts, told.clone());
        }
    }

    fn take_answer(&mut self, node: &Arc<Node>, Called { term, first, answer }: Called) {
        if term != self.term {
            return; // `settle.rs` has them
        }
        self.under_way -= 1;
        let at = self.frames.iter().position(|frame| frame.pieces.first() == first);
        match answer {
            Some(Answer::Ended(ended)) => {
                if let Some(frame) = at.and_then(|at| self.frames.remove(at)) {
                    end(node, &frame.pieces, ended);
                }
            }
            Some(Answer::Open) => {
                // Known after this term.
                at.and_then(|at| self.frames.remove(at));
                node.own::<Gate>().unsettled.notify_one();
            }
            Some(Answer::NotTaken) | None => self.is_broken = true,
        }
    }
}

/// Answers the sends of a frame as the leader says.
fn end(node: &Arc<Node>, frame: &Pieces, ended: Vec<Ended>) {
    let is_stored = |ended: &Ended| matches!(ended, Ended::Stored { .. });
    let last_stored = ended.iter().rposition(is_stored).map(|at| frame.first() + at as u64);
    let (mut ended, mut stored) = (ended.into_iter(), Vec::new());
    for (at, first) in frame.firsts.iter().enumerate() {
        let end = frame.firsts.get(at + 1).copied().unwrap_or(frame.last + 1);
        let own: Vec<_> = ended.by_ref().take((end - first) as usize).collect();
        // They may have been given up meanwhile.
        let sends = node.own::<Gate>().close(*first, last_stored).unwrap_or_default();
        for (send, ended) in sends.into_iter().zip(own) {
            match ended.outcome(&send.send) {
                Some(Ok(sent)) => stored.push(send.stored_as(node, &sent)),
                Some(Err(error)) => send.failed(node, error),
                None => resubmit(node, send),
            }
        }
    }
    request::Answer::send_all(stored.into_iter());
}

/// Asks the leader; the place in the order is taken here and now.
fn call(
    node: &Arc<Node>,
    leader: NodeId,
    (term, first): (u64, u64),
    parts: Vec<Bytes>,
    told: mpsc::UnboundedSender<Called>,
) {
    let called = node.group.raft.call_in_order(leader, parts, FORWARD_WITHIN);
    platform::spawn(async move {
        let read = |answer: Bytes| codec::decode::<Answer>(&answer).map_err(|error| error.to_string());
        let answer = called.await.map_err(|error| error.to_string()).and_then(read);
        let answer = answer.inspect_err(|reason| debug!(term, first, reason, "sends go to the leader again"));
        let _ = told.send(Called { term, first, answer: answer.ok() }); // the node may be on its way down
    });
}
