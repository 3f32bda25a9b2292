//! The listening side: handshakes, and what each lane's frames are handed to.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::{FutureExt, StreamExt, stream};
use platform::{Connection, Listener};
use store::codec;
use store::{CheckpointDir, LogReader};
use tls::ChannelKey;
use tokio::io::AsyncWrite;
use tokio::sync::{Semaphore, mpsc};
use tokio::time::{sleep, timeout};
use tracing::{debug, error};

use super::forms::{Hello, Lane, Mismatch, Request, Response, decode_append};
use super::frame::{Frame, FrameError, Kind, Parts, Reader, ended};
use super::hide::NotOpen;
use super::peer::Peer;
use super::proof::{self, ProofError};
use super::respond::{AppendRefusal, KnowsLeaders, Responder, check_term};
use super::snapshot::{self, Incoming};
use super::state::{Alarm, Network};
use crate::peer_handler::{BoxFuture, PeerHandler};
use crate::state::state_machine::RaftHandle;
use crate::types::{AppendRequest, AppendResult};
use crate::{NodeId, node_name};

/// A caller has this long to introduce itself.
const HELLO_TIMEOUT: Duration = Duration::from_secs(2);
/// Connections at a time, strangers included.
const CONNECTIONS_MAX: usize = 1024;
/// Calls of one connection that may be at work at a time; then it is not read further.
const CALLS_MAX: usize = 256;
/// Append requests of one connection between the socket and raft.
const APPENDS_MAX: usize = 16;
/// Entries are refused while the log takes no more than this beside them.
const ROOM_KEPT_BYTES: u64 = 4 << 10;
/// After a failed accept, which mostly means that there are too many open files.
const ACCEPT_PAUSE: Duration = Duration::from_millis(50);

/// What a connection is served with.
struct Server {
    network: Arc<Network>,
    responder: Arc<Responder>,
    checkpoints: CheckpointDir,
    handler: Arc<dyn PeerHandler>,
}

/// Accepts and serves until the node's runtime ends.
pub(crate) async fn serve(
    network: Arc<Network>,
    listener: Box<dyn Listener>,
    raft: RaftHandle,
    reader: LogReader,
    checkpoints: CheckpointDir,
    handler: Arc<dyn PeerHandler>,
    leaders: Arc<dyn KnowsLeaders>,
) {
    let responder = Arc::new(Responder { raft, network: Arc::clone(&network), reader, leaders });
    let server = Arc::new(Server { network, responder, checkpoints, handler });
    let room = Arc::new(Semaphore::new(CONNECTIONS_MAX));
    loop {
        let permit = Arc::clone(&room).acquire_owned().await.expect("the semaphore is never closed");
        match listener.accept().await {
            Ok(connection) => {
                let server = Arc::clone(&server);
                platform::spawn(async move {
                    server.connection(connection).await;
                    drop(permit);
                });
            }
            Err(error) => {
                server.network.complain(format!("cannot accept a connection: {error}"));
                sleep(ACCEPT_PAUSE).await;
            }
        }
    }
}

impl Server {
    /// Lets nobody in who does not know the secret, if there is one. `Some` with who proved itself, if proof is wanted.
    async fn prove(
        &self,
        reader: &mut Reader,
        writer: &mut (dyn AsyncWrite + Send + Unpin),
        channel: Option<&ChannelKey>,
        from: &SocketAddr,
    ) -> Option<Option<NodeId>> {
        let network = &self.network;
        let Some(secret) = &network.secret else { return Some(None) };
        // One that speaks TLS has the secret.
        let may_say_hello = network.secret_is_optional && channel.is_none();
        if may_say_hello && timeout(HELLO_TIMEOUT, reader.begins_with(Kind::Hello)).await == Ok(true) {
            return Some(None);
        }
        let proving =
            proof::prove_as_listener(&network.platform, (secret, channel), network.node, reader, writer);
        let reason = match timeout(HELLO_TIMEOUT, proving).await {
            Ok(Ok(node)) => return Some(Some(node)),
            // The caller's address list is wrong, not its secret.
            Ok(Err(ProofError::Wanted(asked))) => {
                let mismatch = Mismatch::Node { asked, ours: network.node };
                network.complain(format!("refused {}: {mismatch}", from.ip()));
                refuse(writer, &mismatch).await;
                return None;
            }
            Ok(Err(reason)) => reason.to_string(),
            Err(_) => format!("no proof within {HELLO_TIMEOUT:?}"),
        };
        network.complain(format!("dropped {}: no proof of membership: {reason}", from.ip()));
        // A stranger learns nothing but this; a member without its secret learns what to do.
        refuse(writer, &"the members of this group prove that they know its peerSecret").await;
        None
    }

