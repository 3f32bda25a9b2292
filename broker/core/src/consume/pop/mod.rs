//! Pop consumption. The leader leases each message to one consumer in the group for a limited time. A message
//! that is not acknowledged by then is redelivered through the retry topic for that group and topic.
//!
//! Leases and acknowledgements are committed before the response is sent, so a new leader knows who holds
//! which message. Each of the leader's decisions is validated against the tables again when it is applied. As
//! a result, races, retried requests and unknown outcomes can neither lose a message nor lease it to two
//! consumers at once.

pub mod ack;
pub mod ack_leases;
pub mod check;
pub(crate) mod claims;
mod dead_letter;
pub(crate) mod error;
mod expiry;
pub mod give_up;
pub mod handover;
mod in_place;
pub(crate) mod propose;
pub mod requests;
mod response;
mod retry_limit;
pub mod revive;
mod scan;
pub mod start;
pub mod state;

use std::sync::Arc;
use std::time::Duration;

use broker_tables::state::{
    Pop, PopOutcome, PopQueueState, PoppedQueue, QueuePop, Revive, Tables, attributes, retry_topic_of,
};
use broker_tables::stats::name as stat;
use bytes::Bytes;
use check::PopParams;
use error::PopError;
use rand::Rng;
use response::PopResult;
use scan::{PoppedMessage, QueueScan};

use crate::consume::pop::claims::QueueClaim;
use crate::consume::pop::state::Pops;
use crate::node::Node;
use crate::node::services::pop::waiters::ANY_QUEUE;
use crate::node::submit::Ticket;

/// The percentage of pops that scan the retry topic first. This is RocketMQ's `popFromRetryProbability`.
const RETRY_FIRST_PERCENT: u32 = 20;
/// How long a pop waits for queues that other pops have claimed, even if the client asked not to wait. A
/// claim lasts about as long as one commit.
const CONTENTION_TIMEOUT: Duration = Duration::from_secs(1);

/// The result of one pass over the queues.
enum RoundResult {
    Popped(PopResult),
    /// There is nothing for this group right now.
    Empty,
    /// Other pops have claimed the queues, or committed first.
    Contended,
}

/// Leases messages to a consumer, waiting until the monotonic `deadline` if there are none. Nothing is leased
/// or skipped once `is_wanted` returns false, because the consumer has left or changed its filter.
///
/// # Errors
/// Returns [`PopError::Timeout`] if there are no messages. See [`PopError`] for the rest.
pub async fn pop(
    node: &Arc<Node>,
    pops: &Pops,
    term: Option<u64>,
    params: &PopParams,
    deadline: Duration,
    is_wanted: impl Fn() -> bool,
) -> Result<PopResult, PopError> {
    let contention_deadline = node.monotonic() + CONTENTION_TIMEOUT;
    let generation = node.services.pop_waiters.generation();
    let mut was_held = false;
    loop {
        // Validate on every pass, because the topic or the group may be deleted during the wait.
        check::check(node, params).await?;
        let serving_term = node.group.serving_term();
        let Some(serving_term) =
            serving_term.filter(|serving_term| term.is_none_or(|term| term == *serving_term))
        else {
            return Err(PopError::NotLeader);
        };
        if !is_wanted() {
            return Err(PopError::ConsumerGone);
        }
        if params.reads_retries() {
            node.clients().retry_readers.record_pop(&params.group, &params.topic, node.monotonic());
        }
        let until = match try_pop(node, pops, serving_term, params).await? {
            RoundResult::Popped(popped) => return Ok(PopResult { was_held, ..popped }),
            RoundResult::Empty => deadline,
            RoundResult::Contended => deadline.max(contention_deadline),
        };
        let remaining = until.saturating_sub(node.monotonic());
        if remaining.is_zero() || node.services.pop_waiters.generation() != generation {
            return Err(PopError::Timeout);
        }
        was_held |= wait(node, pops, params, remaining, generation).await?;
        // The next check would create it again.
        if node.group.tables().group(&params.group).is_none() {
            return Err(PopError::Timeout);
        }
    }
}

