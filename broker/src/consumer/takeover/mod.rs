//! Keeps a running consumer from skipping messages after the log behind a broker name has changed: by a restore, a wipe, a
//! swap of stores, or a rollback of all disks.
//!
//! The consumer's position then refers to another history, but looks like that of one that has read ahead. So after each
//! *fork point*, a queue is served and committed beyond it only once its consumer is *verified*: it has pulled from before
//! that point, or has asked this log for its offset. A wrong guess causes duplicates.

pub mod fork_points;
mod rule;

use std::net::SocketAddr;
use std::time::Duration;

use protocol::command::heartbeat::MessageModel;
use protocol::names;
use serde::{Deserialize, Serialize};
use store::CommitlogOffset;

pub use self::rule::Claim;
use self::rule::{Doubt, Position};
use crate::node::Node;
use crate::node::clients::QueueKey;
use crate::node::notice::{self, Notice};
use crate::node::services::takeover::ForkPoint;

/// How long consumers wait for a name server to say whether there was a takeover. It is less than their timeouts.
const REPORT_TIMEOUT: Duration = Duration::from_secs(2);
const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// What one node knows of a consumer. It is the response to [`Notice::Consumer`].
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ConsumerRecord {
    is_verified: bool,
    /// The end of the node's log when its process started. It remembers no consumer from before.
    opened_at: u64,
}

impl ConsumerRecord {
    pub fn of(node: &Node, key: QueueKey<'_>, client: SocketAddr) -> Self {
        let state = &node.services.takeover;
        let is_verified = state.is_verified(key, client.ip()) || state.has_looked_up(client, key.1, key.2);
        Self { is_verified, opened_at: node.group.log.opened_at().0 }
    }
}

/// Notes that a client is being told an offset of this log, so that it may go there.
pub fn record_lookup(node: &Node, client: SocketAddr, topic: &str, queue_id: i32) {
    if node.services.takeover.is_active() && node.group.queue_ends(topic, queue_id).1 > 0 {
        node.services.takeover.record_lookup(client, topic, queue_id);
    }
}

/// Whether a client's offset has to pass [`check`]. Does no I/O.
pub fn needs_check(node: &Node, key: QueueKey<'_>, client: SocketAddr) -> bool {
    let state = &node.services.takeover;
    state.is_active()
        && !state.is_verified(key, client.ip())
        && !names::SYSTEM_GROUPS.contains(&key.0)
        && !fork_points::current(node).is_empty()
}

/// Checks a client's offset. A pull that passes verifies its consumer.
///
/// # Errors
/// Returns the queue offset to which the consumer must go back.
pub async fn check(
    node: &Node,
    key: QueueKey<'_>,
    client: SocketAddr,
    claim: Claim,
    queue_offset: i64,
) -> Result<(), i64> {
    let (group, topic, queue_id) = key;
    let stored = node.group.tables().consumer_offset(group, topic, queue_id);
    let is_ahead = queue_offset > stored.unwrap_or(0);
    if is_ahead {
        wait_for_name_server(node).await;
    }
    let points = fork_points::current(node);
    let model = node.clients().consumers.message_model(group);
    // A broadcasting consumer may pull before its first heartbeat.
    let keeps_own_offsets = claim == Claim::LongPoll
        && stored.is_none()
        && (model == Some(MessageModel::Broadcasting) || points.iter().any(|point| point.is_takeover));
    if is_ahead {
        let is_running = keeps_own_offsets
            || claim == Claim::CommittingPull
            || (claim == Claim::Commit && model.is_some());
        let (min, max) = node.group.queue_ends(topic, queue_id);
        judge(node, key, client, Position { claim, queue_offset, stored, min, max, is_running }, &points)
            .await?;
    }
    if claim != Claim::Commit {
        node.services.takeover.verify(key, keeps_own_offsets.then(|| client.ip()));
    }
    Ok(())
}

/// Waits until it is known whether there was a takeover, or the name servers have had their time.
async fn wait_for_name_server(node: &Node) {
    let deadline = *node.services.takeover.first_wait_at.get_or_init(|| node.monotonic()) + REPORT_TIMEOUT;
    while fork_points::is_takeover_unknown(node)
        && !node.registrar.is_down_everywhere()
        && node.monotonic() < deadline
    {
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

async fn judge(
    node: &Node,
    key: QueueKey<'_>,
    client: SocketAddr,
    position: Position,
    points: &[ForkPoint],
) -> Result<(), i64> {
    let mut doubts = Vec::new();
    for point in points {
        // If the queue is unreadable, assume the worst.
        let end = queue_end_at(node, key, point).await.or(position.stored).unwrap_or(position.min);
        let (doubt, resume_at) = position.judge(point.is_takeover, end);
        doubts.extend((doubt != Doubt::None).then_some((doubt, resume_at, point)));
    }
    let own = ConsumerRecord::of(node, key, client);
    if doubts.is_empty() || own.is_verified {
        return Ok(());
    }
    let inquiry =
        Notice::Consumer { group: key.0.to_owned(), topic: key.1.to_owned(), queue_id: key.2, client };
    let mut records: Vec<ConsumerRecord> = notice::ask_all(&node.group.raft, &inquiry).await;
    // A peer that has been down since this node started has served nobody.
    let peers = node.group.raft.view().peers.iter().filter(|peer| peer.last_contact_ms.is_some()).count();
    let is_complete = records.len() >= peers;
    records.push(own);
    if records.iter().any(|record| record.is_verified) {
        return Ok(());
    }
    let all_remember = |point: &ForkPoint| {
        is_complete && records.iter().all(|record| record.opened_at <= point.commitlog_offset)
    };
    doubts.retain(|(doubt, _, point)| *doubt == Doubt::Always || all_remember(point));
    doubts.iter().map(|(_, resume_at, _)| *resume_at).min().map_or(Ok(()), Err)
}

async fn queue_end_at(node: &Node, (_, topic, queue_id): QueueKey<'_>, point: &ForkPoint) -> Option<i64> {
    let Some(queue) = node.group.queues.get(topic, queue_id as u32) else { return Some(0) };
    let at = CommitlogOffset(point.commitlog_offset);
    let end = node.readers.run(move || queue.first_stored_from(at, queue.max())).await?;
    end.ok().map(|end| end.0 as i64)
}
