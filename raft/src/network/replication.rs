//! The leader's side of log replication: a pipelined stream of append requests to one peer.
//!
//! Requests are written as openraft produces them, and acknowledgments come back in the same order. openraft
//! limits how many are in flight.

use std::collections::VecDeque;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use bytes::Buf;
use futures_util::{Stream, StreamExt, stream};
use openraft::entry::RaftEntry;
use openraft::errors::RPCError;
use openraft::raft::StreamAppendError;
use parking_lot::{Mutex, MutexGuard};
use platform::mutants::is_active;
use store::codec;
use tokio::io::AsyncWrite;
use tokio::sync::{Notify, mpsc};
use tokio::time::{Instant, sleep};

use super::commit_linger::CommitLinger;
use super::copy_pacer::CopyPacer;
use super::error::PeerError;
use super::frame::{FrameKind, FrameReader, OutboundFrames};
use super::handshake::Link;
use super::messages::{Lane, Response, encode_append};
use super::peer::{FollowerAck, Peer, SILENCE_TIMEOUT};
use super::rpc_error::unreachable_because;
use super::state::Network;
use crate::types::{AppendRequest, AppendResult, TypeConfig};

/// A replication connection, which is reused from one stream to the next.
pub(super) struct ReplicationLink {
    link: Link,
    /// The id of the last frame sent.
    last_id: u64,
}

type Outcome = Result<AppendResult, RPCError<TypeConfig>>;

/// Maximum number of results that openraft has not consumed yet.
const OUTCOMES_MAX: usize = 64;

/// Sends the requests from `input` and yields their results. Reuses the connection in `cached_link`, and puts
/// it back if the stream ends cleanly.
pub(super) fn replicate<'s, S>(
    network: &'s Network,
    peer: Result<Arc<Peer>, PeerError>,
    cached_link: &'s mut Option<ReplicationLink>,
    input: S,
) -> impl Stream<Item = Outcome> + Send + 's
where
    S: Stream<Item = AppendRequest> + Send + Unpin + 'static,
{
    let (outcomes, receiver) = mpsc::channel(OUTCOMES_MAX);
    let work = async move {
        if let Err(reason) = exchange(network, peer, cached_link, input, &outcomes).await {
            // The receiver is polled together with this future, so it is still there.
            let _ = outcomes.send(Err(unreachable_because(reason))).await;
        }
    };
    let work: Option<Pin<Box<dyn Future<Output = ()> + Send + 's>>> = Some(Box::pin(work));
    stream::unfold((work, receiver), |(mut work, mut receiver)| async move {
        if let Some(running) = &mut work {
            tokio::select! {
                biased;
                Some(outcome) = receiver.recv() => return Some((outcome, (work, receiver))),
                () = running => {}
            }
            work = None; // drops the sender, so the receiver ends once it is drained
        }
        receiver.recv().await.map(|outcome| (outcome, (work, receiver)))
    })
}

/// Requests that are waiting for an acknowledgment.
#[derive(Default)]
struct PendingAppends {
    /// The frame id, term and send time of each request.
    requests: VecDeque<(u64, FollowerAck)>,
    silent_since: Option<Instant>,
    input_ended: bool,
}

impl PendingAppends {
    fn push(&mut self, id: u64, ack: FollowerAck) {
        self.requests.push_back((id, ack));
        self.silent_since.get_or_insert_with(Instant::now);
    }

    /// Whether any request is pending, and whether the input has ended.
    fn has_pending(&self) -> (bool, bool) {
        (!self.requests.is_empty(), self.input_ended)
    }

    fn oldest(&mut self) -> Option<(u64, FollowerAck)> {
        let request = self.requests.pop_front();
        self.silent_since = (!self.requests.is_empty()).then(Instant::now);
        request
    }
}