/// Waits until there may be something to pop, `timeout` passes, or the waiters of `generation` are canceled.
/// Returns whether it actually waited.
///
/// # Errors
/// Fails if too many pops are waiting.
async fn wait(
    node: &Node,
    pops: &Pops,
    params: &PopParams,
    timeout: Duration,
    generation: u64,
) -> Result<bool, PopError> {
    let PopParams { topic, group, queue_id, filter, .. } = params;
    let waiters = &node.services.pop_waiters;
    let mut waiter = waiters.register(topic, group, *queue_id, filter.clone())?;
    if waiters.generation() != generation || has_messages(node, pops, params) {
        tokio::task::yield_now().await;
        return Ok(false);
    }
    let _ = tokio::time::timeout(timeout, waiter.woken()).await;
    Ok(true)
}

/// Waits until there is something to pop or `deadline` passes. Returns whether there is.
///
/// # Errors
/// See [`PopError`]. Reaching the deadline is not an error.
pub async fn wait_for_messages(
    node: &Node,
    pops: &Pops,
    params: &PopParams,
    deadline: Duration,
) -> Result<bool, PopError> {
    let generation = node.services.pop_waiters.generation();
    loop {
        check::check(node, params).await?;
        if node.group.serving_term().is_none() {
            return Err(PopError::NotLeader);
        }
        let (queues, retry) = queues_to_scan(node, params, false);
        let is_due_in_place = |queue| !params.is_order && in_place::next(node, pops, queue).is_some();
        if has_messages(node, pops, params) || queues.iter().chain(&retry).any(is_due_in_place) {
            return Ok(true);
        }
        let remaining = deadline.saturating_sub(node.monotonic());
        if remaining.is_zero() || node.services.pop_waiters.generation() != generation {
            return Ok(false);
        }
        wait(node, pops, params, remaining, generation).await?;
        if node.group.tables().group(&params.group).is_none() {
            return Ok(false);
        }
    }
}

/// Returns the messages that a pop would return, without leasing them, and the number that remain.
pub async fn peek(node: &Arc<Node>, params: &PopParams) -> Result<(Vec<Bytes>, i64), PopError> {
    check::check(node, params).await?;
    let (mut messages, mut rest) = (Vec::new(), 0);
    let (queues, retry) = queues_to_scan(node, params, is_by_priority(node, params));
    for queue in queues.iter().chain(&retry) {
        let limit = params.count - messages.len() as i32;
        if limit <= 0 {
            break;
        }
        let scan = scan::scan_queue(node, params, queue, limit).await?;
        rest += scan.rest;
        messages.extend(scan.messages.into_iter().map(|message| message.unit));
    }
    Ok((messages, rest))
}

/// Decides whether this pop goes by priority: highest priority first, and retries last. Follows
/// `PopMessageProcessor` in RocketMQ 5.4.
fn is_by_priority(node: &Node, params: &PopParams) -> bool {
    let factor = {
        let tables = node.group.tables();
        let has_priorities = tables.topic(&params.topic).is_some_and(attributes::has_priorities);
        has_priorities.then(|| attributes::priority_factor(tables.group(&params.group)))
    };
    !params.is_order
        && factor.is_some_and(|factor| {
            let mut rng = node.rng.lock();
            rng.random_range(0..100) < factor
        })
}

