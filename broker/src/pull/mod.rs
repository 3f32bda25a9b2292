//! The pull path: reads messages from a queue, or holds the request until some arrive.
//!
//! Any node can serve pulls from the entries that it has applied. Only a ready leader may report that an
//! offset is out of range, because that response moves the consumer. Other nodes forward such pulls to the
//! leader.
//!
//! Each read is first planned from memory. Recent messages are read inline. Older ones may have to come from
//! disk, so they queue for a small pool of readers, and a consumer with a backlog cannot delay the others.

pub mod check;
mod matcher;
pub mod read;
pub mod relocated;
pub mod requests;
mod subscription;
pub mod verify;
pub mod wake;

use std::sync::Arc;
use std::time::Duration;

use platform::mutants::is_active;
use protocol::ResponseCode as code;
use protocol::command::pull::{PullRequest, sys_flag};
use tracing::warn;

use crate::node::Node;
use crate::node::confirm::confirm_local;
use crate::node::group::SUBMIT_TIMEOUT;
use crate::node::services::pull::read_result::{MessageBatch, ReadResult, ReadStatus};
use crate::node::services::pull::types::{Filter, HeldPull, Invalid, PullCallback, PullError, PullResult};
use crate::node::submit::{self, Ticket};
use crate::state::{Change, OffsetRow};
use crate::stats::name as stat;
use crate::topics::defaults;
use check::check;
use read::{QueueRead, ReadLimits, ReadPlan, plan};
use verify::QueueReadError;

/// The longest time that a pull is held, whatever the client requests. It must stay below the idle timeout of
/// connections.
const SUSPEND_MAX: Duration = Duration::from_secs(60);

/// Serves one pull. Calls `on_done` immediately, when a message arrives, or when the long poll expires.
pub fn pull(node: &Arc<Node>, header: PullRequest, on_done: PullCallback) {
    match check(node, &header) {
        Ok(filter) => start(node, HeldPull::new(header, filter, on_done)),
        Err(Invalid::UnknownGroup) => {
            let node = Arc::clone(node);
            platform::spawn(async move {
                if let Err(error) = create_group(&node, &header.consumer_group).await {
                    return on_done(Err(error));
                }
                match check(&node, &header) {
                    Ok(filter) => start(&node, HeldPull::new(header, filter, on_done)),
                    Err(Invalid::UnknownGroup) => on_done(Err(PullError::GroupNotApplied)),
                    Err(invalid) => on_done(Err(PullError::Invalid(invalid))),
                }
            });
        }
        Err(invalid) => on_done(Err(PullError::Invalid(invalid))),
    }
}

/// Creates a consumer group on its first pull.
async fn create_group(node: &Node, name: &str) -> Result<(), PullError> {
    let group = defaults::new_group(name, &node.live());
    let group = group.map_err(|rejection| PullError::Invalid(Invalid::Rejected(rejection)))?;
    let change = Change::PutGroups { groups: vec![group], only_new: true, now_ms: node.now_ms() };
    node.group.submit(change).await.map(drop).map_err(PullError::CreateGroup)
}

/// Records the offsets that the request carries, then makes the first read.
fn start(node: &Arc<Node>, pull: HeldPull) {
    let header = &pull.header;
    if pending_reset(node, header).is_some() {
        // A follower's state may be stale: the reset may already have been delivered or replaced.
        let Some(term) = node.group.serving_term() else {
            return (pull.on_done)(Err(PullError::NeedsLeader));
        };
        platform::spawn(deliver_reset(Arc::clone(node), pull, term));
        return;
    }
    store_offset(node, header);
    let key = (header.consumer_group.as_str(), header.topic.as_str(), header.queue_id);
    node.clients().pull_offsets.put(key, header.queue_offset);
    try_read(node, pull, Attempt::First);
}

/// The reason for a read, which determines whether the pull may be held afterwards.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Attempt {
    /// The pull has just arrived.
    First,
    /// A message that may match has arrived.
    Woken,
    /// The long poll is over. Whatever this read returns is the response.
    Last,
}

/// Reads again after a new message has arrived. If nothing matches, the pull is held again.
pub fn wake(node: &Arc<Node>, pull: HeldPull) {
    try_read(node, pull, Attempt::Woken);
}

/// Ends a long poll and responds with whatever the queue has now.
pub fn finish(node: &Arc<Node>, pull: HeldPull) {
    try_read(node, pull, Attempt::Last);
}

/// Ends all long polls. Each response names the node to pull from next.
pub fn finish_all(node: &Arc<Node>) {
    for pull in node.services.held_pulls.drain() {
        finish(node, pull);
    }
}