/// Runs the stream until the input has ended and every request is acknowledged, or until a response ends it.
async fn exchange(
    network: &Network,
    peer: Result<Arc<Peer>, PeerError>,
    cached_link: &mut Option<ReplicationLink>,
    mut input: impl Stream<Item = AppendRequest> + Send + Unpin,
    outcomes: &mpsc::Sender<Outcome>,
) -> Result<(), PeerError> {
    // Wait for the first request before connecting, because openraft applies its backoff inside this stream.
    let Some(first) = input.next().await else { return Ok(()) };
    let peer = peer?;
    let mut connection = match cached_link.take().filter(|connection| connection.link.addr == peer.addr()) {
        Some(connection) => connection,
        None => ReplicationLink { link: network.connect(&peer, Lane::Replication).await?, last_id: 0 },
    };
    if pipeline(network, &peer, &mut connection, first, input, outcomes).await? {
        *cached_link = Some(connection);
    }
    Ok(())
}

/// The state shared by the reader, the writer and the watchdog of one connection.
struct Pipeline<'a> {
    network: &'a Network,
    peer: &'a Peer,
    outcomes: &'a mpsc::Sender<Outcome>,
    pending: Mutex<PendingAppends>,
    request_sent: Notify,
    /// Whether the follower had readers at its last acknowledgment.
    has_readers: AtomicBool,
}

/// Drives both directions of a connection. Returns whether it can be reused.
async fn pipeline(
    network: &Network,
    peer: &Peer,
    connection: &mut ReplicationLink,
    first: AppendRequest,
    input: impl Stream<Item = AppendRequest> + Send + Unpin,
    outcomes: &mpsc::Sender<Outcome>,
) -> Result<bool, PeerError> {
    let ReplicationLink { link: Link { reader, writer, addr, .. }, last_id } = connection;
    let (pending, request_sent) = (Mutex::default(), Notify::new());
    let pipeline =
        Pipeline { network, peer, outcomes, pending, request_sent, has_readers: AtomicBool::new(true) };
    let write = pipeline.write(&mut **writer, last_id, first, input);
    let read = pipeline.read(reader);
    let watchdog = pipeline.watch_for_silence();
    let moved = peer.invalidated(network, addr);
    tokio::pin!(write, read, watchdog, moved);
    let mut writing = true;
    loop {
        // Reads have priority. They cannot starve writes, because each acknowledgment needs an earlier
        // request.
        tokio::select! {
            biased;
            outcome = &mut read => return Ok(outcome? && !writing),
            outcome = &mut write, if writing => { outcome?; writing = false; }
            reason = &mut watchdog => return Err(reason),
            reason = &mut moved => return Err(PeerError::Moved(reason)),
        }
    }
}