/// Returns the topic's queues in scan order, and the retry queue if there is one. The order is descending for
/// a priority pop, and otherwise starts at the queue of a repeated attempt, or at a random one.
fn queues_to_scan(
    node: &Node,
    params: &PopParams,
    is_by_priority: bool,
) -> (Vec<PoppedQueue>, Option<PoppedQueue>) {
    let PopParams { group, topic, queue_id, .. } = params;
    let queue_of =
        |topic: &str, queue_id| PoppedQueue { group: group.clone(), topic: topic.to_owned(), queue_id };
    let tables = node.group.tables();
    let count = tables.topic(topic).map_or(0, |topic| topic.read_queue_nums);
    let mut queues: Vec<_> = match queue_id {
        queue_id if *queue_id >= 0 => vec![queue_of(topic, *queue_id)],
        _ => (0..count).map(|queue_id| queue_of(topic, queue_id)).collect(),
    };
    if is_by_priority {
        queues.reverse();
    } else if queues.len() > 1 {
        let repeated = queues.iter().position(|queue| is_leased_to_attempt(&tables, params, queue));
        let first = repeated.unwrap_or_else(|| node.rng.lock().random_range(0..queues.len()));
        queues.rotate_left(first);
    }
    let retry = queue_of(&retry_topic_of(&queue_of(topic, 0)), 0);
    let has_retry = params.reads_retries() && tables.topic(&retry.topic).is_some();
    (queues, has_retry.then_some(retry))
}

/// Whether this pop repeats the attempt that holds the queue's ordered leases.
fn is_leased_to_attempt(tables: &Tables, params: &PopParams, queue: &PoppedQueue) -> bool {
    let attempt = params.attempt.as_deref();
    attempt.is_some()
        && tables.popped(queue).is_some_and(|popped| popped.is_blocked(None) && !popped.is_blocked(attempt))
}

/// Whether any unclaimed queue has messages that this group has not scanned yet.
pub fn has_messages(node: &Node, pops: &Pops, params: &PopParams) -> bool {
    let (queues, retry) = queues_to_scan(node, params, false);
    queues.iter().chain(&retry).any(|queue| {
        let (_, position) = start::position(node, params, queue);
        position < node.group.queue_ends(&queue.topic, queue.queue_id).1
            && check_open(node, params, queue).is_ok()
            && !pops.claims.is_claimed(queue)
    })
}

/// Checks whether the group may lease more messages from a queue.
///
/// # Errors
/// Returns the number of leases if the queue is at its limit, or 0 if an ordered pop is blocked.
fn check_open(node: &Node, params: &PopParams, queue: &PoppedQueue) -> Result<(), usize> {
    let tables = node.group.tables();
    let Some(popped) = tables.popped(queue) else { return Ok(()) };
    if params.is_order {
        let is_open = popped.can_pop_ordered(params.attempt.as_deref(), stored_offset(&tables, queue));
        return if is_open { Ok(()) } else { Err(0) };
    }
    let held = popped.lease_count();
    if held < node.live().messages.pop_inflight_max as usize { Ok(()) } else { Err(held) }
}

fn stored_offset(tables: &Tables, queue: &PoppedQueue) -> Option<i64> {
    tables.consumer_offset(&queue.group, &queue.topic, queue.queue_id)
}

/// Ends the ordered leases on a queue whose consumer offset has since been moved. They would otherwise block
/// the queue.
async fn release_stale_leases(node: &Node, term: u64, queue: &PoppedQueue) -> Result<(), PopError> {
    let stale = {
        let tables = node.group.tables();
        let popped = tables.popped(queue).filter(|popped| popped.was_moved(stored_offset(&tables, queue)));
        popped.map(PopQueueState::ordered_handles).unwrap_or_default()
    };
    if stale.is_empty() {
        return Ok(());
    }
    let (queue, now_ms) = (queue.clone(), node.now_ms() as i64);
    propose::one(node, Ticket::in_term(term), &Revive { queue, copied: Vec::new(), uncopied: stale, now_ms })
        .await
        .map(drop)
}

/// The messages collected so far in one pass over the queues.
#[derive(Default)]
struct Candidates {
    scans: Vec<QueueScan>,
    /// Held until the proposal's outcome is known.
    claims: Vec<QueueClaim>,
    count: i32,
    bytes: u64,
    rest: i64,
    is_contended: bool,
    is_filter_outdated: bool,
    /// The highest lease count among the queues that are closed to further pops.
    held: Option<usize>,
}