fn try_read(node: &Arc<Node>, pull: HeldPull, attempt: Attempt) {
    let header = &pull.header;
    // Get the term before reading, so that the data is at least as new as the term.
    let term = node.group.serving_term();
    match plan(&node.group, &header.topic, header.queue_id, pull.next) {
        ReadPlan::Empty(result) => {
            node.stats.record_read(false, Duration::ZERO);
            settle(node, pull, result, term, attempt);
        }
        ReadPlan::Read(queue_read) if queue_read.is_fresh => read(node, pull, &queue_read, term, attempt),
        ReadPlan::Read(queue_read) => {
            let Some(key) = node.readers.reserve() else {
                return (pull.on_done)(Err(PullError::TooManyReads));
            };
            let node = Arc::clone(node);
            key.read(move || read(&node, pull, &queue_read, term, attempt));
        }
    }
}

fn read(node: &Arc<Node>, pull: HeldPull, queue_read: &QueueRead, term: Option<u64>, attempt: Attempt) {
    let header = &pull.header;
    let limits = ReadLimits::new(node, header.max_msg_nums);
    let started = node.monotonic();
    match queue_read.read(&node.group, &pull.filter, &limits) {
        Ok(result) => {
            node.stats.record_read(result.messages.count > 0, node.monotonic().saturating_sub(started));
            settle(node, pull, result, term, attempt);
        }
        Err(error) => fail(pull, &error),
    }
}

fn fail(pull: HeldPull, error: &QueueReadError) {
    let HeldPull { header, on_done, .. } = pull;
    warn!(topic = header.topic, queue = header.queue_id, offset = header.queue_offset, %error, "failed to read messages for a pull");
    on_done(Err(PullError::Read(error.to_string())));
}

/// Responds with the result of a read, or holds the pull.
fn settle(node: &Arc<Node>, mut pull: HeldPull, mut result: ReadResult, term: Option<u64>, attempt: Attempt) {
    let may_correct = term.is_some()
        && !(result.status == ReadStatus::OffsetTooSmall && node.group.lacks_retained_messages());
    if result.code() == code::PULL_OFFSET_MOVED && !may_correct && !is_active("stale-leader-read") {
        return (pull.on_done)(Err(PullError::NeedsLeader));
    }
    if may_correct && result.requested > result.max && !pull.has_caught_up {
        return catch_up(node, pull, attempt);
    }
    let may_hold = match attempt {
        Attempt::First => {
            result.code() == code::PULL_NOT_FOUND
                && pull.header.sys_flag & sys_flag::SUSPEND != 0
                && !is_redirecting(node)
        }
        // The new messages did not match. `pull.next` moves past them, so they are not scanned again.
        Attempt::Woken => {
            [code::PULL_NOT_FOUND, code::PULL_RETRY_IMMEDIATELY].contains(&result.code())
                && pull.deadline.is_some_and(|deadline| node.monotonic() < deadline)
        }
        Attempt::Last => false,
    };
    pull.next = result.next;
    if may_hold {
        return hold(node, pull);
    }
    if result.status == ReadStatus::OffsetOverflowOne && result.next > pull.header.queue_offset {
        result.status = ReadStatus::NoMatchedMessage; // earlier attempts skipped messages
    }
    respond(node, pull, result, term);
}

/// Reads again once every committed entry is applied here. A follower can deliver a message before the leader
/// has applied it, so an offset past the end of the leader's queue may still be valid.
fn catch_up(node: &Arc<Node>, pull: HeldPull, attempt: Attempt) {
    let node = Arc::clone(node);
    platform::spawn(async move {
        match confirm_local(&node).await {
            Ok(_) => try_read(&node, HeldPull { has_caught_up: true, ..pull }, attempt),
            Err(error) => (pull.on_done)(Err(PullError::ConfirmQueueEnd(error))),
        }
    });
}

/// Whether this node is draining and sends its consumers to other nodes.
fn is_redirecting(node: &Node) -> bool {
    node.pulls_from_followers() && node.services.routes.is_draining()
}

fn hold(node: &Arc<Node>, mut pull: HeldPull) {
    let deadline = pull.deadline.unwrap_or_else(|| node.monotonic() + hold_timeout(node, &pull.header));
    pull.deadline = Some(deadline);
    let (topic, queue_id, offset) = (pull.header.topic.clone(), pull.header.queue_id, pull.next);
    if let Err(pull) = node.services.held_pulls.park(&topic, queue_id, offset, deadline, pull) {
        return finish(node, pull); // the table is full; the client will pull again
    }
    // A message may have arrived between the read and the parking.
    let Some(end) = node.group.queues.get(&topic, queue_id as u32).map(|queue| queue.max().0 as i64) else {
        return;
    };
    if end > offset {
        for pull in node.services.held_pulls.take_behind(&topic, queue_id, end) {
            // Wake it from a new task. A direct call would recurse once for each message that does not match.
            let node = Arc::clone(node);
            platform::spawn(async move { wake(&node, pull) });
        }
    }
}

