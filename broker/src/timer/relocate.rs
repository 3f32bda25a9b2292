//! Messages that wait for long keep the log from being purged, and the list of records that are done with from being forgotten. So the
//! leader moves them on: a copy at the end of the log, and the effect that takes the old record, are one entry. RocketMQ
//! does the same with what waits for more than two days.
//!
//! While the disk is full `deliver.rs` is paused, and due messages of the oldest segment are delivered here instead.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use bytes::BytesMut;
use platform::watch;
use protocol::names;
use raft::{Priority, ProposeError};
use store::{CommitlogOffset, ConsumeQueue, QueueOffset};
use tracing::{debug, info, warn};

use crate::node::Node;
use crate::node::reserve::ReleaseLimits;
use crate::node::ticks::Ticks;
use crate::pull::verify::VerifiedEntry;
use crate::stats::name as stat;
use crate::timer::QUEUE;
use crate::timer::deliver::{proposal, set_aside};
use crate::timer::record::{TimerRecord, Undeliverable};
use crate::timer::state::TimerState;

/// How often is looked whether something has to move.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// Records that are moved in one entry.
const BATCH_MESSAGES: usize = 256;
/// What is due so soon is delivered, and does not move any more.
const DUE_SOON_MS: i64 = 1_000;
/// So many records may be done with behind the first one that waits, and as many again for each that waits: 8 of them take a byte of
/// memory, and a new leader reads 20 bytes of each.
const TAKEN_MAX: u64 = 4 << 20;
const TAKEN_PER_PENDING: u64 = 8;

/// Up to where the log may be purged if it is to be purged up to `target`: no further than to the first message that waits. Those
/// before `target` move on, so that another time it may be.
///
/// # Errors
/// If the queue cannot be read.
pub fn purge_bound(node: &Node, target: CommitlogOffset) -> io::Result<CommitlogOffset> {
    node.group.reserve.want_start(target);
    let Some(queue) = node.group.queues.get(names::TIMER_TOPIC, QUEUE as u32) else { return Ok(target) };
    let end = queue.max().0;
    let first = node.group.tables().timers().first_pending(end).max(queue.min().0);
    let Some(unit) = queue.unit(QueueOffset(first))? else { return Ok(target) };
    if unit.offset < target {
        info!(
            target = target.0,
            first_waiting = unit.offset.0,
            "old segments are kept for messages that wait for their time"
        );
    }
    Ok(unit.offset.min(target))
}

/// Moves on what has to, while this node leads, until shutdown.
pub async fn run(node: Arc<Node>, shutdown: watch::Receiver<bool>) {
    let mut ticks = Ticks::new(POLL_INTERVAL, shutdown);
    while ticks.next().await {
        while let Some(term) = node.group.serving_term() {
            if !relocate_batch(&node, term).await {
                break;
            }
        }
    }
}

/// Moves some records. Returns whether more may have to.
async fn relocate_batch(node: &Arc<Node>, term: u64) -> bool {
    let reader = Arc::clone(node);
    let batch = match node.platform.tasks.spawn_blocking(move || build_batch(&reader, term)).await {
        Ok(batch) => batch,
        Err(error) => {
            warn!(%error, "old messages with a time of delivery not read");
            return false;
        }
    };
    let Batch { units, count, taken, delivered_to } = batch;
    if taken.is_empty() {
        return false;
    }
    let outcome = match proposal(units, count, &taken) {
        Ok(proposal) => {
            node.group.raft.propose_in_term(term, proposal.with_priority(Priority::Release)).await
        }
        Err(error) => {
            warn!(%error, "old messages with a time of delivery not moved on");
            node.own::<TimerState>().claims.release(term, &taken);
            return false;
        }
    };
    // What is not known to be moved stays claimed for this term.
    if !matches!(outcome, Err(ProposeError::Unknown)) {
        node.own::<TimerState>().claims.release(term, &taken);
    }
    match &outcome {
        Ok(_) => debug!(count, first = taken[0], "messages that wait for their time moved on in the log"),
        Err(error) => debug!(%error, "messages that wait for their time not moved on"),
    }
    for topic in delivered_to.iter().filter(|_| outcome.is_ok()) {
        node.stats.counter(stat::TIMER_DEQUEUE_NUMS, topic).add(1);
    }
    outcome.is_ok()
}

