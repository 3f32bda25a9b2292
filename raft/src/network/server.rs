//! The peer listener, which accepts connections, performs the handshake and dispatches each lane's frames.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use futures_util::{FutureExt, StreamExt, stream};
use openraft::entry::RaftEntry;
use platform::{Connection, Listener};
use store::codec;
use store::{CheckpointDir, LogReader};
use tls::ChannelKey;
use tokio::io::AsyncWrite;
use tokio::sync::{Semaphore, mpsc};
use tokio::time::{sleep, timeout};
use tracing::{debug, error};

use super::auth::{self, AuthError};
use super::frame::{Frame, FrameError, FrameKind, FrameReader, OutboundFrames, describe_close};
use super::messages::{Hello, Lane, Mismatch, Request, Response, accepts_no_readers, decode_append};
use super::peer::Peer;
use super::respond::{AppendRejection, LeaderMonitor, Responder, check_term};
use super::snapshot::{self, SnapshotReceiver};
use super::state::{Alarm, Network};
use super::tls::AcceptError;
use crate::peer_handler::PeerHandler;
use crate::state::state_machine::RaftHandle;
use crate::types::{AppendRequest, AppendResult};
use crate::{NodeId, node_name};

/// Timeout for each step of an inbound handshake.
const HELLO_TIMEOUT: Duration = Duration::from_secs(2);
/// Maximum number of concurrent calls per connection. Reading pauses at the limit.
const CALLS_MAX: usize = 256;
/// Maximum number of append requests per connection that are queued for openraft.
const APPENDS_MAX: usize = 16;
/// Entries are rejected if they would leave less than this much space in the log.
const RESERVED_BYTES: u64 = 4 << 10;
/// Delay after a failed accept, which usually means that the process has too many open files.
const ACCEPT_BACKOFF: Duration = Duration::from_millis(50);

/// The state shared by all inbound connections.
struct Server {
    network: Arc<Network>,
    responder: Arc<Responder>,
    checkpoints: CheckpointDir,
    handler: Arc<dyn PeerHandler>,
}

/// Accepts and serves connections until the node stops.
pub(crate) async fn serve(
    network: Arc<Network>,
    listener: Box<dyn Listener>,
    raft: RaftHandle,
    reader: LogReader,
    checkpoints: CheckpointDir,
    handler: Arc<dyn PeerHandler>,
    monitor: Arc<dyn LeaderMonitor>,
) {
    let responder = Arc::new(Responder { raft, network: Arc::clone(&network), reader, monitor });
    let server = Arc::new(Server { network, responder, checkpoints, handler });
    let permits = Arc::new(Semaphore::new(platform::FileBudget::of_this_process().peers));
    loop {
        let permit = Arc::clone(&permits).acquire_owned().await.expect("the semaphore is never closed");
        match listener.accept().await {
            Ok(connection) => {
                let server = Arc::clone(&server);
                platform::spawn(async move {
                    server.serve_connection(connection).await;
                    drop(permit);
                });
            }
            Err(error) => {
                server.network.warn_throttled(format!("failed to accept a connection: {error}"));
                sleep(ACCEPT_BACKOFF).await;
            }
        }
    }
}

impl Server {
    /// Authenticates the caller if this node has a secret. Returns `None` if the caller is rejected, and
    /// `Some(None)` if no authentication is required.
    async fn authenticate(
        &self,
        reader: &mut FrameReader,
        writer: &mut (dyn AsyncWrite + Send + Unpin),
        channel: Option<&ChannelKey>,
        from: &SocketAddr,
    ) -> Option<Option<NodeId>> {
        let network = &self.network;
        let Some(secret) = &network.secret else { return Some(None) };
        // Plaintext is accepted only with `peerSecretOptional`, from a node that has no secret yet.
        let Some(channel) = channel else { return Some(None) };
        let authenticating = auth::authenticate_as_listener(
            &network.platform,
            (secret, channel),
            network.node,
            reader,
            writer,
        );
        let reason = match timeout(HELLO_TIMEOUT, authenticating).await {
            Ok(Ok(node)) => return Some(Some(node)),
            // The caller has the wrong address, which is not an authentication failure.
            Ok(Err(AuthError::WrongNode(expected))) => {
                let mismatch = Mismatch::Node { expected, ours: network.node };
                network.warn_throttled(format!("rejected {}: {mismatch}", from.ip()));
                reject(writer, &mismatch).await;
                return None;
            }
            Ok(Err(reason)) => reason.to_string(),
            Err(_) => format!("timed out after {HELLO_TIMEOUT:?}"),
        };
        network.warn_throttled(format!("dropped {}: authentication failed: {reason}", from.ip()));
        // This reveals nothing to an outsider, and tells a misconfigured member what to fix.
        reject(writer, &"this group requires authentication with its peerSecret").await;
        None
    }

