//! Resolves an acknowledgement whose leader failed before responding.
//!
//! Resending it is not safe. If the first attempt committed, the next leader may report that the lease has
//! expired, and the consumer would expect a redelivery that never comes.

use std::sync::Arc;

use futures_util::future::BoxFuture;
use protocol::command::pop::AckRequest;
use remoting::Reply;

use crate::node::Node;
use crate::pop::ack::parse_receipt;
use crate::request::execute::wait_for_later_term;
use crate::request::{Attempt, Request, Resolution, success};
use crate::state::AckResult;

/// Determines from the applied state whether an acknowledgement took effect.
pub fn resolve(node: Arc<Node>, request: Arc<Request>, attempt: Attempt) -> BoxFuture<'static, Resolution> {
    Box::pin(async move {
        let header = AckRequest::read(&request).map_err(|error| error.to_string());
        let held = header.and_then(|header| parse_receipt(&header).map_err(|error| error.to_string()));
        let (queue, held) = match held {
            Ok(held) => held,
            Err(error) => return Resolution::Unknown(error),
        };
        let remaining = attempt.deadline.saturating_sub(node.monotonic());
        if tokio::time::timeout(remaining, wait_for_later_term(&node.group, attempt.term)).await.is_err() {
            return Resolution::Unknown("timed out waiting for a new leader".to_owned());
        }
        let tables = node.group.tables();
        match tables.popped(&queue) {
            Some(popped) if popped.is_leased(held) => Resolution::NotApplied,
            Some(popped) if popped.classify_stale(held) == AckResult::AlreadyAcked => {
                Resolution::Applied(Reply::from(success(&request)))
            }
            _ => Resolution::Unknown("the message's invisible time has since expired".to_owned()),
        }
    })
}
