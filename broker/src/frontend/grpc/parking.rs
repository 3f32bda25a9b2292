//! Lets a receive wait at its own node while its queue is drained.
//!
//! A FIFO push consumer has a receive open for every queue, and each would otherwise ask the leader once a second.

use std::time::Duration;

use super::receipt::Consumer;
use crate::consumer::lag::Position;
use crate::node::services::pull::types::Filter;
use crate::state::{PoppedQueue, retry_topic_of};

/// Waits up to `limit` for a message. Returns whether a pop would still find nothing, as far as this node knows.
pub async fn stays_drained(consumer: &Consumer, queue_id: i32, limit: Duration) -> bool {
    let (node, Consumer { group, topic, .. }) = (&consumer.caller.node, consumer);
    let Ok(mut waiter) = node.services.parked_receives.register(topic, group, queue_id, Filter::All) else {
        return false;
    };
    let retries = retry_topic_of(&PoppedQueue { group: group.clone(), topic: topic.clone(), queue_id });
    let is_drained = |topic, queue_id| Position::of(node, group, topic, queue_id).remaining() == 0;
    node.group.is_caught_up()
        && is_drained(topic, queue_id)
        && is_drained(&retries, 0)
        && tokio::time::timeout(limit, waiter.woken()).await.is_err()
}