    async fn serve_connection(&self, connection: Connection) {
        let (network, from) = (&self.network, connection.peer);
        let opened = match timeout(HELLO_TIMEOUT, network.secure_inbound(connection)).await {
            Ok(Ok(opened)) => opened,
            Ok(Err(AcceptError::Silent)) | Err(_) => return debug!(%from, "the connection sent no data"),
            Ok(Err(reason)) => return network.warn_throttled(format!("dropped {}: {reason}", from.ip())),
        };
        let (Connection { reader, mut writer, .. }, channel) = opened;
        let mut reader = FrameReader::new(reader);
        let authenticated = self.authenticate(&mut reader, &mut *writer, channel.as_ref(), &from).await;
        let Some(authenticated) = authenticated else { return };
        let hello: Hello =
            match timeout(HELLO_TIMEOUT, reader.next(&[FrameKind::Hello, FrameKind::Challenge])).await {
                Ok(Ok(frame)) if frame.kind == FrameKind::Challenge => {
                    let reason = "the caller requires authentication, but this node has no peerSecret";
                    network.warn_throttled(format!("rejected {}: {reason}", from.ip()));
                    return reject(&mut *writer, &reason).await;
                }
                Ok(Ok(frame)) => match codec::decode::<Hello>(&frame.body) {
                    Ok(hello) => hello,
                    Err(error) => {
                        if error.is_unsupported() {
                            // Tell a node with an incompatible build why it is rejected.
                            reject(&mut *writer, &error).await;
                        }
                        return network
                            .warn_throttled(format!("dropped {}: invalid handshake: {error}", from.ip()));
                    }
                },
                Ok(Err(FrameError::Io(_))) => return debug!(%from, "the connection sent no data"),
                Ok(Err(error)) => return network.warn_throttled(format!("dropped {}: {error}", from.ip())),
                Err(_) => {
                    return network.warn_throttled(format!(
                        "dropped {}: no handshake within {HELLO_TIMEOUT:?}",
                        from.ip()
                    ));
                }
            };
        if authenticated.is_some_and(|authenticated| authenticated != hello.from) {
            return network.warn_throttled(format!(
                "dropped {}: it authenticated as a different node than its handshake names",
                from.ip()
            ));
        }
        let ours = network.hello(hello.from, hello.lane);
        if let Err(mismatch) = hello.check(&ours) {
            let text = format!("rejected {} from {}: {mismatch}", node_name(hello.from), from.ip());
            match mismatch {
                // Raise alarms only for members, since an outsider could invent any number of ids.
                Mismatch::GroupId { .. } | Mismatch::OldBuild { .. }
                    if network.peer(hello.from).is_some() =>
                {
                    network.raise_alarm(Alarm::Peer(hello.from), text);
                }
                _ => network.warn_throttled(text),
            }
            return reject(&mut *writer, &mismatch).await;
        }
        if hello.lane == Lane::Roster {
            return network.serve_roster_lane((&hello, &ours), &*self.handler, reader, &mut *writer).await;
        }
        let peer = match network.identify(&hello) {
            Ok(peer) => peer,
            Err(reason) => {
                network.warn_throttled(format!("rejected {}: {reason}", from.ip()));
                return reject(&mut *writer, &reason).await;
            }
        };
        tokio::select! {
            biased;
            () = network.dismissed(&peer, &hello) => {}
            () = self.serve_peer(&peer, (&hello, &ours), reader, writer) => {}
        }
    }