impl Pipeline<'_> {
    fn pending(&self) -> MutexGuard<'_, PendingAppends> {
        self.pending.lock()
    }

    /// Writes requests until the input ends. `last_id` is the id of the last frame sent on the connection.
    async fn write(
        &self,
        writer: &mut (dyn AsyncWrite + Send + Unpin),
        last_id: &mut u64,
        first: AppendRequest,
        input: impl Stream<Item = AppendRequest> + Send + Unpin,
    ) -> Result<(), PeerError> {
        let (mut input, mut next) = (input.fuse(), Some(first));
        let (mut pacer, mut linger) = (CopyPacer::default(), CommitLinger::default());
        while let Some(request) = next {
            let mut request =
                linger.coalesce(request, &mut input, self.has_readers.load(Ordering::Relaxed)).await;
            // A damaged entry cannot be sent, but a follower that has it accepts an empty request that follows it.
            if let Some(damaged) = request.entries.pop_if(|entry| entry.is_damaged()) {
                request.prev_log_id = Some(damaged.log_id());
            }
            let frames = self.frame(&request, last_id).await;
            let bytes = frames.remaining();
            linger.record(&request, bytes);
            frames.write_to(writer).await?;
            if self.network.rosters.borrow().is_adding(self.peer.id) {
                self.pace(&mut pacer, bytes).await;
            }
            next = input.next().await;
        }
        self.pending().input_ended = true;
        self.request_sent.notify_one();
        Ok(())
    }

    /// Pauses after `bytes` were sent to a new member, if its copy is ahead of the rate limit.
    async fn pace(&self, pacer: &mut CopyPacer, bytes: usize) {
        let log_end = self.network.files.upgrade().map_or(0, |files| files.reader().ends().appended.0);
        let limit = self.network.copy_rate.load(Ordering::Relaxed);
        let pause = pacer.pause_after(bytes as u64, log_end, limit, Instant::now());
        if !pause.is_zero() {
            sleep(pause).await;
        }
    }

    /// Encodes a request and registers it as pending.
    async fn frame(&self, request: &AppendRequest, last_id: &mut u64) -> OutboundFrames {
        *last_id += 1;
        if is_active("ack-before-quorum") {
            let last = request.entries.last().map(RaftEntry::log_id).or(request.prev_log_id);
            let _ = self.outcomes.send(Ok(Ok(last))).await;
        }
        let ack = (request.vote.leader_id.term, self.network.clocks().now());
        self.pending().push(*last_id, ack);
        self.request_sent.notify_one();
        OutboundFrames::new(FrameKind::Append, *last_id, encode_append(request))
    }

    /// Reads acknowledgments until none is pending and the input has ended. Returns `false` if a response
    /// ended the stream, in which case the connection must not be reused.
    async fn read(&self, reader: &mut FrameReader) -> Result<bool, PeerError> {
        while self.wait_for_pending().await {
            let frame = reader.next(&[FrameKind::Ack]).await?;
            self.network.record_contact(self.peer);
            let oldest = self.pending().oldest();
            let Some((_, ack)) = oldest.filter(|(id, _)| *id == frame.id) else {
                let expected = oldest.map(|(id, _)| id);
                return Err(PeerError::OutOfOrder { found: frame.id, expected });
            };
            let response: Response = codec::decode(&frame.body)?;
            self.has_readers.store(!matches!(response, Response::AppendedNoReaders(_)), Ordering::Relaxed);
            let result = self.network.sanitize_append_result(self.peer.id, response.into_append_result()?);
            let ends_stream = result.is_err();
            if !matches!(result, Err(StreamAppendError::HigherVote(_))) {
                self.peer.record_ack(ack);
            }
            if !(is_active("ack-before-quorum") && result.is_ok()) {
                // The receiver is polled together with this future, so it is still there.
                let _ = self.outcomes.send(Ok(result)).await;
            }
            if ends_stream {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Waits until a request is pending. Returns `false` if none is and the input has ended.
    async fn wait_for_pending(&self) -> bool {
        loop {
            let (has_pending, input_ended) = self.pending().has_pending();
            if has_pending || input_ended {
                return has_pending;
            }
            self.request_sent.notified().await;
        }
    }

    /// Returns an error once a request is pending and the peer has been silent for too long.
    async fn watch_for_silence(&self) -> PeerError {
        loop {
            self.network.timer.tick(SILENCE_TIMEOUT / 10).await;
            if self.pending().silent_since.is_some_and(|since| since.elapsed() > SILENCE_TIMEOUT) {
                return PeerError::Silent { peer: self.peer.id, silence_max: SILENCE_TIMEOUT };
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::timestamp::Clocks;

    /// A leader that was paused beyond its lease finds an old response in its socket, and immediately sends a
    /// new request.
    #[test]
    fn a_response_counts_only_for_its_own_request() {
        let (mut pending, clocks) =
            (PendingAppends::default(), Clocks(Arc::new(platform::ManualClock::default())));
        pending.push(1, (7, clocks.now()));
        let paused_at = clocks.now();
        pending.push(2, (7, clocks.now()));
        let (id, (term, sent_at)) = pending.oldest().unwrap();
        assert!((id, term) == (1, 7) && sent_at <= paused_at);
    }
}
