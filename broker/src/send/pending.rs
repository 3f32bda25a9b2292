//! A send that is waiting for its response.

use std::time::Duration;

use protocol::command::send::SendRequest;
use protocol::{Command, ExtFields, ResponseCode as code};

use crate::node::Node;
use crate::request::{Rejection, Request, RequestError, ResponseSink, error_response, unknown_outcome};
use crate::send::outcome::{SendAck, SendError, no_leader};
use crate::send::response;
use crate::send::unit::SendPayload;

/// Whether the code is one of the producer's send requests.
pub fn is_send(request_code: i32) -> bool {
    use protocol::RequestCode as code;
    matches!(request_code, code::SEND_MESSAGE | code::SEND_MESSAGE_V2 | code::SEND_BATCH_MESSAGE)
}

/// A send from a client of this node. It is consumed by responding to it.
pub struct PendingSend {
    pub payload: SendPayload,
    /// The original request, stripped of its header fields and body.
    request: Command,
    sink: ResponseSink,
    /// Monotonic time at which the send arrived.
    pub received_at: Duration,
    /// Position among all sends that this node has received. Assigned in `probe.rs`.
    pub arrival: u64,
}

impl PendingSend {
    /// Decodes a send request. If its header is malformed, responds with an error and returns `None`.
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

    /// Makes a copy that the leader acknowledges if the message is a duplicate, but never stores.
    pub fn as_probe(&self, sink: ResponseSink) -> Self {
        let payload = SendPayload { is_probe: true, ..self.payload.clone() };
        Self { payload, request: self.request.clone(), sink, received_at: self.received_at, arrival: 0 }
    }

    /// Responds with the response that the send's probe received.
    pub fn respond(self, response: Command) {
        self.sink.send(response);
    }

    /// Reports that the message is stored.
    pub fn acknowledge(self, node: &Node, ack: &SendAck) {
        let (sink, reply) = self.into_ack(node, ack);
        sink.send(reply);
    }

    /// Builds the acknowledgment without sending it, so that several can be written together.
    pub fn into_ack(self, node: &Node, ack: &SendAck) -> (ResponseSink, Command) {
        let reply = response::ack_response(node, &self.request, ack);
        (self.sink, reply)
    }

    /// Reports that the message was not stored.
    pub fn reject(self, node: &Node, rejection: Rejection) {
        let response =
            error_response(&self.request, rejection.code, rejection.remark).with("outcome", "none");
        self.sink.send(response::with_region(node, response));
    }

    /// Reports that the message may or may not have been stored.
    pub fn report_unknown(self, node: &Node, reason: &str) {
        self.sink.send(response::with_region(node, unknown_outcome(&self.request, reason)));
    }

    /// Reports `error` as a rejection or an unknown outcome.
    pub fn fail(self, node: &Node, error: SendError) {
        match RequestError::from(error) {
            RequestError::Rejected(rejection) => self.reject(node, rejection),
            RequestError::Unknown(reason) => self.report_unknown(node, &reason),
            _ => self.reject(node, no_leader()),
        }
    }
}
