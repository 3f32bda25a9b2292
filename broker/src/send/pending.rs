//! Responding to a pending send with its outcome.

use protocol::Command;

use crate::node::Node;
use crate::node::services::send::pending::PendingSend;
use crate::request::{Rejection, RequestError, ResponseSink, error_response, unknown_outcome};
use crate::send::outcome::{SendAck, SendError, no_leader};
use crate::send::response;

/// Whether the code is one of the producer's send requests.
pub fn is_send(request_code: i32) -> bool {
    use protocol::RequestCode as code;
    matches!(request_code, code::SEND_MESSAGE | code::SEND_MESSAGE_V2 | code::SEND_BATCH_MESSAGE)
}

impl PendingSend {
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
