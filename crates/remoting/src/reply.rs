//! The interface to the application: [`Handler`] receives requests, and [`Responder`] sends their replies.

use std::any::Any;
use std::sync::Arc;

use bytes::Bytes;
use protocol::{Command, FrameError, Language, code};
use tokio::sync::oneshot;

use crate::budget::Permit;
use crate::connection::Connection;
use crate::outbox::Frame;
use crate::shared::READ_BYTES;

/// A body of this size costs about as much as its request, which is counted already.
const UNCOUNTED_BYTES_MAX: usize = 256;

/// Handles the requests that a server or client receives.
pub trait Handler: Send + Sync + 'static {
    /// Handles one request, in arrival order. It runs on the read task, so it must not block; longer work
    /// must be spawned or queued. The reply goes through `responder`, now or later.
    fn on_request(&self, connection: &Arc<Connection>, request: Command, responder: Responder);

    /// Handles all requests from one socket read, in arrival order. Override it to process related requests
    /// as a batch.
    fn on_requests(&self, connection: &Arc<Connection>, requests: Vec<(Command, Responder)>) {
        for (request, responder) in requests {
            self.on_request(connection, request, responder);
        }
    }

    /// Handles the responses from one socket read that no [`Connection::call`] is waiting for, in arrival
    /// order.
    fn on_responses(&self, _connection: &Arc<Connection>, responses: Vec<Command>) {
        for response in responses {
            tracing::debug!(
                opaque = response.opaque,
                code = response.code,
                "dropping a response that no call is waiting for"
            );
        }
    }

    /// The connection to which this handler relays its input. Reading pauses while that connection's write
    /// queue is full, and a large response counts against the shared limits until its body is dropped.
    fn relays_to(&self) -> Option<&Connection> {
        None
    }

    /// Called when a connection opens, before its first request.
    fn on_open(&self, _connection: &Arc<Connection>) {}

    /// Called when a connection has closed, after its last request. There is one call for each `on_open`.
    fn on_close(&self, _connection: &Arc<Connection>) {}
}

/// A response and the bytes that follow it on the wire.
#[derive(Debug)]
pub struct Reply {
    /// Code, remark, ext fields, and the first part of the body.
    pub head: Command,
    /// The rest of the body, written after `head.body` without being copied.
    pub chunks: Vec<Bytes>,
    /// How many bytes of `chunks` cost no memory of their own, such as parts of a mapped file.
    pub shared_bytes: usize,
}

impl Reply {
    /// A reply with a single chunk that costs no memory of its own.
    pub fn sharing(head: Command, chunk: Bytes) -> Self {
        Self { head, shared_bytes: chunk.len(), chunks: vec![chunk] }
    }

    /// The size of the whole body.
    pub fn body_bytes(&self) -> usize {
        self.head.body.len() + self.chunks.iter().map(Bytes::len).sum::<usize>()
    }
}

impl From<Command> for Reply {
    fn from(head: Command) -> Self {
        Self { head, chunks: Vec::new(), shared_bytes: 0 }
    }
}

/// Sends the reply to one request. If it is dropped instead, the peer gets no response.
///
/// It holds the request's share of the connection's in-flight limits, so leaking responders eventually blocks
/// the peer's requests.
pub struct Responder {
    connection: Arc<Connection>,
    permit: Permit,
    opaque: i32,
    oneway: bool,
    withholds_errors: bool,
    /// Takes the reply instead of the write queue, if the connection has no socket.
    local: Option<(oneshot::Sender<Reply>, Context)>,
}

/// What the caller on a [`LocalConnection`](crate::LocalConnection) passes to the handler besides its request.
pub type Context = Arc<dyn Any + Send + Sync>;

impl Responder {
    pub(crate) fn new(connection: &Arc<Connection>, permit: Permit, request: &Command) -> Self {
        let (opaque, oneway) = (request.opaque, request.is_oneway());
        let withholds_errors =
            request.code == code::request::CONSUMER_SEND_MSG_BACK && request.language == Language::Go;
        Self { connection: connection.clone(), permit, opaque, oneway, withholds_errors, local: None }
    }