    async fn connection(&self, connection: Connection) {
        let (network, from) = (&self.network, connection.peer);
        let opened = match timeout(HELLO_TIMEOUT, network.open(connection)).await {
            Ok(Ok(opened)) => opened,
            Ok(Err(NotOpen::Silent)) | Err(_) => return debug!(%from, "a connection without a word"),
            Ok(Err(reason)) => return network.complain(format!("dropped {}: {reason}", from.ip())),
        };
        let (Connection { reader, mut writer, .. }, channel) = opened;
        let mut reader = Reader::new(reader);
        let proved = self.prove(&mut reader, &mut *writer, channel.as_ref(), &from).await;
        let Some(proved) = proved else { return };
        let hello: Hello = match timeout(HELLO_TIMEOUT, reader.next(&[Kind::Hello, Kind::Challenge])).await {
            Ok(Ok(frame)) if frame.kind == Kind::Challenge => {
                let reason = "this node has no peerSecret, and the caller wants proof of it";
                network.complain(format!("refused {}: {reason}", from.ip()));
                return refuse(&mut *writer, &reason).await;
            }
            Ok(Ok(frame)) => match codec::decode::<Hello>(&frame.body) {
                Ok(hello) => hello,
                Err(error) => {
                    if error.is_foreign() {
                        // A node of another build is to know why.
                        refuse(&mut *writer, &error).await;
                    }
                    return network.complain(format!("dropped {}: bad hello: {error}", from.ip()));
                }
            },
            Ok(Err(FrameError::Io(_))) => return debug!(%from, "a connection without a word"),
            Ok(Err(error)) => return network.complain(format!("dropped {}: {error}", from.ip())),
            Err(_) => {
                return network.complain(format!("dropped {}: no hello within {HELLO_TIMEOUT:?}", from.ip()));
            }
        };
        if proved.is_some_and(|proved| proved != hello.from) {
            return network.complain(format!("dropped {}: it proved another name than it has", from.ip()));
        }
        let ours = network.hello(hello.from, hello.lane);
        if let Err(mismatch) = hello.check(&ours) {
            let text = format!("refused {} from {}: {mismatch}", node_name(hello.from), from.ip());
            match mismatch {
                // Of members only: a stranger could make up names without end.
                Mismatch::GroupId { .. } if network.peer(hello.from).is_some() => {
                    network.raise_alarm(Alarm::Peer(hello.from), text);
                }
                _ => network.complain(text),
            }
            return refuse(&mut *writer, &mismatch).await;
        }
        let Some(peer) = network.peer(hello.from) else {
            let reason = format!("{} is not known to {}", node_name(hello.from), node_name(ours.from));
            network.complain(format!("refused {}: {reason}", from.ip()));
            return refuse(&mut *writer, &reason).await;
        };
        // The welcome goes out even to a node that has stepped back: it learns from it that it has.
        let compared = network.compare(&peer, &hello, &ours, &ours.remembers.of_its_life());
        if compared.is_ok() {
            network.met(&peer, &hello).await;
        }
        let welcome = match codec::encode(&ours) {
            Ok(welcome) => Parts::new(Kind::Welcome, 0, [Bytes::from(welcome)]),
            Err(error) => return network.complain(format!("cannot greet {}: {error}", node_name(peer.id))),
        };
        let outcome = match welcome.write_to(&mut *writer).await {
            Err(error) => Err(error.into()),
            Ok(()) if compared.is_err() => return,
            Ok(()) if hello.lane == Lane::Bulk => self.bulk(&peer, reader, writer).await,
            Ok(()) => self.calls(&peer, hello.lane, reader, writer).await,
        };
        network.lost(peer.id);
        match outcome {
            Ok(()) => {}
            Err(FrameError::Io(_)) => {
                debug!(peer = node_name(peer.id), lane = ?hello.lane, "connection ended");
            }
            Err(error) => {
                network.complain(format!(
                    "dropped {:?} connection of {}: {}",
                    hello.lane,
                    node_name(peer.id),
                    ended(&error)
                ));
            }
        }
    }

