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
use crate::request::forward::FORWARD_TIMEOUT;
use crate::send::sequencer::FrameContents;
use crate::send::sequencer::Sequencer;
use crate::send::submit::{SendTarget, resubmit, send_target};
use crate::send::wire::{FrameHeader, FrameResponse, SendOutcome};

/// Frames on the way at a time. What comes meanwhile goes together in the next one.
const FRAMES_IN_FLIGHT_MAX: usize = 8;
/// A frame takes no further sends once it has this many bytes.
const FRAME_BYTES: usize = 256 << 10;
/// Nor once its messages take this many bytes in the log, or half of a log entry if that is less: a frame is one proposal.
const FRAME_STORED_BYTES: usize = 1 << 20;
/// How soon frames that were not taken go again.
const RETRY_INTERVAL: Duration = Duration::from_millis(5);

/// Sends that go together.
struct Frame {
    /// Number of the last send before them that went to the same leader.
    previous: u64,
    contents: FrameContents,
}

/// What is on the way to the leader of one term.
#[derive(Default)]
struct ForwardStream {
    term: u64,
    /// Frames without an answer, in the order of their numbers.
    frames: VecDeque<Frame>,
    /// Number of the last send that was put into a frame.
    last_sequence: u64,
    /// How many of them are on the way, from the first on.
    in_flight: usize,
    /// Nothing is sent until all that is on the way has ended.
    is_broken: bool,
}

/// What came of one call.
struct CallResult {
    term: u64,
    first: u64,
    /// `None` if there is none.
    response: Option<FrameResponse>,
}

/// Takes sends to the leader, as long as the node lives.
pub async fn run(node: Arc<Node>) {
    let sequencer = &node.own::<Sequencer>();
    let (results_tx, mut results_rx) = mpsc::unbounded_channel::<CallResult>(); // at most as many as frames on the way
    let mut stream = ForwardStream::default();
    loop {
        if stream.is_broken && stream.in_flight == 0 {
            tokio::time::sleep(RETRY_INTERVAL).await;
            stream.is_broken = false;
        }
        stream.send(&node, &results_tx);
        let has_unsent = !stream.is_broken && stream.in_flight < stream.frames.len();
        tokio::select! {
            biased;
            Some(result) = results_rx.recv() => stream.on_result(&node, result),
            () = sequencer.forward_wakeup.notified() => {}
            // The leader is not known just now.
            () = tokio::time::sleep(RETRY_INTERVAL), if has_unsent => {}
        }
    }
}

impl ForwardStream {
    fn send(&mut self, node: &Arc<Node>, results_tx: &mpsc::UnboundedSender<CallResult>) {
        let SendTarget::Remote(leader) = send_target(&node.group) else { return };
        let sequencer = &node.own::<Sequencer>();
        // Before the window is checked: calls to a leader that hangs fill it until they time out.
        if self.term < leader.term {
            *self = Self { term: leader.term, ..Self::default() };
        }
        let stored_bytes_max = FRAME_STORED_BYTES.min(node.group.raft.entry_bytes_max() / 2);
        while !self.is_broken && self.in_flight < FRAMES_IN_FLIGHT_MAX {
            let resolved_below = {
                let mut state = sequencer.lock();
                if state.term() != leader.term {
                    return;
                }
                if self.in_flight == self.frames.len() {
                    let Some(contents) = state.next_frame(FRAME_BYTES, stored_bytes_max) else { return };
                    let previous = std::mem::replace(&mut self.last_sequence, contents.last_sequence);
                    self.frames.push_back(Frame { previous, contents });
                }
                state.first_in_flight()
            };
            let Frame { previous, contents } = &self.frames[self.in_flight];
            let first = contents.first_sequence();
            // Who sent them was told that nobody knows. Without a word of them the leader would take no later ones.
            let is_expired = contents.deadline <= node.monotonic();
            let header = FrameHeader {
                run_id: sequencer.applied.run_id(),
                term: self.term,
                previous: *previous,
                first,
                last: contents.last_sequence,
                resolved_below: resolved_below.min(first),
                is_expired,
            };
            let Ok(header) = codec::encode(&header) else { return }; // a few numbers always fit
            let sends = if is_expired { &[] } else { &contents.bytes[..] };
            let parts = [Bytes::from(header)].into_iter().chain(sends.iter().cloned()).collect();
            self.in_flight += 1;
            send_frame(node, leader.node, (self.term, first), parts, results_tx.clone());
        }
    }

    fn on_result(&mut self, node: &Arc<Node>, CallResult { term, first, response }: CallResult) {
        if term != self.term {
            return; // `settle.rs` has them
        }
        self.in_flight -= 1;
        let index = self.frames.iter().position(|frame| frame.contents.first_sequence() == first);
        match response {
            Some(FrameResponse::Completed(outcomes)) => {
                if let Some(frame) = index.and_then(|index| self.frames.remove(index)) {
                    complete_frame(node, &frame.contents, outcomes);
                }
            }
            Some(FrameResponse::Unresolved) => {
                // Known after this term.
                index.and_then(|index| self.frames.remove(index));
                node.own::<Sequencer>().settle_wakeup.notify_one();
            }
            Some(FrameResponse::NotAccepted) | None => self.is_broken = true,
        }
    }
}

/// Answers the sends of a frame as the leader says.
fn complete_frame(node: &Arc<Node>, frame: &FrameContents, outcomes: Vec<SendOutcome>) {
    let is_stored = |outcome: &SendOutcome| matches!(outcome, SendOutcome::Stored { .. });
    let last_stored = outcomes.iter().rposition(is_stored).map(|index| frame.first_sequence() + index as u64);
    let (mut outcomes, mut acks) = (outcomes.into_iter(), Vec::new());
    for (index, first) in frame.bundle_starts.iter().enumerate() {
        let end = frame.bundle_starts.get(index + 1).copied().unwrap_or(frame.last_sequence + 1);
        let bundle_outcomes: Vec<_> = outcomes.by_ref().take((end - first) as usize).collect();
        // They may have been given up meanwhile.
        let sends = node.own::<Sequencer>().complete(*first, last_stored).unwrap_or_default();
        for (send, outcome) in sends.into_iter().zip(bundle_outcomes) {
            match outcome.into_result(&send.payload) {
                Some(Ok(ack)) => acks.push(send.into_ack(node, &ack)),
                Some(Err(error)) => send.fail(node, error),
                None => resubmit(node, send),
            }
        }
    }
    request::ResponseSink::send_all(acks.into_iter());
}

/// Asks the leader; the place in the order is taken here and now.
fn send_frame(
    node: &Arc<Node>,
    leader: NodeId,
    (term, first): (u64, u64),
    parts: Vec<Bytes>,
    results_tx: mpsc::UnboundedSender<CallResult>,
) {
    let call = node.group.raft.call_ordered(leader, parts, FORWARD_TIMEOUT);
    platform::spawn(async move {
        let decode =
            |response: Bytes| codec::decode::<FrameResponse>(&response).map_err(|error| error.to_string());
        let response = call.await.map_err(|error| error.to_string()).and_then(decode);
        let response =
            response.inspect_err(|reason| debug!(term, first, reason, "sends go to the leader again"));
        let _ = results_tx.send(CallResult { term, first, response: response.ok() }); // the node may be on its way down
    });
}