    /// Completes the handshake with an identified peer, and serves its lane.
    async fn serve_peer(
        &self,
        peer: &Arc<Peer>,
        (hello, ours): (&Hello, &Hello),
        reader: FrameReader,
        mut writer: Box<dyn AsyncWrite + Send + Unpin>,
    ) {
        let network = &self.network;
        // Send the welcome even to a rolled-back node, because that is how it finds out.
        let rollback_check =
            network.check_for_rollback(peer, hello, ours, &ours.record_of_peer.without_progress());
        if rollback_check.is_ok() {
            network.record_handshake(peer, hello).await;
        }
        let welcome = match codec::encode(ours) {
            Ok(welcome) => OutboundFrames::new(FrameKind::Welcome, 0, [Bytes::from(welcome)]),
            Err(error) => {
                return network.warn_throttled(format!(
                    "failed to encode the handshake for {}: {error}",
                    node_name(peer.id)
                ));
            }
        };
        let outcome = match welcome.write_to(&mut *writer).await {
            Err(error) => Err(error.into()),
            Ok(()) if rollback_check.is_err() => return,
            Ok(()) if hello.lane == Lane::Replication => self.serve_replication(peer, reader, writer).await,
            Ok(()) => self.serve_calls(peer, hello.lane, reader, writer).await,
        };
        network.record_disconnect(peer.id);
        match outcome {
            Ok(()) => {}
            Err(FrameError::Io(_)) => {
                debug!(peer = node_name(peer.id), lane = ?hello.lane, "connection closed");
            }
            Err(error) => {
                network.warn_throttled(format!(
                    "dropped the {:?} connection from {}: {}",
                    hello.lane,
                    node_name(peer.id),
                    describe_close(&error)
                ));
            }
        }
    }

    /// Rejects a request that the log has no space for, after appending the entries that do fit. Otherwise a batch of
    /// several small segments could be rejected forever by a disk that never counts as full.
    ///
    /// `queued_index` is the last log index that this stream has accepted.
    async fn require_space(
        &self,
        mut request: AppendRequest,
        queued_index: &mut Option<u64>,
    ) -> Result<AppendRequest, AppendRejection> {
        let log = &self.responder.reader;
        let Some(end) = request.entries.last().and_then(|entry| Some(entry.sealed()?.header.end())) else {
            return Ok(request);
        };
        // A probe beyond the end of the log needs no space, however far ahead it is. Its conflict gets this node a snapshot.
        let last_index = log.last().map(|last| last.log_index).max(*queued_index);
        if request.prev_log_id.map(|id| id.index) > last_index {
            let probe = AppendRequest { entries: Vec::new(), ..request };
            if self.responder.raft.append_entries(probe).await.is_ok_and(|response| response.is_conflict()) {
                return Ok(request);
            }
        }
        *queued_index = request.entries.last().map(|entry| entry.log_id().index);
        let (appended, left) = (
            log.ends().appended.0,
            log.capacity_toward(store::CommitlogOffset(end.0.saturating_add(RESERVED_BYTES))),
        );
        let Err(rejection) = check_space(end.0, appended, left) else { return Ok(request) };
        let ends = request.entries.iter().map_while(|entry| Some(entry.sealed()?.header.end().0));
        let fitting = ends.take_while(|end| check_space(*end, appended, left).is_ok()).count();
        if fitting > 0 {
            request.entries.truncate(fitting);
            // The leader gets no acknowledgment, and sends them again.
            let _ = self.responder.raft.append_entries(request).await;
        }
        Err(rejection)
    }

