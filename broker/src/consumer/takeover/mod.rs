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
use self::rule::Position;
use crate::node::Node;
use crate::node::clients::QueueKey;
use crate::node::notice::{self, Notice};
use crate::node::services::takeover::ForkPoint;
pub use crate::node::services::verified_consumers::Lookup;

/// How long consumers wait for a name server to say whether there was a takeover. It is less than their timeouts.
const REPORT_TIMEOUT: Duration = Duration::from_secs(2);
const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// What one node knows of a consumer. It is the response to [`Notice::Consumer`].
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ConsumerRecord {
    proof: Option<Proof>,
    /// Whether another consumer of the queue was sent back from about the same offset.
    is_suspect: bool,
}

/// A reason to trust an offset.
#[derive(Clone, Copy, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
enum Proof {
    /// The consumer is verified, or has looked up this very offset.
    Verified,
    /// Another connection from its host is verified, which may be its previous one.
    SameHost,
    /// It has looked up the start of the queue or its stored offset, so it has chosen to go elsewhere.
    Seek,
}

impl ConsumerRecord {
    pub fn of(node: &Node, key: QueueKey<'_>, client: SocketAddr, queue_offset: i64) -> Self {
        let consumers = node.services.takeover.consumers.lock();
        let proof = if consumers.is_verified(key, client)
            || consumers.has_lookup(key, Lookup::Offset(client.ip(), queue_offset))
        {
            Some(Proof::Verified)
        } else if consumers.is_host_verified(key, client.ip()) {
            Some(Proof::SameHost)
        } else {
            let lookups = [Lookup::Start(client), Lookup::Stored(client, key.0.to_owned())];
            lookups.into_iter().any(|lookup| consumers.has_lookup(key, lookup)).then_some(Proof::Seek)
        };
        Self { proof, is_suspect: consumers.stale_up_to(key) >= Some(queue_offset) }
    }
}

/// Notes what a client has learned from this log, so that it may go there.
pub fn record_lookup(node: &Node, topic: &str, queue_id: i32, lookup: Lookup) {
    let is_known = || {
        let tables = node.group.tables();
        tables.topic(topic).is_some()
            && !matches!(&lookup, Lookup::Stored(_, group) if tables.group(group).is_none())
    };
    if node.services.takeover.is_active() && is_known() {
        node.services.takeover.consumers.lock().record_lookup(topic, queue_id, lookup);
    }
}

/// Whether an offset may be stored. A periodic commit looks like any other: Go and the proxy do not mark it as one-way.
pub async fn accepts_commit(node: &Node, key: QueueKey<'_>, client: SocketAddr, queue_offset: i64) -> bool {
    !is_stale_commit(node, key, client, queue_offset)
        && (!needs_check(node, key, client)
            || check(node, key, client, Claim::Commit, queue_offset).await.is_ok())
}

/// Whether a consumer that was sent back still commits its old offset.
pub fn is_stale_commit(node: &Node, key: QueueKey<'_>, client: SocketAddr, queue_offset: i64) -> bool {
    let (state, max) = (&node.services.takeover, || node.group.queue_ends(key.1, key.2).1);
    // Only the leader that sent it back remembers that.
    let is_past_end = || {
        queue_offset > max()
            && fork_points::current(node).iter().any(|point| !point.is_founding())
            && state.consumers.lock().is_verified(key, client)
    };
    state.is_active() && (state.consumers.lock().is_stale_commit(key, queue_offset, max) || is_past_end())
}