    /// Hands entries to raft, and answers in order.
    async fn bulk(
        &self,
        peer: &Peer,
        mut reader: Reader,
        mut writer: Box<dyn AsyncWrite + Send + Unpin>,
    ) -> Result<(), FrameError> {
        let (requests, receiver) = mpsc::channel::<AppendRequest>(APPENDS_MAX);
        let input = stream::unfold(receiver, |mut receiver| async move {
            receiver.recv().await.map(|request| (request, receiver))
        });
        let outcomes = self.responder.raft.stream_append(input);
        tokio::pin!(outcomes);
        let read = async {
            loop {
                let frame = reader.next(&[Kind::Append]).await?;
                self.network.note_contact(peer);
                let request = decode_append(frame.body)?;
                self.responder.check_append(&request)?;
                self.network.note_leader(&request.vote);
                if let Some(last) = request.entries.last().and_then(|entry| entry.sealed()) {
                    let log = &self.responder.reader;
                    check_room(last.head.end().0, log.ends().appended.0, log.room_left())?;
                }
                if requests.send(request).await.is_err() {
                    return Ok(()); // raft has ended the stream; its last answer is on its way
                }
            }
        };
        let write = async {
            let mut id = 0;
            while let Some(outcome) = outcomes.next().await {
                let mut ends = false;
                id += 1;
                let mut frames = ack(id, outcome, &mut ends);
                // What is ready goes in the same write.
                while !ends {
                    let Some(Some(outcome)) = outcomes.next().now_or_never() else { break };
                    id += 1;
                    frames.join(ack(id, outcome, &mut ends));
                }
                frames.write_to(&mut *writer).await?;
                if ends {
                    break;
                }
            }
            Ok(())
        };
        tokio::pin!(read, write);
        // Answers are bounded by what was read, so they cannot keep reading back for good.
        tokio::select! {
            biased;
            outcome = &mut write => outcome,
            outcome = &mut read => match outcome {
                Ok(()) => write.await,
                Err(error) => Err(error),
            },
        }
    }

    /// Answers calls, each in a task of its own.
    async fn calls(
        &self,
        peer: &Arc<Peer>,
        lane: Lane,
        mut reader: Reader,
        mut writer: Box<dyn AsyncWrite + Send + Unpin>,
    ) -> Result<(), FrameError> {
        let room = Arc::new(Semaphore::new(CALLS_MAX));
        let incoming = Arc::new(Incoming::default());
        let (answers, mut receiver) = mpsc::channel::<Parts>(CALLS_MAX);
        let mut tasks = tokio::task::JoinSet::new();
        let in_order = (lane == Lane::Ordered).then(|| peer.incoming_ordered.accept());
        let read = async {
            loop {
                let permit = Arc::clone(&room).acquire_owned().await.expect("the semaphore is never closed");
                let frame = reader.next(&[Kind::Call, Kind::AppCall, Kind::Snapshot]).await?;
                self.network.note_contact(peer);
                if in_order.is_some_and(|connection| !peer.incoming_ordered.may_take(connection)) {
                    return Ok(()); // a younger connection has replaced this one
                }
                while tasks.try_join_next().is_some() {} // only to forget those that are done
                let work = self.start_call(peer.id, frame, &incoming)?;
                let answers = answers.clone();
                tasks.spawn(platform::of_group(async move {
                    let _ = answers.send(work.await).await; // without a connection there is nobody to answer
                    drop(permit);
                }));
            }
            #[expect(unreachable_code, reason = "gives the block its type")]
            Ok::<(), FrameError>(())
        };
        // Answers are bounded by what was read, so they cannot keep reading back for good.
        tokio::select! {
            biased;
            outcome = write_answers(&mut *writer, &mut receiver) => outcome,
            outcome = read => outcome,
        }
    }

