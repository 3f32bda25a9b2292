//! The door to whoever understands the requests: [`Handler`], and what it answers with.

use std::sync::Arc;

use bytes::Bytes;
use protocol::{Command, FrameError, code};

use crate::budget::Permit;
use crate::connection::Connection;
use crate::outbox::Frame;

/// What a server or a client does with the requests of its peers.
pub trait Handler: Send + Sync + 'static {
    /// Takes one request, in the order of arrival on its connection. Runs on the read task: it must not
    /// block, and spawns or queues what takes longer. The answer goes through `responder`, now or later.
    fn on_request(&self, connection: &Arc<Connection>, request: Command, responder: Responder);

    /// Takes all requests that one read has brought, in the order of arrival. Those that belong together can be done together.
    fn on_requests(&self, connection: &Arc<Connection>, requests: Vec<(Command, Responder)>) {
        for (request, responder) in requests {
            self.on_request(connection, request, responder);
        }
    }

    /// Takes the responses of one read that no [`Connection::call`] waits for, in the order of arrival.
    fn on_responses(&self, _connection: &Arc<Connection>, responses: Vec<Command>) {
        for response in responses {
            tracing::debug!(opaque = response.opaque, code = response.code, "nobody waits for this response");
        }
    }

    /// The connection to which this handler relays what it reads. Reading pauses while that one's write queue is full.
    fn relays_to(&self) -> Option<&Connection> {
        None
    }

    /// A connection is up; no request of it has been seen yet.
    fn on_open(&self, _connection: &Arc<Connection>) {}

    /// The connection is closed; no further request of it will be seen. Called once for each `on_open`.
    fn on_close(&self, _connection: &Arc<Connection>) {}
}

/// A response and the bytes that follow it on the wire.
#[derive(Debug)]
pub struct Reply {
    /// Code, remark, ext fields, and the first part of the body.
    pub head: Command,
    /// The rest of the body, written behind `head.body` without being copied.
    pub chunks: Vec<Bytes>,
}

impl From<Command> for Reply {
    fn from(head: Command) -> Self {
        Self { head, chunks: Vec::new() }
    }
}

/// The right to answer one request, once. Dropped without an answer, there is none.
///
/// It holds the request's share of the connection's in-flight bounds, so one that is kept forever keeps
/// the peer's next requests out in the end.
pub struct Responder {
    connection: Arc<Connection>,
    permit: Permit,
    opaque: i32,
    oneway: bool,
}

impl Responder {
    pub(crate) fn new(connection: &Arc<Connection>, permit: Permit, request: &Command) -> Self {
        Self { connection: connection.clone(), permit, opaque: request.opaque, oneway: request.is_oneway() }
    }

    /// Whether the peer wants no answer; [`send`](Self::send) does nothing then.
    pub fn is_oneway(&self) -> bool {
        self.oneway
    }

    /// The number the peer gave its request.
    pub fn opaque(&self) -> i32 {
        self.opaque
    }

    /// Where the request came from.
    pub fn connection(&self) -> &Arc<Connection> {
        &self.connection
    }

    /// Queues the answer. Request number and response bit are set here, whatever `reply` says. Does nothing
    /// if the connection is closed or the request was one-way.
    pub fn send(self, reply: impl Into<Reply>) {
        if let Some((connection, frame)) = self.encode(reply.into()) {
            connection.queue_replies([frame]);
        }
    }

    /// The same for answers that are ready together: what goes over one connection leaves in one piece.
    pub fn send_all(responses: impl IntoIterator<Item = (Self, Command)>) {
        let responses = responses.into_iter();
        let count_max = responses.size_hint().1.unwrap_or_default();
        let mut batch: Option<ReplyBatch> = None;
        for (responder, reply) in responses {
            if responder.oneway {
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

    /// The answer as it goes over the wire; `None` if there is none.
    fn encode(self, mut reply: Reply) -> Option<(Arc<Connection>, Frame)> {
        if self.oneway {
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

    /// Puts a whole answer behind what is in `out`. Returns whether it is there; the connection is closed if not.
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

    /// Makes a command the answer to this request.
    fn mark_as_response(&self, reply: &mut Command) {
        reply.opaque = self.opaque;
        reply.flag = RESPONSE_FLAG;
    }

    /// What the peer gets instead of a reply that does not fit, so that it need not wait for its time-out.
    fn to_error_response(&self, mut reply: Command, error: &FrameError) -> Command {
        tracing::error!(connection = self.connection.id(), code = reply.code, %error, "reply cannot be sent");
        reply.code = code::response::SYSTEM_ERROR;
        reply.version = protocol::VERSION;
        reply.remark = Some(error.to_string());
        reply.body = Bytes::new();
        reply.ext = protocol::ExtFields::default();
        reply
    }
}

/// Answers that leave over one connection in one piece.
struct ReplyBatch {
    connection: Arc<Connection>,
    frames: Vec<u8>,
    count: usize,
    permit: Permit,
}

impl ReplyBatch {
    /// Of the answer to a send, with some room.
    const RESPONSE_BYTES: usize = 448;

    /// `count_max`: how many answers there may be.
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

    fn send(self) {
        self.connection.queue_replies([Frame::replies(self.frames, self.count, self.permit)]);
    }
}

/// Bit 0 of `flag`: this frame is a response.
const RESPONSE_FLAG: i32 = 1;
