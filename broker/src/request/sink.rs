//! The way back of an answer: to a client of this node, or to the node that asked for its client.

use std::sync::Arc;

use bytes::Bytes;
use protocol::{Command, ExtFields};
use remoting::{Reply, Responder};
use tokio::sync::oneshot;

use crate::request::{Rejection, Response};
use crate::stats::rpc_times::RpcTimer;

/// Asks once more whether the client may have the answer, if it had to wait for it.
pub type PermissionGuard = Box<dyn FnOnce() -> Result<(), Rejection> + Send>;

/// The way back. Dropped without [`ResponseSink::send`], no reply is written: right for a one-way request only.
pub struct ResponseSink {
    destination: Destination,
    /// Its time is taken where the client is, so that a forwarded request counts once.
    timer: Option<RpcTimer>,
    guard: Option<PermissionGuard>,
    /// Somebody waits until no answer with this token is open.
    _token: Option<Arc<()>>,
}

enum Destination {
    /// To a client of this node.
    Client(Responder),
    /// To a task that waits for it.
    Task(oneshot::Sender<Reply>),
}

impl ResponseSink {
    /// To a client of this node.
    pub fn to_client(responder: Responder, timer: RpcTimer) -> Self {
        Self { destination: Destination::Client(responder), timer: Some(timer), guard: None, _token: None }
    }

    /// To a task that waits for it, mostly on behalf of another node.
    pub fn to_task(sender: oneshot::Sender<Reply>) -> Self {
        Self { destination: Destination::Task(sender), timer: None, guard: None, _token: None }
    }

    /// The same, but asks `guard` before the answer goes out.
    #[must_use]
    pub fn with_guard(self, guard: Option<PermissionGuard>) -> Self {
        Self { guard, ..self }
    }

    /// The same with a token, which is given back when it is answered.
    #[must_use]
    pub fn with_token(self, token: Arc<()>) -> Self {
        Self { _token: Some(token), ..self }
    }

    /// The request waits for a message, which is told apart when its time is counted.
    pub fn mark_held(&mut self) {
        if let Some(timer) = &mut self.timer {
            timer.mark_long_polling();
        }
    }

    /// Sends what a function answers.
    pub fn respond(mut self, response: Response) {
        if response.was_held {
            self.mark_held();
        }
        self.send(response.reply);
    }

    /// Sends the reply; a one-way request's is dropped on the way.
    pub fn send(self, reply: impl Into<Reply>) {
        if let Some((responder, reply)) = self.into_responder(reply.into()) {
            responder.send(reply);
        }
    }

    /// Sends replies that are ready together.
    pub fn send_all(responses: impl Iterator<Item = (Self, Command)>) {
        let responses = responses.filter_map(|(sink, reply)| sink.into_responder(reply.into()));
        Responder::send_all(responses.map(|(responder, reply)| (responder, reply.head)));
    }

    /// What still has to be sent to a client of this node.
    fn into_responder(self, mut reply: Reply) -> Option<(Responder, Reply)> {
        if let Some(Err(rejection)) = self.guard.map(|guard| guard()) {
            let head =
                Command { ext: ExtFields::new(), body: Bytes::new(), code: rejection.code, ..reply.head };
            reply = head.with_remark(rejection.remark).into();
        }
        if let Some(timer) = self.timer {
            timer.finish(reply.head.code);
        }
        match self.destination {
            Destination::Client(responder) => Some((responder, reply)),
            Destination::Task(sender) => {
                // It may have given up waiting: then nobody is left to tell.
                let _ = sender.send(reply);
                None
            }
        }
    }
}
