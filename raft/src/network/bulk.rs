//! Entries to one peer: requests as openraft makes them, acknowledgements in the same order, as many on
//! the way as openraft allows.

use std::collections::VecDeque;
use std::pin::Pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use bytes::Buf;
use futures_util::{Stream, StreamExt, stream};
use openraft::entry::RaftEntry;
use openraft::errors::RPCError;
use openraft::raft::StreamAppendError;
use platform::mutants::is_planted;
use store::codec;
use tokio::io::AsyncWrite;
use tokio::sync::{Notify, mpsc};
use tokio::time::{Instant, interval, timeout};

use super::error::PeerError;
use super::forms::{Lane, Response, encode_append};
use super::frame::{Kind, Parts, Reader};
use super::greeting::Link;
use super::peer::{Followed, Peer, SILENCE_MAX};
use super::rpc_error::unreachable_because;
use super::state::Network;
use crate::types::{AppendRequest, AppendResult, Types};

/// A bulk connection between two streams.
pub(super) struct BulkLink {
    link: Link,
    /// Id of the last frame sent on it.
    last_id: u64,
}

type Outcome = Result<AppendResult, RPCError<Types>>;

/// Outcomes that openraft has not taken yet.
const OUTCOMES_MAX: usize = 64;
/// A request with this many bytes of entries shows that the leader is busy: the next one comes soon.
const BUSY_BYTES: usize = 8 << 10;
/// A busy leader's request without entries waits this long for one with entries. It only carries the commit index, and by itself it
/// costs both nodes a write, a read and a wake-up.
const COMMIT_WAITS: Duration = Duration::from_millis(1);

/// Sends what `input` yields, and yields what becomes of it. The connection in `kept` is used, and put
/// back if it is still good when all requests are answered.
pub(super) fn converse<'s, S>(
    network: &'s Network,
    peer: Result<Arc<Peer>, PeerError>,
    kept: &'s mut Option<BulkLink>,
    input: S,
) -> impl Stream<Item = Outcome> + Send + 's
where
    S: Stream<Item = AppendRequest> + Send + Unpin + 'static,
{
    let (outcomes, receiver) = mpsc::channel(OUTCOMES_MAX);
    let work = async move {
        if let Err(reason) = exchange(network, peer, kept, input, &outcomes).await {
            // The other end of this channel is polled together with this future, until it ends.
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
            work = None; // its sender is gone with it, so the receiver ends after what is left
        }
        receiver.recv().await.map(|outcome| (outcome, (work, receiver)))
    })
}

/// Requests that are sent and not answered.
#[derive(Default)]
struct Sent {
    /// Their ids, terms, and when each was sent.
    requests: VecDeque<(u64, Followed)>,
    silent_since: Option<Instant>,
    input_ended: bool,
}

impl Sent {
    fn sent(&mut self, id: u64, followed: Followed) {
        self.requests.push_back((id, followed));
        self.silent_since.get_or_insert_with(Instant::now);
    }

    /// Whether answers are owed, and whether no more requests will come.
    fn owed(&self) -> (bool, bool) {
        (!self.requests.is_empty(), self.input_ended)
    }

    fn answered(&mut self) -> Option<(u64, Followed)> {
        let request = self.requests.pop_front();
        self.silent_since = (!self.requests.is_empty()).then(Instant::now);
        request
    }
}

/// Moves requests and acknowledgements until the input has ended and all is answered, or until one
/// answer ends it.
async fn exchange(
    network: &Network,
    peer: Result<Arc<Peer>, PeerError>,
    kept: &mut Option<BulkLink>,
    mut input: impl Stream<Item = AppendRequest> + Send + Unpin,
    outcomes: &mpsc::Sender<Outcome>,
) -> Result<(), PeerError> {
    // Before connecting: openraft waits inside this stream between attempts.
    let Some(first) = input.next().await else { return Ok(()) };
    let peer = peer?;
    let mut bulk = match kept.take().filter(|bulk| bulk.link.addr == peer.addr()) {
        Some(bulk) => bulk,
        None => BulkLink { link: network.connect(&peer, Lane::Bulk).await?, last_id: 0 },
    };
    if pipeline(network, &peer, &mut bulk, first, input, outcomes).await? {
        *kept = Some(bulk);
    }
    Ok(())
}

/// One connection while it is used: what was sent on it, and where the outcomes go.
struct Pipeline<'a> {
    network: &'a Network,
    peer: &'a Peer,
    outcomes: &'a mpsc::Sender<Outcome>,
    sent: Mutex<Sent>,
    something_sent: Notify,
}