#[derive(Default)]
struct Batch {
    units: BytesMut,
    count: u32,
    taken: Vec<u64>,
    /// The topic of each message that is delivered rather than moved.
    delivered_to: Vec<String>,
}

/// The first records that wait, as long as they have to move. They are claimed.
fn build_batch(node: &Node, term: u64) -> io::Result<Batch> {
    let mut batch = Batch::default();
    let Some(queue) = node.group.queues.get(names::TIMER_TOPIC, QUEUE as u32) else { return Ok(batch) };
    let (is_full, limits) = (node.group.is_disk_full(), node.group.release_limits());
    let candidates = candidates(node, &queue, limits, is_full)?;
    let claimed = {
        let tables = node.group.tables();
        node.own::<TimerState>().claims.claim(term, candidates, |offset| tables.timers().is_completed(offset))
    };
    let (mut skipped, mut last_verified) = (Vec::new(), VerifiedEntry::default());
    let batch_bytes = node.group.release_batch_bytes();
    for offset in claimed {
        let record = TimerRecord::read(node, &queue, offset, &mut last_verified).ok().flatten();
        let fits =
            |record: &TimerRecord| batch.count == 0 || batch.units.len() + record.bytes() <= batch_bytes;
        let Some(record) = record.filter(fits) else {
            skipped.push(offset); // whoever delivers it tells what is wrong with it
            continue;
        };
        let due_at_ms = node.own::<TimerState>().clocks().due_at_ms(offset, record.timing);
        let now_ms = node.monotonic().as_millis() as i64;
        let may_move = !is_full || record.commitlog_offset < limits.move_timers_below;
        let copied = match due_at_ms.map(|due_at_ms| due_at_ms.saturating_sub(now_ms)) {
            Some(delay_ms) if delay_ms > DUE_SOON_MS && may_move => {
                record.relocate(node, delay_ms as u64, &mut batch.units)
            }
            Some(..=0) if is_full => {
                record.deliver(node, &mut batch.units).map(|topic| batch.delivered_to.push(topic))
            }
            _ => {
                skipped.push(offset);
                continue;
            }
        };
        match copied {
            Ok(()) => batch.count += 1,
            Err(Undeliverable::TopicDeleted(_)) => {}
            Err(reason) => set_aside(node, offset, &reason),
        }
        batch.taken.push(offset);
    }
    node.own::<TimerState>().claims.release(term, &skipped);
    Ok(batch)
}

/// The first records that wait and have to move or, on a full disk, may be delivered.
fn candidates(
    node: &Node,
    queue: &ConsumeQueue,
    limits: ReleaseLimits,
    is_full: bool,
) -> io::Result<Vec<u64>> {
    let (min, end) = (queue.min().0, queue.max().0);
    let timers = node.group.tables().timers().clone();
    let first = timers.first_pending(end).max(min);
    let needs_compaction =
        !is_full && end - first > TAKEN_MAX + TAKEN_PER_PENDING.saturating_mul(timers.pending(end));
    let bound = if is_full { limits.deliver_below } else { limits.move_timers_below };
    let pending = (first..end).filter(|offset| !timers.is_completed(*offset));
    let mut offsets = Vec::new();
    for offset in pending.take(BATCH_MESSAGES) {
        let is_old =
            || Ok::<_, io::Error>(queue.unit(QueueOffset(offset))?.is_some_and(|unit| unit.offset < bound));
        if !needs_compaction && !is_old()? {
            break;
        }
        offsets.push(offset);
    }
    Ok(offsets)
}
