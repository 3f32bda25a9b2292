//! Offsets of queues and of consumers.

use std::sync::Arc;

use protocol::command::offset::{QueryConsumerOffset, ResetOffset, UpdateConsumerOffset};
use store::{Boundary, SearchError};
use tokio::sync::oneshot;

use crate::lookup::store_time_at;
use crate::node::Node;
use crate::node::offset_buffer::StoreOutcome;
use crate::node::submit::SubmitError;
use crate::pop::waiters::PopWaiters;
use crate::state::{Change, OffsetRow, TopicConfig};

/// A group has no offset on a queue, and the client is to decide itself where it begins.
#[derive(Debug, thiserror::Error)]
pub enum OffsetNotFound {
    #[error("Not found, do not set to zero, maybe this group boot first")]
    DefaultDeclined,
    #[error("Not found, V3_0_6_SNAPSHOT maybe this group consumer boot first")]
    FirstMessagePurged,
}

/// Where a group goes on in a queue, as applied: only a leader that is ready may say so.
///
/// # Errors
/// `OffsetNotFound`, where the group has none and does not begin at the first message.
pub fn query(node: &Node, header: &QueryConsumerOffset) -> Result<i64, OffsetNotFound> {
    let (group, topic, queue_id) = (&header.consumer_group, &header.topic, header.queue_id);
    let tables = node.group.tables();
    let stored = tables
        .pending_reset(group, topic, queue_id)
        .or_else(|| tables.consumer_offset(group, topic, queue_id));
    // A group never seen before that reads a queue which still has its first message begins there. So it does
    // where that message is still to come: told "none stored", it would ask for the end next, and skip what is
    // sent in between. The queue of a topic that was deleted and made again has its first message where it began anew.
    let min = node.group.queue_ends(topic, queue_id).0;
    let starts_at_min = tables.topic(topic).is_some() && min <= tables.queue_start(topic, queue_id);
    match stored {
        Some(offset) if offset >= 0 => Ok(offset),
        _ if header.set_zero_if_not_found == Some(false) => Err(OffsetNotFound::DefaultDeclined),
        _ if starts_at_min => Ok(min),
        _ => Err(OffsetNotFound::FirstMessagePurged),
    }
}

/// Tells when the offset asked for is stored, if a newer one than the tables hold was taken in here.
pub fn pending_commit(node: &Node, header: &QueryConsumerOffset) -> Option<oneshot::Receiver<StoreOutcome>> {
    let term = node.group.serving_term()?;
    node.group.offsets.wait_for_pending(term, &header.consumer_group, &header.topic, header.queue_id)
}

/// Why a consumer offset is not stored.
#[derive(Debug, thiserror::Error)]
pub enum StoreOffsetError {
    #[error("this node does not lead")]
    NotLeader,
    #[error("commitOffset {0} is negative")]
    Negative(i64),
    #[error("Group {0} not exist!")]
    UnknownGroup(String),
    #[error("Topic {0} not exist!")]
    UnknownTopic(String),
    #[error("queueId {queue_id} is none of the {queues} queues of {topic}")]
    UnknownQueue { queue_id: i32, queues: i32, topic: String },
    /// Whoever tells it lost the queue, and consumes in order.
    #[error("queue {queue_id} of {topic} is locked by client {holder}, who tells how far the group is")]
    Locked { queue_id: i32, topic: String, holder: String },
    /// An operator set another one, which the consumer has not been moved to yet.
    #[error("Offset has been previously reset")]
    ResetPending,
    #[error(transparent)]
    TableFull(SubmitError),
    #[error("the consumer offset was not acknowledged by a majority")]
    Unknown,
}

/// Gathers how far a consumer is, for which it does not wait. Taken in this node's term, or not at all.
///
/// # Errors
/// As [`StoreOffsetError`] says; never `Unknown`.
pub fn buffer(node: &Node, header: UpdateConsumerOffset) -> Result<(), StoreOffsetError> {
    let (term, row) = validate(node, header)?;
    node.group.offsets.store(term, row);
    Ok(())
}

/// Takes in how far a consumer is, in this node's term or not at all. What is returned is done when it is committed.
///
/// # Errors
/// As [`StoreOffsetError`] says.
pub fn store(
    node: &Node,
    header: UpdateConsumerOffset,
) -> Result<impl Future<Output = Result<(), StoreOffsetError>> + use<>, StoreOffsetError> {
    let (term, row) = validate(node, header)?;
    let applied = node.group.offsets.store_and_wait(term, row);
    Ok(async {
        match applied.await.unwrap_or(StoreOutcome::Unknown) {
            StoreOutcome::Applied => Ok(()),
            StoreOutcome::NotApplied => Err(StoreOffsetError::NotLeader),
            StoreOutcome::Unknown => Err(StoreOffsetError::Unknown),
        }
    })
}