    /// The follower's side of replication: passes append requests to openraft and acknowledges them in order.
    async fn serve_replication(
        &self,
        peer: &Peer,
        mut reader: FrameReader,
        mut writer: Box<dyn AsyncWrite + Send + Unpin>,
    ) -> Result<(), FrameError> {
        let (requests, receiver) = mpsc::channel::<AppendRequest>(APPENDS_MAX);
        let input = stream::unfold(receiver, |mut receiver| async move {
            receiver.recv().await.map(|request| (request, receiver))
        });
        let outcomes = self.responder.raft.stream_append(input);
        tokio::pin!(outcomes);
        let leader_can_defer = AtomicBool::new(false);
        let read = async {
            let mut queued_index = None;
            loop {
                let frame = reader.next(&[FrameKind::Append]).await?;
                self.network.record_contact(peer);
                leader_can_defer.store(accepts_no_readers(&frame.body), Ordering::Relaxed);
                let request = decode_append(frame.body)?;
                self.responder.check_append(&request)?;
                self.network.record_leader_contact(&request.vote);
                let request = self.require_space(request, &mut queued_index).await?;
                if requests.send(request).await.is_err() {
                    return Ok(()); // openraft has ended the stream; the writer still sends its last result
                }
            }
        };
        let write = async {
            let mut id = 0;
            while let Some(outcome) = outcomes.next().await {
                let mut ends_stream = false;
                let can_wait = leader_can_defer.load(Ordering::Relaxed) && !self.handler.has_readers();
                id += 1;
                let mut frames = ack_frame(id, outcome, can_wait, &mut ends_stream);
                // Batch all results that are ready into one write.
                while !ends_stream {
                    let Some(Some(outcome)) = outcomes.next().now_or_never() else { break };
                    id += 1;
                    frames.append(ack_frame(id, outcome, can_wait, &mut ends_stream));
                }
                frames.write_to(&mut *writer).await?;
                if ends_stream {
                    break;
                }
            }
            Ok(())
        };
        tokio::pin!(read, write);
        // Writes have priority. They cannot starve reads, because each acknowledgment needs an earlier
        // request.
        tokio::select! {
            biased;
            outcome = &mut write => outcome,
            outcome = &mut read => match outcome {
                Ok(()) => write.await,
                Err(error) => Err(error),
            },
        }
    }

    /// Serves a call lane, running each call in its own task.
    async fn serve_calls(
        &self,
        peer: &Arc<Peer>,
        lane: Lane,
        mut reader: FrameReader,
        mut writer: Box<dyn AsyncWrite + Send + Unpin>,
    ) -> Result<(), FrameError> {
        let permits = Arc::new(Semaphore::new(CALLS_MAX));
        let incoming = Arc::new(SnapshotReceiver::default());
        let (responses, mut receiver) = mpsc::channel::<OutboundFrames>(CALLS_MAX);
        let mut tasks = tokio::task::JoinSet::new();
        let in_order = (lane == Lane::Ordered).then(|| peer.incoming_ordered.accept());
        let read = async {
            loop {
                let permit =
                    Arc::clone(&permits).acquire_owned().await.expect("the semaphore is never closed");
                let frame = reader.next(&[FrameKind::Call, FrameKind::AppCall, FrameKind::Snapshot]).await?;
                self.network.record_contact(peer);
                if in_order.is_some_and(|connection| !peer.incoming_ordered.admit(connection)) {
                    return Ok(()); // a newer connection has replaced this one
                }
                while tasks.try_join_next().is_some() {} // reap finished tasks
                let work = self.start_call(peer.id, frame, &incoming)?;
                let responses = responses.clone();
                tasks.spawn(platform::in_current_group(async move {
                    let _ = responses.send(work.await).await; // the connection may have closed
                    drop(permit);
                }));
            }
            #[expect(unreachable_code, reason = "gives the block its type")]
            Ok::<(), FrameError>(())
        };
        // Writes have priority. They cannot starve reads, because each response needs an earlier request.
        tokio::select! {
            biased;
            outcome = write_responses(&mut *writer, &mut receiver) => outcome,
            outcome = read => outcome,
        }
    }

    /// Starts one call, and returns a future for its response frame.
    ///
    /// # Errors
    /// If the frame cannot be decoded.
    fn start_call(
        &self,
        from: NodeId,
        frame: Frame,
        incoming: &Arc<SnapshotReceiver>,
    ) -> Result<BoxFuture<'static, OutboundFrames>, FrameError> {
        let Frame { kind, id, body } = frame;
        match kind {
            FrameKind::AppCall => {
                let response = self.handler.call(from, body);
                Ok(Box::pin(async move { app_response_frame(id, response.await) }))
            }
            FrameKind::Snapshot => self.start_chunk(id, body, Arc::clone(incoming)),
            _ => {
                let request: Request = codec::decode(&body)?;
                let responder = Arc::clone(&self.responder);
                Ok(Box::pin(async move { response_frame(id, &responder.respond(from, request).await) }))
            }
        }
    }

    /// Starts processing one snapshot chunk.
    fn start_chunk(
        &self,
        id: u64,
        body: Bytes,
        incoming: Arc<SnapshotReceiver>,
    ) -> Result<BoxFuture<'static, OutboundFrames>, FrameError> {
        let (chunk, bytes) = snapshot::decode_chunk(body)?;
        let term = chunk.term();
        let allowed = check_term(&self.responder.raft, term).map_err(AppendRejection::from);
        let allowed = allowed.and_then(|()| Ok(self.network.may_acknowledge(term)?));
        if let Err(rejection) = allowed {
            let frame = response_frame(id, &Response::Rejected(rejection.to_string()));
            return Ok(Box::pin(std::future::ready(frame)));
        }
        let (raft, dir) = (self.responder.raft.clone(), self.checkpoints.clone());
        let tasks = self.network.platform.tasks.clone();
        Ok(Box::pin(
            async move { response_frame(id, &incoming.receive(&tasks, &raft, &dir, chunk, bytes).await) },
        ))
    }
}