    /// Takes one call. The future gives its answer.
    ///
    /// # Errors
    /// If the frame cannot be read.
    fn start_call(
        &self,
        from: NodeId,
        frame: Frame,
        incoming: &Arc<Incoming>,
    ) -> Result<BoxFuture<'static, Parts>, FrameError> {
        let Frame { kind, id, body } = frame;
        match kind {
            Kind::AppCall => {
                let answer = self.handler.call(from, body);
                Ok(Box::pin(async move { app_answer(id, answer.await) }))
            }
            Kind::Snapshot => self.start_piece(id, body, Arc::clone(incoming)),
            _ => {
                let request: Request = codec::decode(&body)?;
                let responder = Arc::clone(&self.responder);
                Ok(Box::pin(async move { answer(id, &responder.respond(from, request).await) }))
            }
        }
    }

    /// Takes one piece of a snapshot.
    fn start_piece(
        &self,
        id: u64,
        body: Bytes,
        incoming: Arc<Incoming>,
    ) -> Result<BoxFuture<'static, Parts>, FrameError> {
        let (piece, bytes) = snapshot::decode_piece(body)?;
        let term = piece.term();
        let allowed = check_term(&self.responder.raft, term).map_err(AppendRefusal::from);
        let allowed = allowed.and_then(|()| Ok(self.network.may_acknowledge(term)?));
        if let Err(refusal) = allowed {
            let refused = answer(id, &Response::Refused(refusal.to_string()));
            return Ok(Box::pin(std::future::ready(refused)));
        }
        let (raft, dir) = (self.responder.raft.clone(), self.checkpoints.clone());
        let tasks = self.network.platform.tasks.clone();
        Ok(Box::pin(async move { answer(id, &incoming.take(&tasks, &raft, &dir, piece, bytes).await) }))
    }
}

/// Writes answers as they come, and those that are ready in the same write.
async fn write_answers(
    writer: &mut (dyn AsyncWrite + Send + Unpin),
    answers: &mut mpsc::Receiver<Parts>,
) -> Result<(), FrameError> {
    while let Some(mut frames) = answers.recv().await {
        while let Ok(more) = answers.try_recv() {
            frames.join(more);
        }
        frames.write_to(writer).await?;
    }
    Ok(())
}

/// Checks that the log has room for entries that end at commitlog offset `end`. Offsets are the same on every node, so this also accounts
/// for entries that are still on their way into the log, and does not count those that are sent again.
///
/// # Errors
/// If it has none: a write that fails would end this node, and a leader that is refused tries again.
fn check_room(end: u64, appended: u64, room_left: Option<u64>) -> Result<(), AppendRefusal> {
    let bytes = end.saturating_sub(appended);
    match room_left {
        Some(left) if bytes > 0 && bytes + ROOM_KEPT_BYTES > left => {
            Err(AppendRefusal::NoRoom { bytes, left })
        }
        _ => Ok(()),
    }
}

/// Says why there will be no connection.
async fn refuse(writer: &mut (dyn AsyncWrite + Send + Unpin), reason: &(dyn std::fmt::Display + Sync)) {
    let refusal = Parts::new(Kind::Refusal, 0, [Bytes::from(reason.to_string())]);
    let _ = timeout(HELLO_TIMEOUT, refusal.write_to(writer)).await; // it is refused either way
}

fn answer(id: u64, response: &Response) -> Parts {
    Parts::new(Kind::Answer, id, [response.to_bytes()])
}

/// The application keeps to the limit; one that does not gets its caller an empty answer, which is none of its own.
fn app_answer(id: u64, bytes: Bytes) -> Parts {
    let limit = Kind::AppAnswer.body_bytes_max();
    if bytes.len() > limit {
        error!(bytes = bytes.len(), limit, "the answer to a peer's call exceeds the limit");
        return Parts::new(Kind::AppAnswer, id, []);
    }
    Parts::new(Kind::AppAnswer, id, [bytes])
}

/// One acknowledgement; sets `ends` if none follows.
fn ack<E: ToString>(id: u64, outcome: Result<AppendResult, E>, ends: &mut bool) -> Parts {
    let response = match outcome {
        Ok(result) => Response::from(result),
        Err(fatal) => Response::Refused(fatal.to_string()),
    };
    *ends = !matches!(response, Response::Appended(_));
    Parts::new(Kind::Ack, id, [response.to_bytes()])
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A new leader resends what its followers have, to get its first entry committed.
    #[test]
    fn a_full_disk_takes_a_request_of_which_only_a_small_part_is_new() {
        let (appended, left) = (1_000_000, Some(10_000));
        assert!(check_room(appended + 48, appended, left).is_ok());
        assert!(check_room(appended, appended, Some(0)).is_ok());
        assert!(check_room(appended + 9_000, appended, left).is_err());
        assert!(check_room(appended + 9_000, appended, None).is_ok());
    }
}