    pub(crate) fn local(
        connection: &Arc<Connection>,
        permit: Permit,
        request: &Command,
        sender: oneshot::Sender<Reply>,
        context: Context,
    ) -> Self {
        Self { local: Some((sender, context)), ..Self::new(connection, permit, request) }
    }

    /// The request's [`Context`], if it has this type. A request from a socket has none.
    pub fn context<T: Any + Send + Sync>(&self) -> Option<Arc<T>> {
        Arc::clone(&self.local.as_ref()?.1).downcast().ok()
    }

    /// Whether the request is one-way, in which case [`send`](Self::send) does nothing.
    pub fn is_oneway(&self) -> bool {
        self.oneway
    }

    /// Whether an error response is dropped. Go's client takes any response to a send-back for a success, and commits
    /// past the message. After a timeout, it processes the message again.
    pub fn withholds_errors(&self) -> bool {
        self.withholds_errors
    }

    /// Sends errors too, because the peer is a proxy that waits for every response.
    pub fn always_respond(&mut self) {
        self.withholds_errors = false;
    }

    /// The request's opaque, as assigned by the peer.
    pub fn opaque(&self) -> i32 {
        self.opaque
    }

    /// The connection the request arrived on.
    pub fn connection(&self) -> &Arc<Connection> {
        &self.connection
    }

    /// Queues the reply, overwriting its opaque and response flag. Does nothing if the connection is closed
    /// or the request is one-way, or if the reply is a [withheld error](Self::withholds_errors).
    pub fn send(mut self, reply: impl Into<Reply>) {
        let reply = self.count(reply.into());
        if let Some((sender, _)) = self.local.take() {
            let _ = sender.send(reply); // the caller may be gone
        } else if let Some((connection, frame)) = self.encode(reply) {
            connection.queue_replies([frame]);
        }
    }

    /// Counts a large reply, or one of many, against the limit on unread responses.
    fn count(&self, mut reply: Reply) -> Reply {
        let bytes = reply.body_bytes().saturating_sub(reply.shared_bytes);
        let is_small =
            bytes <= UNCOUNTED_BYTES_MAX || (bytes <= READ_BYTES && !self.connection.has_backlog());
        if is_small || self.oneway {
            return reply;
        }
        let connection = Arc::downgrade(&self.connection);
        let evict = move || {
            let Some(connection) = connection.upgrade().filter(|connection| !connection.is_closed()) else {
                return;
            };
            if let Some(suppressed) = connection.limits.shared.eviction_log.admit() {
                tracing::warn!(peer = %connection.peer(), suppressed, "too many unread responses; disconnected the slowest client");
            }
            connection.close();
            if let Some(close) = connection.on_eviction.get() {
                close();
            }
        };
        let last = reply.chunks.last_mut().unwrap_or(&mut reply.head.body);
        *last = self.connection.limits.shared.count_response(bytes, std::mem::take(last), evict);
        reply
    }

    /// Sends several replies without blocking. Consecutive ones for the same connection are encoded into a single buffer.
    pub fn send_all(responses: impl IntoIterator<Item = (Self, Command)>) {
        let responses = responses.into_iter();
        let count_max = responses.size_hint().1.unwrap_or_default();
        let mut batch: Option<ReplyBatch> = None;
        for (responder, reply) in responses {
            if responder.oneway || responder.withholds_errors || responder.local.is_some() {
                responder.send(reply);
                continue;
            }
            match &mut batch {
                Some(current) if Arc::ptr_eq(&current.connection, &responder.connection) => {
                    current.add(responder, reply);
                }
                _ => {
                    let next = ReplyBatch::start(responder, reply, count_max);
                    if let Some(current) = std::mem::replace(&mut batch, next) {
                        current.send();
                    }
                }
            }
        }
        if let Some(current) = batch {
            current.send();
        }
    }

