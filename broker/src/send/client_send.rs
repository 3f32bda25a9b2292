//! One send of a client, from its request to its answer.

use std::time::Duration;

use protocol::command::send::SendRequest;
use protocol::{Command, ExtFields, ResponseCode as code};

use crate::node::Node;
use crate::request::{Answer, Refusal, Refused, Request, refuse, unknown};
use crate::send::outcome::{SendError, Sent, no_leader};
use crate::send::told;
use crate::send::unit::Send;

/// Whether a request sends messages of its own.
pub fn is_send(request_code: i32) -> bool {
    use protocol::RequestCode as code;
    matches!(request_code, code::SEND_MESSAGE | code::SEND_MESSAGE_V2 | code::SEND_BATCH_MESSAGE)
}

/// One send of a client of this node, until it is answered.
pub struct ClientSend {
    pub send: Send,
    /// What the client's request was, without its header fields and its body.
    request: Command,
    answer: Answer,
    /// Monotonic time at which it came.
    pub came: Duration,
    /// Its position among all sends that this node received; assigned in `probe.rs`.
    pub arrival: u64,
}

impl ClientSend {
    /// Reads a request with one of the codes that send. One that cannot be read is answered.
    pub fn read(request: Request, answer: Answer) -> Option<Self> {
        let Request { mut command, origin, since: came, .. } = request;
        match SendRequest::read(&command) {
            Ok(header) => {
                command.ext = ExtFields::new();
                let body = std::mem::take(&mut command.body);
                let send = Send { header, body, client: origin.client(), is_late: false };
                Some(Self { send, request: command, answer, came, arrival: 0 })
            }
            Err(error) => {
                answer.send(refuse(&command, code::SYSTEM_ERROR, error.to_string()));
                None
            }
        }
    }

    /// A copy that the leader answers if the message is a duplicate, and never stores. The response goes to `answer`.
    pub fn as_probe(&self, answer: Answer) -> Self {
        let send = Send { is_late: true, ..self.send.clone() };
        Self { send, request: self.request.clone(), answer, came: self.came, arrival: 0 }
    }

    /// Answers with the response that its probe got.
    pub fn answer_with(self, response: Command) {
        self.answer.send(response);
    }

    /// It is stored.
    pub fn stored(self, node: &Node, sent: &Sent) {
        let (answer, reply) = self.stored_as(node, sent);
        answer.send(reply);
    }

    /// The answer that it is stored, to be sent with others.
    pub fn stored_as(self, node: &Node, sent: &Sent) -> (Answer, Command) {
        let reply = told::stored(node, &self.request, sent);
        (self.answer, reply)
    }

    /// Nothing is stored.
    pub fn refused(self, node: &Node, refusal: Refusal) {
        let refused = refuse(&self.request, refusal.code, refusal.remark).with("outcome", "none");
        self.answer.send(told::with_region(node, refused));
    }

    /// It may be stored.
    pub fn lost(self, node: &Node, reason: &str) {
        self.answer.send(told::with_region(node, unknown(&self.request, reason)));
    }

    /// As it came to `error`.
    pub fn failed(self, node: &Node, error: SendError) {
        match Refused::from(error) {
            Refused::No(refusal) => self.refused(node, refusal),
            Refused::Unknown(reason) => self.lost(node, &reason),
            _ => self.refused(node, no_leader()),
        }
    }
}
