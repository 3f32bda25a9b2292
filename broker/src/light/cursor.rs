//! Consumer offsets in light queues.

use protocol::{ResponseCode as code, names};
use raft::Proposal;
use store::codec;
use store::light::NameHash;

use super::accept::QUOTA_EXCEEDED;
use crate::node::Node;
use crate::node::group::SUBMIT_TIMEOUT;
use crate::node::submit::{Ticket, submit_effect};
use crate::request::RequestError;
use crate::state::Outcome;
use crate::state::light_queues::ChangeLightQueues;

const CURSORS_PER_QUEUE: usize = 2;

/// Whether a request for this topic and queue id concerns a light queue.
pub fn is_light(node: &Node, topic: &str, queue_id: i32) -> bool {
    topic.starts_with(names::LMQ_PREFIX) && queue_id == 0 && node.group.tables().is_light_queue(topic)
}

/// Whether a group may consume light queues without being created.
pub fn is_implicit_group(group: &str) -> bool {
    group.starts_with(names::LMQ_PREFIX) || names::is_system_group(group)
}

/// Like `Group::queue_ends`, but also for a light queue, whose first offsets may have expired.
pub fn queue_ends(node: &Node, topic: &str, queue_id: i32) -> (i64, i64) {
    if !is_light(node, topic, queue_id) {
        return node.group.queue_ends(topic, queue_id);
    }
    let head = node.group.tables().light_queues().heads.get(&NameHash::of(topic)).copied();
    head.map_or((0, 0), |head| (head.start as i64, head.end as i64))
}

/// The offset that `group` has stored.
pub fn get(node: &Node, group: &str, name: &str) -> Option<i64> {
    let key = (NameHash::of(group), NameHash::of(name));
    node.group.tables().light_queues().cursors.get(&key).map(|offset| *offset as i64)
}

/// Stores an offset in the current term, or not at all.
///
/// # Errors
/// If the offset or the group is invalid, the table is full, or the change does not commit.
pub async fn commit(node: &Node, group: &str, name: &str, offset: i64) -> Result<(), RequestError> {
    let term = node.group.serving_term().ok_or(RequestError::NotLeader)?;
    let invalid = || {
        RequestError::rejected(
            code::INVALID_PARAMETER,
            format!("commitOffset {offset} is not in the light queue"),
        )
    };
    let (key, offset) =
        ((NameHash::of(group), NameHash::of(name)), u64::try_from(offset).map_err(|_| invalid())?);
    {
        let (tables, limit) =
            (node.group.tables(), CURSORS_PER_QUEUE * node.live().messages.light_queues_max);
        let table = tables.light_queues();
        if !is_implicit_group(group) && tables.group(group).is_none() {
            return Err(RequestError::rejected(
                code::SUBSCRIPTION_GROUP_NOT_EXIST,
                format!("Group {group} not exist!"),
            ));
        }
        // Without a cursor, the group will start at the queue's first message anyway.
        if !table.heads.contains_key(&key.1) && offset <= table.next_offset(key.1) {
            return Ok(());
        }
        if !table.is_enabled {
            return Err(invalid());
        }
        if table.cursors.len() >= limit && !table.cursors.contains_key(&key) {
            let remark = format!(
                "light queues have reached their limit of {limit} consumer offsets; raise maxLmqConsumeQueueNum"
            );
            return Err(RequestError::rejected(QUOTA_EXCEEDED, remark));
        }
    }
    let record =
        codec::encode(&ChangeLightQueues::Commit(key, offset)).expect("a fixed-size record always encodes");
    match submit_effect(&node.group.raft, Ticket::in_term(term), Proposal::command(record), SUBMIT_TIMEOUT)
        .await?
    {
        Outcome::Done { changed: true } => Ok(()),
        _ => Err(invalid()),
    }
}