    /// Encodes the reply. Returns `None` if there is nothing to send.
    fn encode(self, mut reply: Reply) -> Option<(Arc<Connection>, Frame)> {
        if self.oneway {
            return None;
        }
        if self.withholds_errors && reply.head.code != code::response::SUCCESS {
            if let Some(suppressed) = self.connection.limits.shared.withheld_log.admit() {
                let (peer, Command { code, remark, .. }) = (self.connection.peer(), reply.head);
                tracing::warn!(%peer, code, remark, suppressed, "a Go client's send-back failed; letting it time out");
            }
            return None;
        }
        self.mark_as_response(&mut reply.head);
        let frame = Frame::encode(&reply.head, reply.chunks)
            .or_else(|error| Frame::encode(&self.to_error_response(reply.head, &error), Vec::new()));
        let Ok(mut frame) = frame else {
            self.connection.close(); // the peer must not wait forever
            return None;
        };
        let mut permit = self.permit;
        permit.grow(frame.bytes());
        frame.permit = Some(permit);
        Some((self.connection, frame))
    }

    /// Appends the encoded reply to `out`. If that fails, it closes the connection and returns `false`.
    fn encode_to(&self, mut reply: Command, out: &mut Vec<u8>) -> bool {
        self.mark_as_response(&mut reply);
        let encoded = reply
            .encode_to(out)
            .or_else(|error| self.to_error_response(reply, &error).encode_to(out))
            .is_ok();
        if !encoded {
            self.connection.close(); // the peer must not wait forever
        }
        encoded
    }

    /// Turns a command into the response to this request.
    fn mark_as_response(&self, reply: &mut Command) {
        reply.opaque = self.opaque;
        reply.flag = RESPONSE_FLAG;
    }

    /// Replaces a reply that cannot be encoded with an error, so that the peer does not have to wait for its
    /// timeout.
    fn to_error_response(&self, mut reply: Command, error: &FrameError) -> Command {
        tracing::error!(connection = self.connection.id(), code = reply.code, %error, "failed to encode a reply; sending an error instead");
        reply.code = code::response::SYSTEM_ERROR;
        reply.version = protocol::VERSION;
        reply.remark = Some(error.to_string());
        reply.body = Bytes::new();
        reply.ext = protocol::ExtFields::default();
        reply
    }
}

/// Replies for one connection, encoded into a single buffer.
struct ReplyBatch {
    connection: Arc<Connection>,
    frames: Vec<u8>,
    count: usize,
    permit: Permit,
}

impl ReplyBatch {
    /// A generous estimate of the size of a send response.
    const RESPONSE_BYTES: usize = 448;

    /// Starts a batch, with capacity for up to `count_max` replies.
    fn start(responder: Responder, reply: Command, count_max: usize) -> Option<Self> {
        let mut frames = Vec::with_capacity(count_max.clamp(1, 256) * Self::RESPONSE_BYTES);
        if !responder.encode_to(reply, &mut frames) {
            return None;
        }
        let Responder { connection, mut permit, .. } = responder;
        permit.grow(frames.len());
        Some(Self { connection, frames, count: 1, permit })
    }

    fn add(&mut self, responder: Responder, reply: Command) {
        let previous_len = self.frames.len();
        if responder.encode_to(reply, &mut self.frames) {
            self.count += 1;
            self.permit.merge(responder.permit);
            self.permit.grow(self.frames.len() - previous_len);
        }
    }

    /// If no other request is in flight, there is nothing to batch these replies with, so they need not wait for
    /// the write task.
    fn send(self) {
        let Self { connection, frames, count, permit } = self;
        let frame = Frame::replies(frames, count, permit);
        if connection.budget.requests() > count {
            connection.queue_replies([frame]);
        } else if connection.outbox.write_or_push(frame) {
            connection.record_write();
        }
    }
}

/// Bit 0 of `flag`: this frame is a response.
const RESPONSE_FLAG: i32 = 1;