/// Writes responses as they complete, batching those that are ready.
async fn write_responses(
    writer: &mut (dyn AsyncWrite + Send + Unpin),
    responses: &mut mpsc::Receiver<OutboundFrames>,
) -> Result<(), FrameError> {
    while let Some(mut frames) = responses.recv().await {
        while let Ok(more) = responses.try_recv() {
            frames.append(more);
        }
        frames.write_to(writer).await?;
    }
    Ok(())
}

/// Checks that the log has space for entries that end at commitlog offset `end`. Offsets are the same on
/// every node, so this includes entries that are still queued for the log, and excludes those that are
/// resent.
///
/// # Errors
/// If there is not enough space. A failed write would stop this node, whereas the leader retries after a
/// rejection.
fn check_space(end: u64, appended: u64, space_left: Option<u64>) -> Result<(), AppendRejection> {
    let bytes = end.saturating_sub(appended);
    match space_left {
        Some(left) if bytes > 0 && bytes + RESERVED_BYTES > left => {
            Err(AppendRejection::NoSpace { bytes, left })
        }
        _ => Ok(()),
    }
}

/// Tells the caller why its connection is rejected.
async fn reject(writer: &mut (dyn AsyncWrite + Send + Unpin), reason: &(dyn std::fmt::Display + Sync)) {
    let rejection = OutboundFrames::new(FrameKind::Rejection, 0, [Bytes::from(reason.to_string())]);
    let _ = timeout(HELLO_TIMEOUT, rejection.write_to(writer)).await; // best effort
}

fn response_frame(id: u64, response: &Response) -> OutboundFrames {
    OutboundFrames::new(FrameKind::Response, id, [response.to_bytes()])
}

/// Frames an application response. An oversized one is replaced by an empty body, which is never a valid
/// response.
fn app_response_frame(id: u64, bytes: Bytes) -> OutboundFrames {
    let limit = FrameKind::AppResponse.body_bytes_max();
    if bytes.len() > limit {
        error!(bytes = bytes.len(), limit, "the response to a peer's call exceeds the size limit");
        return OutboundFrames::new(FrameKind::AppResponse, id, []);
    }
    OutboundFrames::new(FrameKind::AppResponse, id, [bytes])
}

/// Frames an acknowledgment, and sets `ends_stream` if it is the last one. `can_wait` lets the leader defer
/// the commit index.
fn ack_frame<E: ToString>(
    id: u64,
    outcome: Result<AppendResult, E>,
    can_wait: bool,
    ends_stream: &mut bool,
) -> OutboundFrames {
    *ends_stream = !matches!(outcome, Ok(Ok(_)));
    let response = match outcome {
        Ok(Ok(last)) if can_wait => Response::AppendedNoReaders(last.map(Into::into)),
        Ok(result) => Response::from(result),
        Err(fatal) => Response::Rejected(fatal.to_string()),
    };
    OutboundFrames::new(FrameKind::Ack, id, [response.to_bytes()])
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A new leader resends entries that its followers already have, to get its first entry committed.
    #[test]
    fn a_full_disk_accepts_a_request_that_is_mostly_resent_entries() {
        let (appended, left) = (1_000_000, Some(10_000));
        assert!(check_space(appended + 48, appended, left).is_ok());
        assert!(check_space(appended, appended, Some(0)).is_ok());
        assert!(check_space(appended + 9_000, appended, left).is_err());
        assert!(check_space(appended + 9_000, appended, None).is_ok());
    }
}