/// Whether a client's offset has to pass [`check`]. Does no I/O.
pub fn needs_check(node: &Node, key: QueueKey<'_>, client: SocketAddr) -> bool {
    let state = &node.services.takeover;
    state.is_active()
        && !state.consumers.lock().is_verified(key, client)
        && !names::SYSTEM_GROUPS.contains(&key.0)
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
    let is_ahead = queue_offset > stored.unwrap_or(0) && node.group.tables().topic(topic).is_some();
    if is_ahead {
        wait_for_name_server(node).await;
    }
    let mut points = fork_points::current(node);
    // A push consumer commits as it pulls, unless it broadcasts, and a lite pull consumer does if it ever has.
    let may_never_commit =
        matches!(claim, Claim::LongPoll | Claim::Read) || (claim == Claim::LitePull && stored.is_none());
    if may_never_commit && node.group.is_ready() {
        // A restart of all nodes loses their verifications, and these consumers have no other proof.
        let latest_restart = points.iter().rposition(|point| !point.is_takeover).unwrap_or(0);
        let served = points[..latest_restart].iter().rposition(|point| point.has_served(group));
        points.drain(..served.map_or(0, |index| index + 1));
    }
    let is_takeover = !fork_points::is_takeover_unknown(node) && points.iter().any(|point| point.is_takeover);
    let model = node.clients().consumers.message_model(group);
    // A broadcasting consumer may pull before its first heartbeat.
    let keeps_own_offsets =
        may_never_commit && stored.is_none() && (is_takeover || model == Some(MessageModel::Broadcasting));
    let is_running = match claim {
        Claim::CommittingPull | Claim::LitePull => true,
        Claim::Commit => node.clients().consumers.clients(group).next().is_some(),
        Claim::LongPoll | Claim::Read => keeps_own_offsets,
    };
    // Most new groups have replaced nothing, so only a consumer that gives itself away is in doubt.
    points.retain(|point| !point.is_founding() || is_takeover || (is_running && stored.is_none()));
    let (min, max) = node.group.queue_ends(topic, queue_id);
    let position = Position { claim, queue_offset, stored, min, max, is_running };
    let consumers = &node.services.takeover.consumers;
    if is_ahead
        && let Some(resume_at) = judge(node, key, position, &points).await
        && !has_proof(node, key, client, queue_offset, is_takeover).await
    {
        if claim != Claim::Commit && node.group.is_ready() {
            consumers.lock().record_rewind(key, queue_offset, resume_at, max);
        }
        return Err(resume_at);
    }
    if claim != Claim::Commit {
        let may_be_doubted = !points.is_empty() && (is_running || stored.is_some());
        consumers.lock().verify(key, keeps_own_offsets.then_some(client), may_never_commit && may_be_doubted);
        node.services.takeover.has_announcement.notify_one();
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

/// If any fork point casts doubt on the offset, returns where it is safe to resume.
async fn judge(node: &Node, key: QueueKey<'_>, position: Position, points: &[ForkPoint]) -> Option<i64> {
    let mut safe_offsets = Vec::new();
    for point in points {
        // If the queue is unreadable, assume the worst.
        let end = queue_end_at(node, key, point).await.or(position.stored).unwrap_or(position.min);
        safe_offsets.extend(position.judge(point.is_takeover, end));
    }
    safe_offsets.into_iter().min()
}

/// Whether any node has a reason to trust the offset. Announcements take a moment, and lookups are not announced.
async fn has_proof(
    node: &Node,
    key: QueueKey<'_>,
    client: SocketAddr,
    queue_offset: i64,
    is_takeover: bool,
) -> bool {
    let (group, topic, queue_id) = (key.0.to_owned(), key.1.to_owned(), key.2);
    let inquiry = Notice::Consumer { group, topic, queue_id, client, queue_offset };
    let mut records = notice::ask_all(&node.group.raft, &inquiry).await;
    records.push(ConsumerRecord::of(node, key, client, queue_offset));
    records.iter().filter_map(|record| record.proof).any(|proof| match proof {
        Proof::Verified => true,
        Proof::SameHost => !records.iter().any(|record| record.is_suspect),
        // The application may have kept the offset from before.
        Proof::Seek => !is_takeover,
    })
}

async fn queue_end_at(node: &Node, (_, topic, queue_id): QueueKey<'_>, point: &ForkPoint) -> Option<i64> {
    let Some(queue) = node.group.queues.get(topic, queue_id as u32) else { return Some(0) };
    let at = CommitlogOffset(point.commitlog_offset);
    let end = node.readers.run(move || queue.first_stored_from(at, queue.max())).await?;
    end.ok().map(|end| end.0 as i64)
}
