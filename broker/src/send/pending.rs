//! One send of a client, from its request to its answer.

use std::time::Duration;

use protocol::command::send::SendRequest;
use protocol::{Command, ExtFields, ResponseCode as code};

use crate::node::Node;
use crate::request::{Rejection, Request, RequestError, ResponseSink, error_response, unknown_outcome};
use crate::send::outcome::{SendAck, SendError, no_leader};
use crate::send::response;
use crate::send::unit::SendPayload;

/// Whether a request sends messages of its own.
pub fn is_send(request_code: i32) -> bool {
    use protocol::RequestCode as code;
    matches!(request_code, code::SEND_MESSAGE | code::SEND_MESSAGE_V2 | code::SEND_BATCH_MESSAGE)
}

/// One send of a client of this node, until it is answered.
pub struct PendingSend {
    pub payload: SendPayload,
    /// What the client's request was, without its header fields and its body.
    request: Command,
    sink: ResponseSink,
    /// Monotonic time at which it came.
    pub received_at: Duration,
    /// Its position among all sends that this node received; assigned in `probe.rs`.
    pub arrival: u64,
}

impl PendingSend {
    /// Reads a request with one of the codes that send. One that cannot be read is answered.
    pub fn decode(request: Request, sink: ResponseSink) -> Option<Self> {
        let Request { mut command, origin, received_at, .. } = request;
        match SendRequest::read(&command) {
            Ok(header) => {
                command.ext = ExtFields::new();
                let body = std::mem::take(&mut command.body);
                let payload = SendPayload { header, body, client: origin.client(), is_probe: false };
                Some(Self { payload, request: command, sink, received_at, arrival: 0 })
            }
            Err(error) => {
                sink.send(error_response(&command, code::SYSTEM_ERROR, error.to_string()));
                None
            }
        }
    }

    /// A copy that the leader answers if the message is a duplicate, and never stores. The response goes to `sink`.
    pub fn as_probe(&self, sink: ResponseSink) -> Self {
        let payload = SendPayload { is_probe: true, ..self.payload.clone() };
        Self { payload, request: self.request.clone(), sink, received_at: self.received_at, arrival: 0 }
    }

    /// Answers with the response that its probe got.
    pub fn respond(self, response: Command) {
        self.sink.send(response);
    }

    /// It is stored.
    pub fn acknowledge(self, node: &Node, ack: &SendAck) {
        let (sink, reply) = self.into_ack(node, ack);
        sink.send(reply);
    }

    /// The answer that it is stored, to be sent with others.
    pub fn into_ack(self, node: &Node, ack: &SendAck) -> (ResponseSink, Command) {
        let reply = response::ack_response(node, &self.request, ack);
        (self.sink, reply)
    }

    /// Nothing is stored.
    pub fn reject(self, node: &Node, rejection: Rejection) {
        let response =
            error_response(&self.request, rejection.code, rejection.remark).with("outcome", "none");
        self.sink.send(response::with_region(node, response));
    }

    /// It may be stored.
    pub fn report_unknown(self, node: &Node, reason: &str) {
        self.sink.send(response::with_region(node, unknown_outcome(&self.request, reason)));
    }

    /// As it came to `error`.
    pub fn fail(self, node: &Node, error: SendError) {
        match RequestError::from(error) {
            RequestError::Rejected(rejection) => self.reject(node, rejection),
            RequestError::Unknown(reason) => self.report_unknown(node, &reason),
            _ => self.reject(node, no_leader()),
        }
    }
}