/// Sends and receives; says whether the connection can be used again.
async fn pipeline(
    network: &Network,
    peer: &Peer,
    bulk: &mut BulkLink,
    first: AppendRequest,
    input: impl Stream<Item = AppendRequest> + Send + Unpin,
    outcomes: &mpsc::Sender<Outcome>,
) -> Result<bool, PeerError> {
    let BulkLink { link: Link { reader, writer, addr, .. }, last_id } = bulk;
    let (sent, something_sent) = (Mutex::default(), Notify::new());
    let pipeline = Pipeline { network, peer, outcomes, sent, something_sent };
    let write = pipeline.write(&mut **writer, last_id, first, input);
    let read = pipeline.read(reader);
    let watch = pipeline.silence();
    let moved = peer.moved(network, addr);
    tokio::pin!(write, read, watch, moved);
    let mut writing = true;
    loop {
        // Acknowledgements are bounded by what was written, so they cannot keep writing back for good.
        tokio::select! {
            biased;
            outcome = &mut read => return Ok(outcome? && !writing),
            outcome = &mut write, if writing => { outcome?; writing = false; }
            reason = &mut watch => return Err(reason),
            reason = &mut moved => return Err(PeerError::Moved(reason)),
        }
    }
}

impl Pipeline<'_> {
    fn sent(&self) -> MutexGuard<'_, Sent> {
        self.sent.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Sends requests until there are no more. `last_id` is that of the last frame sent on the connection.
    async fn write(
        &self,
        writer: &mut (dyn AsyncWrite + Send + Unpin),
        last_id: &mut u64,
        first: AppendRequest,
        input: impl Stream<Item = AppendRequest> + Send + Unpin,
    ) -> Result<(), PeerError> {
        let (mut input, mut next, mut is_busy) = (input.fuse(), Some(first), false);
        while let Some(request) = next {
            let mut frames = self.frame(&request, last_id).await;
            if is_busy
                && request.entries.is_empty()
                && let Ok(Some(following)) = timeout(COMMIT_WAITS, input.next()).await
            {
                frames.join(self.frame(&following, last_id).await);
            }
            is_busy = frames.remaining() >= BUSY_BYTES;
            frames.write_to(writer).await?;
            next = input.next().await;
        }
        self.sent().input_ended = true;
        self.something_sent.notify_one();
        Ok(())
    }

    /// The frame of the next request, which counts as sent from now on.
    async fn frame(&self, request: &AppendRequest, last_id: &mut u64) -> Parts {
        *last_id += 1;
        if is_planted("ack-before-quorum") {
            let last = request.entries.last().map(RaftEntry::log_id).or(request.prev_log_id);
            let _ = self.outcomes.send(Ok(Ok(last))).await;
        }
        let followed = (request.vote.leader_id.term, self.network.clocks().now());
        self.sent().sent(*last_id, followed);
        self.something_sent.notify_one();
        Parts::new(Kind::Append, *last_id, encode_append(request))
    }

    /// Receives acknowledgements until all requests have theirs. Says whether more may be sent on this connection: not
    /// after one that ends the stream.
    async fn read(&self, reader: &mut Reader) -> Result<bool, PeerError> {
        while self.is_owed_an_answer().await {
            let frame = reader.next(&[Kind::Ack]).await?;
            self.network.note_contact(self.peer);
            let answered = self.sent().answered();
            let Some((_, followed)) = answered.filter(|(id, _)| *id == frame.id) else {
                let expected = answered.map(|(id, _)| id);
                return Err(PeerError::OutOfOrder { found: frame.id, expected });
            };
            let response: Response = codec::decode(&frame.body)?;
            let result = self.network.appended_by(self.peer.id, response.into_append_result()?);
            let ends = result.is_err();
            if !matches!(result, Err(StreamAppendError::HigherVote(_))) {
                self.peer.note_followed(followed);
            }
            if !(is_planted("ack-before-quorum") && result.is_ok()) {
                // The receiver is polled with us; if it is gone, so are we.
                let _ = self.outcomes.send(Ok(result)).await;
            }
            if ends {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Returns once an answer is owed, or `false` if none is and no more requests will come.
    async fn is_owed_an_answer(&self) -> bool {
        loop {
            let (owed, input_ended) = self.sent().owed();
            if owed || input_ended {
                return owed;
            }
            self.something_sent.notified().await;
        }
    }

    /// Returns when the peer owes an answer, and nothing has come for too long.
    async fn silence(&self) -> PeerError {
        let mut tick = interval(SILENCE_MAX / 8);
        loop {
            tick.tick().await;
            if self.sent().silent_since.is_some_and(|since| since.elapsed() > SILENCE_MAX) {
                return PeerError::Silent { peer: self.peer.id, silence_max: SILENCE_MAX };
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::moment::Clocks;

    /// A leader that was stopped past its lease has an answer from before in its socket, and sends something at once.
    #[test]
    fn an_answer_counts_for_its_own_request_and_not_for_what_was_sent_since() {
        let (mut sent, clocks) = (Sent::default(), Clocks(Arc::new(platform::ManualClock::default())));
        sent.sent(1, (7, clocks.now()));
        let stopped = clocks.now();
        sent.sent(2, (7, clocks.now()));
        let (id, (term, at)) = sent.answered().unwrap();
        assert!((id, term) == (1, 7) && at <= stopped);
    }
}
