//! `ACK_LEASES` (7152), which acknowledges messages of one topic and group with a result for each. The gRPC frontend sends it.
//!
//! Its body is a JSON list of [`Lease`]s. The response has one byte for each, which is [`HELD`] if it is acknowledged now.

use std::collections::BTreeMap;
use std::sync::Arc;

use broker_tables::state::{AckResult, LeaseHandle, PoppedQueue};
use protocol::pop::{Handle, Origin};
use protocol::{Command, RequestCode, ResponseCode as code};
use serde::{Deserialize, Serialize};

use super::ack;
use crate::node::Node;
use crate::request::{HandlerResult, Request, RequestError, success};

/// The most leases in one request.
pub const LEASES_MAX: usize = 128;
pub const HELD: u8 = 1;
/// More than the longest encoding of a lease.
const LEASE_BYTES_MAX: usize = 64;

/// Whether a message is a retry, its queue, its offset and its pop time.
#[derive(Serialize, Deserialize)]
pub struct Lease(bool, i32, i64, i64);

impl Lease {
    pub fn new(handle: &Handle, offset: i64) -> Self {
        Self(handle.origin != Origin::Topic, handle.queue_id, offset, handle.pop_ms)
    }
}

pub fn request(group: &str, topic: &str, leases: &[Lease]) -> Command {
    let body = serde_json::to_vec(leases).unwrap_or_default();
    Command::request(RequestCode::ACK_LEASES)
        .with("topic", topic)
        .with("consumerGroup", group)
        .with_body(body)
}

/// Handles the request.
pub async fn ack_leases(node: Arc<Node>, request: Arc<Request>) -> HandlerResult {
    let (group, topic) = (request.ext.required("consumerGroup")?, request.ext.required("topic")?);
    if request.body.len() > LEASES_MAX * LEASE_BYTES_MAX {
        return Err(RequestError::rejected(
            code::INVALID_PARAMETER,
            format!("the limit is {LEASES_MAX} leases"),
        ));
    }
    let leases: Vec<Lease> = serde_json::from_slice(&request.body)
        .map_err(|error| RequestError::rejected(code::INVALID_PARAMETER, error))?;
    let (mut results, mut by_queue) = (vec![0; leases.len()], BTreeMap::<_, (Vec<_>, Vec<_>)>::new());
    for (position, Lease(is_retry, queue_id, offset, pop_ms)) in leases.into_iter().enumerate() {
        let (positions, handles) = by_queue.entry((is_retry, queue_id)).or_default();
        positions.push(position);
        handles.push(LeaseHandle { offset, pop_ms });
    }
    let name_queue = |((is_retry, queue_id), (positions, handles))| {
        let topic = if is_retry { Origin::Retry } else { Origin::Topic }.real_topic(group, topic);
        (positions, (PoppedQueue { group: group.to_owned(), topic, queue_id }, handles))
    };
    let (positions, acks): (Vec<Vec<usize>>, _) = by_queue.into_iter().map(name_queue).unzip();
    let states = ack::ack(&node, request.ticket(), acks).await?;
    for (position, state) in positions.into_iter().flatten().zip(states.into_iter().flatten()) {
        results[position] = if state == AckResult::NotHeld { 0 } else { HELD };
    }
    Ok(success(&request).with_body(results).into())
}