fn hold_timeout(node: &Node, header: &PullRequest) -> Duration {
    let live = node.live();
    if live.messages.long_polling {
        Duration::from_millis(header.suspend_timeout_ms.max(0) as u64).min(SUSPEND_MAX)
    } else {
        Duration::from_millis(live.messages.short_polling_ms)
    }
}

fn pending_reset(node: &Node, header: &PullRequest) -> Option<i64> {
    node.group.tables().pending_reset(&header.consumer_group, &header.topic, header.queue_id)
}

/// Moves the consumer to the offset that an operator has set. The leader of `term` commits the pickup first,
/// so that the reset takes effect only once.
async fn deliver_reset(node: Arc<Node>, pull: HeldPull, term: u64) {
    let header = &pull.header;
    let _no_newer_reset = node.group.resets.read().await;
    let Some(next) = pending_reset(&node, header) else { return try_read(&node, pull, Attempt::First) };
    let changes = [Change::TakeReset {
        group: header.consumer_group.clone(),
        topic: header.topic.clone(),
        queue_id: header.queue_id,
    }];
    if let Err(error) =
        submit::submit_with(&node.group.raft, Ticket::in_term(term), &changes, SUBMIT_TIMEOUT).await
    {
        return (pull.on_done)(Err(PullError::TakeReset(error)));
    }
    let (min, max) = node.group.queue_ends(&header.topic, header.queue_id);
    let (status, requested) = (ReadStatus::OffsetReset, header.queue_offset);
    let result = ReadResult { status, requested, next, min, max, messages: MessageBatch::default() };
    respond(&node, pull, result, node.group.serving_term());
}

/// Stores the consumer offset that a pull carries. Followers ignore it, since the consumer will report it
/// again.
fn store_offset(node: &Node, header: &PullRequest) {
    if header.sys_flag & sys_flag::COMMIT_OFFSET == 0 || header.commit_offset < 0 {
        return;
    }
    let group = &node.group;
    let Some(term) = group.serving_term() else { return };
    let stored = group
        .offsets
        .get(term, &header.consumer_group, &header.topic, header.queue_id)
        .or_else(|| group.tables().consumer_offset(&header.consumer_group, &header.topic, header.queue_id));
    if stored == Some(header.commit_offset) {
        return; // most pulls repeat the stored offset
    }
    let row = OffsetRow {
        group: header.consumer_group.clone(),
        topic: header.topic.clone(),
        queue_id: header.queue_id,
        queue_offset: header.commit_offset,
    };
    if group.reserve_space_for_offset(&row).is_ok() {
        group.offsets.store(term, row);
    }
}

/// Returns the broker id that the consumer should pull from next. An id that an operator has configured for
/// the group takes precedence.
///
/// SQL92 consumers stay with the leader, because a Java client sends its expression to another node only with
/// its next heartbeat, up to 30 s later.
fn suggested_broker_id(node: &Node, header: &PullRequest, filter: &Filter, configured_id: i64) -> i64 {
    let (routes, node_id) = (&node.services.routes, node.group.node_id());
    if !node.group.is_caught_up() {
        return routes.fallback(node_id, node.monotonic()).unwrap_or(node_id as i64);
    }
    if configured_id != 0
        && configured_id != node_id as i64
        && node.group.is_unavailable(configured_id as u64)
    {
        return 0;
    }
    if configured_id != 0 || !node.pulls_from_followers() || matches!(filter, Filter::Sql(_)) {
        return configured_id;
    }
    routes.suggest_broker(node_id, (header.consumer_group.as_str(), header.queue_id), node.monotonic())
}

fn respond(node: &Node, pull: HeldPull, look: ReadResult, term: Option<u64>) {
    let HeldPull { header, filter, on_done, deadline, .. } = pull;
    if look.messages.count > 0 {
        let key = format!("{}@{}", header.topic, header.consumer_group);
        node.stats.counter(stat::GROUP_GET_NUMS, &key).add(look.messages.count);
        node.stats.counter(stat::GROUP_GET_SIZE, &key).add(look.messages.bytes);
        node.stats.counter(stat::BROKER_GET_NUMS, &node.config.identity.cluster).add(look.messages.count);
    }
    let tables = node.group.tables();
    let (group, topic) = (tables.group(&header.consumer_group), tables.topic(&header.topic));
    let result = PullResult {
        read: look,
        term,
        was_held: deadline.is_some(),
        suggest_broker_id: suggested_broker_id(
            node,
            &header,
            &filter,
            group.map_or(0, |group| group.broker_id),
        ),
        group_sys_flag: group.map(|group| group.sys_flag),
        topic_sys_flag: topic.map(|topic| topic.sys_flag),
    };
    drop(tables);
    on_done(Ok(result));
}