async fn try_pop(
    node: &Arc<Node>,
    pops: &Pops,
    term: u64,
    params: &PopParams,
) -> Result<RoundResult, PopError> {
    if !start::store_offsets(node, pops, term, params).await? {
        tokio::time::sleep(start::BACKOFF).await;
        return Ok(RoundResult::Contended);
    }
    if params.is_order || pops.uncopied.lock().is_empty() {
        return pop_next(node, pops, term, params).await;
    }
    // They take turns, because a message that always fails is always due again.
    let is_in_place_first = node.rng.lock().random_bool(0.5);
    if is_in_place_first && let Some(popped) = pop_in_place(node, pops, term, params).await? {
        return Ok(popped);
    }
    match pop_next(node, pops, term, params).await {
        result @ (Ok(RoundResult::Empty | RoundResult::Contended) | Err(PopError::TooManyLeases { .. })) => {
            pop_in_place(node, pops, term, params).await?.map_or(result, Ok)
        }
        result => result,
    }
}

async fn pop_in_place(
    node: &Arc<Node>,
    pops: &Pops,
    term: u64,
    params: &PopParams,
) -> Result<Option<RoundResult>, PopError> {
    let (queues, retry) = queues_to_scan(node, params, false);
    let popped = in_place::pop(node, pops, term, params, queues.iter().chain(&retry)).await?;
    let popped = popped.inspect(|popped| record_stats(node, &params.topic, &params.group, &popped.messages));
    Ok(popped.map(RoundResult::Popped))
}

/// Leases messages that the group has not been given yet, or their retry copies.
async fn pop_next(
    node: &Arc<Node>,
    pops: &Pops,
    term: u64,
    params: &PopParams,
) -> Result<RoundResult, PopError> {
    let is_by_priority = is_by_priority(node, params);
    let (queues, retry) = queues_to_scan(node, params, is_by_priority);
    let is_retry_first = !is_by_priority && retry.is_some() && {
        let mut rng = node.rng.lock();
        params.is_fifo_group || rng.random_range(0..100) < RETRY_FIRST_PERCENT
    };
    let retry = Vec::from_iter(retry);
    // Never mix retries and new messages in one response. Old clients confuse queue 0 of the retry topic with
    // queue 0 of the topic itself.
    let scan_order = if is_retry_first { [retry, queues] } else { [queues, retry] };
    let (mut candidates, mut unreadable) = (Candidates::default(), None);
    for queues in scan_order {
        for queue in queues {
            match collect_candidates(node, pops, term, params, queue, &mut candidates).await {
                // It must not hold up the other queues.
                Err(error @ PopError::Read(_)) => unreadable = Some(error),
                result => result?,
            }
            // Scanning an empty queue never waits, and a topic may have 65,536 of them.
            tokio::task::coop::consume_budget().await;
        }
        if candidates.count > 0 {
            break;
        }
    }
    if params.bytes_max.is_some_and(|bytes_max| candidates.bytes > bytes_max) {
        return Err(PopError::NoRoom { bytes: candidates.bytes });
    }
    let scans: Vec<_> = std::mem::take(&mut candidates.scans);
    if scans.is_empty() {
        if candidates.is_filter_outdated {
            return Err(PopError::FilterOutdated);
        }
        unreadable.filter(|_| !candidates.is_contended).map_or(Ok(()), Err)?;
        return match candidates.held {
            _ if candidates.is_contended => Ok(RoundResult::Contended),
            Some(held) if held > 0 => Err(PopError::TooManyLeases {
                group: params.group.clone(),
                topic: params.topic.clone(),
                held,
                limit: node.live().messages.pop_inflight_max as usize,
            }),
            _ => Ok(RoundResult::Empty),
        };
    }
    let (queues, messages): (Vec<QueuePop>, Vec<Vec<PoppedMessage>>) =
        scans.into_iter().map(|scan| (scan.pop, scan.messages)).unzip();
    let pop = Pop {
        now_ms: node.now_ms() as i64,
        invisible_ms: params.invisible_ms,
        is_order: params.is_order,
        attempt: params.attempt.clone(),
        queues,
        resets_later: true,
    };
    node.group.reserve_space_for_pop(&pop).map_err(PopError::TableFull)?;
    let PopOutcome::Popped { pop_ms, queues: counts } =
        propose::one(node, Ticket::in_term(term), &pop).await?
    else {
        return Err(PopError::Unknown("unexpected outcome type for a pop".into()));
    };
    let leased = pop.queues.into_iter().zip(messages).zip(counts);
    let leased = leased.filter_map(|((queue_pop, messages), counts)| Some((queue_pop, messages, counts?)));
    let popped = response::build(node, params, pop_ms, candidates.rest, leased);
    drop(candidates);
    if popped.messages.is_empty() {
        return Ok(RoundResult::Contended);
    }
    record_stats(node, &params.topic, &params.group, &popped.messages);
    if popped.rest > 0 {
        node.services.pop_waiters.wake_one(&params.topic, &params.group, params.queue_id.max(ANY_QUEUE));
    }
    Ok(RoundResult::Popped(popped))
}