/// What is to be stored, in which term.
fn validate(node: &Node, header: UpdateConsumerOffset) -> Result<(u64, OffsetRow), StoreOffsetError> {
    let UpdateConsumerOffset { consumer_group: group, topic, queue_id, commit_offset: queue_offset } = header;
    let term = node.group.serving_term().ok_or(StoreOffsetError::NotLeader)?;
    if queue_offset < 0 {
        return Err(StoreOffsetError::Negative(queue_offset));
    }
    let tables = node.group.tables();
    if tables.group(&group).is_none() {
        return Err(StoreOffsetError::UnknownGroup(group));
    }
    let Some(config) = tables.topic(&topic) else { return Err(StoreOffsetError::UnknownTopic(topic)) };
    if !has_queue(node, config, queue_id) {
        let queues = config.read_queue_nums.max(config.write_queue_nums);
        return Err(StoreOffsetError::UnknownQueue { queue_id, queues, topic });
    }
    if tables.pending_reset(&group, &topic, queue_id).is_some() {
        return Err(StoreOffsetError::ResetPending);
    }
    drop(tables);
    let row = OffsetRow { group, topic, queue_id, queue_offset };
    node.group.reserve_space_for_offset(&row).map_err(StoreOffsetError::TableFull)?;
    Ok((term, row))
}

/// Whether a topic has that queue, or had it and still holds messages there.
fn has_queue(node: &Node, topic: &TopicConfig, queue_id: i32) -> bool {
    queue_id >= 0
        && (queue_id < topic.read_queue_nums.max(topic.write_queue_nums)
            || node.group.queue_ends(&topic.name, queue_id).1 > 0)
}

/// The queue offset for a store time. Reads what may be cold.
///
/// # Errors
/// If queue or log cannot be read.
pub fn by_time(
    node: &Node,
    topic: &str,
    queue_id: i32,
    time_ms: i64,
    boundary: Boundary,
) -> Result<i64, SearchError> {
    let Some(queue) = node.group.queues.get(topic, queue_id as u32) else { return Ok(0) };
    let offset = store::offset_by_time(&queue, &node.group.log, time_ms.max(0) as u64, boundary)?;
    Ok(offset.0 as i64)
}

/// When the first message that a queue still holds was stored, milliseconds; `None` if it holds none.
pub fn earliest_store_time(node: &Node, topic: &str, queue_id: i32) -> Option<i64> {
    store_time_at(node, topic, queue_id, node.group.queue_ends(topic, queue_id).0)
}

/// Why a group's offsets are not set.
#[derive(Debug, thiserror::Error)]
pub enum ResetError {
    #[error("Topic {0} does not exist")]
    UnknownTopic(String),
    #[error("Group {0} does not exist")]
    UnknownGroup(String),
    #[error("queueId {queue_id} is none of the queues of {topic}")]
    UnknownQueue { queue_id: i32, topic: String },
    #[error("Target offset {offset} not in consume queue range [{min}-{max}]")]
    OutOfRange { offset: i64, min: i64, max: i64 },
    #[error(transparent)]
    Search(#[from] SearchError),
}

/// What an operator wants a group's offsets to be; [`reset`] sets them. Reads what may be cold.
///
/// # Errors
/// As [`ResetError`] says.
pub fn rows_to_reset(node: &Node, header: &ResetOffset) -> Result<Vec<OffsetRow>, ResetError> {
    let queue_nums = {
        let tables = node.group.tables();
        let Some(topic) = tables.topic(&header.topic) else {
            return Err(ResetError::UnknownTopic(header.topic.clone()));
        };
        if tables.group(&header.group).is_none() {
            return Err(ResetError::UnknownGroup(header.group.clone()));
        }
        if let Some(queue_id) = header.queue_id.filter(|id| *id >= 0 && !has_queue(node, topic, *id)) {
            return Err(ResetError::UnknownQueue { queue_id, topic: header.topic.clone() });
        }
        topic.read_queue_nums
    };
    let requested_queue = header.queue_id.filter(|queue_id| *queue_id >= 0);
    let requested_offset = header.offset.filter(|offset| *offset >= 0);
    let queues = match requested_queue {
        Some(queue_id) => queue_id..queue_id + 1,
        None => 0..queue_nums,
    };
    let mut rows = Vec::new();
    for queue_id in queues {
        let (min, max) = node.group.queue_ends(&header.topic, queue_id);
        let queue_offset = match requested_offset {
            Some(offset) if requested_queue.is_some() => {
                if offset < min || offset > max + 1 {
                    return Err(ResetError::OutOfRange { offset, min, max });
                }
                offset
            }
            _ if header.timestamp_ms < 0 => max,
            _ => by_time(node, &header.topic, queue_id, header.timestamp_ms, Boundary::Lower)?,
        };
        let (group, topic) = (header.group.clone(), header.topic.clone());
        rows.push(OffsetRow { group, topic, queue_id, queue_offset });
    }
    Ok(rows)
}

/// Sets a group's offsets; its consumers are moved at their next pull or pop.
///
/// # Errors
/// As [`SubmitError`] says.
pub async fn reset(node: &Node, rows: Vec<OffsetRow>) -> Result<(), SubmitError> {
    let _resetting = node.group.resets.write().await;
    node.group.offsets.forget(&rows);
    let change = Change::ResetOffsets { rows: rows.clone(), now_ms: node.now_ms() };
    node.group.submit(change).await?;
    for row in rows {
        node.own::<Arc<PopWaiters>>().wake_one(&row.topic, &row.group, row.queue_id);
    }
    Ok(())
}