/// Scans one queue, unless the response or the log entry is full, or another pop has claimed the queue.
async fn collect_candidates(
    node: &Arc<Node>,
    pops: &Pops,
    term: u64,
    params: &PopParams,
    queue: PoppedQueue,
    candidates: &mut Candidates,
) -> Result<(), PopError> {
    if candidates.count >= params.count
        || (params.has_distinct_groups && candidates.count > 0)
        || candidates.bytes >= node.live().messages.pull_bytes_max_in_memory
        || candidates.scans.len() >= propose::queues_max(node, params)
    {
        let (_, position) = start::position(node, params, &queue);
        let (min, max) = node.group.queue_ends(&queue.topic, queue.queue_id);
        candidates.rest += (max - position.max(min)).max(0);
        return Ok(());
    }
    let Some(claim) = pops.claims.try_claim(queue.clone(), &params.topic) else {
        // Idle pops collide on drained queues, which are not worth waiting for.
        let (_, position) = start::position(node, params, &queue);
        candidates.is_contended |= position < node.group.queue_ends(&queue.topic, queue.queue_id).1;
        return Ok(());
    };
    if let Err(held) = check_open(node, params, &claim.queue) {
        candidates.held = candidates.held.max(Some(held));
        return Ok(());
    }
    if params.is_order {
        release_stale_leases(node, term, &claim.queue).await?;
    }
    let count = if is_retrying(node, params, &claim.queue) { 1 } else { params.count - candidates.count };
    let scan = scan::scan_queue(node, params, &claim.queue, count).await?;
    candidates.rest += scan.rest;
    candidates.is_filter_outdated |= scan.is_filter_outdated;
    if scan.moves_offset() || !scan.messages.is_empty() {
        candidates.count += scan.messages.len() as i32;
        candidates.bytes += scan.messages.iter().map(|message| message.unit.len() as u64).sum::<u64>();
        candidates.scans.push(scan);
        candidates.claims.push(claim);
    }
    Ok(())
}

/// Whether a FIFO group is working through a batch that failed.
fn is_retrying(node: &Node, params: &PopParams, queue: &PoppedQueue) -> bool {
    let attempt = params.attempt.as_deref();
    params.is_fifo_group
        && node.group.tables().popped(queue).is_some_and(|popped| popped.has_redeliveries(attempt))
}

/// Counts messages as delivered.
pub fn record_stats(node: &Node, topic: &str, group: &str, messages: &[Bytes]) {
    let (count, bytes) = (messages.len() as u64, messages.iter().map(Bytes::len).sum::<usize>());
    let key = format!("{topic}@{group}");
    node.stats.counter(stat::GROUP_GET_NUMS, &key).add(count);
    node.stats.counter(stat::GROUP_GET_SIZE, &key).add(bytes as u64);
    node.stats.counter(stat::BROKER_GET_NUMS, &node.config.identity.cluster).add(count);
}
