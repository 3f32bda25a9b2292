//! Popping: the leader hands out messages one by one, each to one consumer of a group for a time. Who acknowledges one is done
//! with it; any other comes again, through a retry topic of the group and topic.
//!
//! What is handed out is committed before it is answered, and so is every acknowledgement: a new leader knows who has what.
//! What the leader decides is held against the tables once more when it is applied (`state/pop_effect.rs`), so no race, no
//! repeated request and no unknown outcome loses a message or has one handed out twice at a time.

pub mod ack;
pub mod check;
pub mod claims;
mod due;
pub mod error;
pub mod fate;
mod look;
pub mod propose;
pub mod requests;
pub mod revive;
mod told;
pub mod waits;

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use rand::Rng;

use crate::node::Node;
use crate::node::submit::Ticket;
use crate::pop::claims::Claims;
use crate::pop::waits::Waits;
use crate::state::{self, Pop, PopOfQueue, PopOutcome, PoppedQueue, Revive, Tables, retry_topic_of};
use crate::stats::name as stat;
use crate::topics::attributes;
use check::Wanted;
use claims::Claim;
use error::PopError;
use look::{Message, Seen};
use told::Popped;
use waits::ANY_QUEUE;

/// So many of a hundred pops look for messages that come again before new ones. Source: RocketMQ `popFromRetryProbability`.
const RETRY_FIRST_PERCENT: u32 = 20;
/// A pop that found others at its queues waits for them this long, whatever its client says: they take as long as a commit.
const OTHERS_WITHIN: Duration = Duration::from_secs(1);

/// What came of one round through the queues.
enum Round {
    Popped(Popped),
    /// Nothing for this group now.
    Nothing,
    /// Others are at it, or were first.
    Again,
}

/// Hands out messages: now if there are any, else when some come, until `deadline` of this node's monotonic clock. Nobody gets
/// any who `is_there` says is not: they would come again only when their time is over.
///
/// # Errors
/// As [`PopError`] says; `TimeOver` if there is nothing.
pub async fn pop(
    node: &Arc<Node>,
    term: Option<u64>,
    wanted: &Wanted,
    deadline: Duration,
    is_there: impl Fn() -> bool,
) -> Result<Popped, PopError> {
    let others_until = node.monotonic() + OTHERS_WITHIN;
    let begun = node.own::<Arc<Waits>>().endings();
    let mut was_held = false;
    loop {
        // Each time, for topic and group may go while it waits.
        check::check(node, wanted).await?;
        let serving = node.group.serving_term();
        let Some(serving) = serving.filter(|serving| term.is_none_or(|term| term == *serving)) else {
            return Err(PopError::NotLeader);
        };
        if !is_there() {
            return Err(PopError::ConsumerGone);
        }
        let until = match round(node, serving, wanted).await? {
            Round::Popped(popped) => return Ok(Popped { was_held, ..popped }),
            Round::Nothing => deadline,
            Round::Again => deadline.max(others_until),
        };
        let left = until.saturating_sub(node.monotonic());
        if left.is_zero() || node.own::<Arc<Waits>>().endings() != begun {
            return Err(PopError::TimeOver);
        }
        was_held |= wait(node, wanted, left, begun).await?;
    }
}

/// Returns when there may be something to pop, at the latest after `within`, and when waits that have `begun` at this number are ended.
/// Says whether that was not at once.
///
/// # Errors
/// If too many wait.
async fn wait(node: &Node, wanted: &Wanted, within: Duration, begun: u64) -> Result<bool, PopError> {
    let Wanted { topic, group, queue_id, filter, .. } = wanted;
    let waits = node.own::<Arc<Waits>>();
    let mut place = waits.wait(topic, group, *queue_id, filter.clone())?;
    if waits.endings() != begun || has_more(node, wanted) {
        tokio::task::yield_now().await;
        return Ok(false);
    }
    let _ = tokio::time::timeout(within, place.woken()).await;
    Ok(true)
}

/// Waits until there is something to pop, at most until `deadline`; says whether there is.
///
/// # Errors
/// As [`PopError`] says; never `TimeOver`.
pub async fn wait_for_more(node: &Node, wanted: &Wanted, deadline: Duration) -> Result<bool, PopError> {
    let begun = node.own::<Arc<Waits>>().endings();
    loop {
        check::check(node, wanted).await?;
        if node.group.serving_term().is_none() {
            return Err(PopError::NotLeader);
        }
        if has_more(node, wanted) {
            return Ok(true);
        }
        let left = deadline.saturating_sub(node.monotonic());
        if left.is_zero() || node.own::<Arc<Waits>>().endings() != begun {
            return Ok(false);
        }
        wait(node, wanted, left, begun).await?;
    }
}

/// What a pop would give, without taking it, and how many more there are.
///
/// # Errors
/// As [`PopError`] says.
pub async fn peek(node: &Arc<Node>, wanted: &Wanted) -> Result<(Vec<Bytes>, i64), PopError> {
    check::check(node, wanted).await?;
    let (mut messages, mut rest) = (Vec::new(), 0);
    let (queues, retry) = queues(node, wanted, is_by_priority(node, wanted));
    for queue in queues.iter().chain(&retry) {
        let wants = wanted.count - messages.len() as i32;
        if wants <= 0 {
            break;
        }
        let seen = look::look(node, wanted, queue, wants).await?;
        rest += seen.rest;
        messages.extend(seen.messages.into_iter().map(|message| message.unit));
    }
    Ok((messages, rest))
}

/// Whether a pop goes by priority: the largest first, and what comes again last. Source: RocketMQ 5.4 `PopMessageProcessor`.
fn is_by_priority(node: &Node, wanted: &Wanted) -> bool {
    let factor = {
        let tables = node.group.tables();
        let has_priorities = tables.topic(&wanted.topic).is_some_and(attributes::has_priorities);
        has_priorities.then(|| attributes::priority_factor(tables.group(&wanted.group)))
    };
    !wanted.is_order
        && factor.is_some_and(|factor| {
            let mut rng = node.rng.lock().expect("nothing panics while it holds this lock");
            rng.random_range(0..100) < factor
        })
}

/// The queues that a pop looks through: those of the topic, the last one first or from any one on, and that of messages which come
/// again.
fn queues(node: &Node, wanted: &Wanted, is_by_priority: bool) -> (Vec<PoppedQueue>, Option<PoppedQueue>) {
    let Wanted { group, topic, queue_id, is_order, .. } = wanted;
    let of = |topic: &str, queue_id| PoppedQueue { group: group.clone(), topic: topic.to_owned(), queue_id };
    let tables = node.group.tables();
    let count = tables.topic(topic).map_or(0, |topic| topic.read_queue_nums);
    let mut queues: Vec<_> = match queue_id {
        queue_id if *queue_id >= 0 => vec![of(topic, *queue_id)],
        _ => (0..count).map(|queue_id| of(topic, queue_id)).collect(),
    };
    if is_by_priority {
        queues.reverse();
    } else if queues.len() > 1 {
        let first =
            node.rng.lock().expect("nothing panics while it holds this lock").random_range(0..queues.len());
        queues.rotate_left(first);
    }
    let retry = of(&retry_topic_of(&of(topic, 0)), 0);
    let has_retry = !is_order && tables.topic(&retry.topic).is_some();
    (queues, has_retry.then_some(retry))
}

/// Whether a queue has anything to look at for this group, and nobody is at it.
pub fn has_more(node: &Node, wanted: &Wanted) -> bool {
    let (queues, retry) = queues(node, wanted, false);
    queues.iter().chain(&retry).any(|queue| {
        let (_, position) = look::position(node, wanted, queue);
        position < node.group.queue_ends(&queue.topic, queue.queue_id).1
            && is_open(node, wanted, queue).is_ok()
            && !node.own::<Claims>().is_taken(queue)
    })
}

/// Whether a group may have more of a queue.
///
/// # Errors
/// With how many messages its consumers have, if it is because of them.
fn is_open(node: &Node, wanted: &Wanted, queue: &PoppedQueue) -> Result<(), usize> {
    let tables = node.group.tables();
    let Some(popped) = tables.popped(queue) else { return Ok(()) };
    if wanted.is_order {
        let is_open = popped.is_open_in_order(wanted.attempt.as_deref(), known(&tables, queue));
        return if is_open { Ok(()) } else { Err(0) };
    }
    let held = popped.lease_count();
    if held < node.live().messages.pop_held_max as usize { Ok(()) } else { Err(held) }
}

fn known(tables: &Tables, queue: &PoppedQueue) -> Option<i64> {
    tables.consumer_offset(&queue.group, &queue.topic, queue.queue_id)
}

/// Ends what consumers have in order of a queue in which the group was moved since: it would hold up what is to come.
///
/// # Errors
/// As [`propose::one`].
async fn let_go(node: &Node, term: u64, queue: &PoppedQueue) -> Result<(), PopError> {
    let over = {
        let tables = node.group.tables();
        let popped = tables.popped(queue).filter(|popped| popped.was_moved(known(&tables, queue)));
        popped.map(state::Popped::held_in_order).unwrap_or_default()
    };
    if over.is_empty() {
        return Ok(());
    }
    let (queue, now_ms) = (queue.clone(), node.now_ms() as i64);
    propose::one(node, Ticket::in_term(term), &Revive { queue, again: Vec::new(), over, now_ms })
        .await
        .map(drop)
}

/// What was found in all queues.
#[derive(Default)]
struct Found {
    seen: Vec<Seen>,
    /// Held until it is known whether they are handed out.
    claims: Vec<Claim>,
    count: i32,
    bytes: u64,
    rest: i64,
    others_are_at_it: bool,
    /// The most messages of a queue that consumers hold, where no more may be handed out for that.
    held: Option<usize>,
}

async fn round(node: &Arc<Node>, term: u64, wanted: &Wanted) -> Result<Round, PopError> {
    let is_by_priority = is_by_priority(node, wanted);
    let (queues, retry) = queues(node, wanted, is_by_priority);
    let is_retry_first = !is_by_priority && retry.is_some() && {
        let mut rng = node.rng.lock().expect("nothing panics while it holds this lock");
        rng.random_range(0..100) < RETRY_FIRST_PERCENT
    };
    let retry = Vec::from_iter(retry);
    // One answer has messages of one kind: old clients take a retry topic's queue 0 for the topic's own.
    let in_order = if is_retry_first { [retry, queues] } else { [queues, retry] };
    let mut found = Found::default();
    for queues in in_order {
        for queue in queues {
            find(node, term, wanted, queue, &mut found).await?;
        }
        if found.count > 0 {
            break;
        }
    }
    let seen: Vec<_> = std::mem::take(&mut found.seen);
    if seen.is_empty() {
        return match found.held {
            _ if found.others_are_at_it => Ok(Round::Again),
            Some(held) if held > 0 => Err(PopError::TooManyHeld {
                group: wanted.group.clone(),
                topic: wanted.topic.clone(),
                held,
                limit: node.live().messages.pop_held_max as usize,
            }),
            _ => Ok(Round::Nothing),
        };
    }
    let (queues, messages): (Vec<PopOfQueue>, Vec<Vec<Message>>) =
        seen.into_iter().map(|seen| (seen.of, seen.messages)).unzip();
    let pop = Pop {
        now_ms: node.now_ms() as i64,
        invisible_ms: wanted.invisible_ms,
        is_order: wanted.is_order,
        attempt: wanted.attempt.clone(),
        queues,
        is_anew: true,
    };
    node.group.check_room_for_pop(&pop).map_err(PopError::NoRoom)?;
    let PopOutcome::Popped { pop_ms, queues: counts } =
        propose::one(node, Ticket::in_term(term), &pop).await?
    else {
        return Err(PopError::Unknown("the outcome is not one of a pop".into()));
    };
    let taken = pop.queues.into_iter().zip(messages).zip(counts);
    let taken = taken.filter_map(|((of, messages), counts)| Some((of, messages, counts?)));
    let popped = told::popped(node, wanted, pop_ms, found.rest, taken);
    drop(found);
    if popped.messages.is_empty() {
        return Ok(Round::Again);
    }
    count(node, wanted, &popped);
    if popped.rest > 0 {
        node.own::<Arc<Waits>>().wake_one(&wanted.topic, &wanted.group, ANY_QUEUE);
    }
    Ok(Round::Popped(popped))
}

/// Looks through one queue, if there is room for more messages and nobody else is at it.
async fn find(
    node: &Arc<Node>,
    term: u64,
    wanted: &Wanted,
    queue: PoppedQueue,
    found: &mut Found,
) -> Result<(), PopError> {
    if found.count >= wanted.count || found.bytes >= node.live().messages.pull_bytes_max_in_memory {
        let (_, position) = look::position(node, wanted, &queue);
        let (min, max) = node.group.queue_ends(&queue.topic, queue.queue_id);
        found.rest += (max - position.max(min)).max(0);
        return Ok(());
    }
    let Some(claim) = node.own::<Claims>().take(queue, &wanted.topic) else {
        found.others_are_at_it = true;
        return Ok(());
    };
    if let Err(held) = is_open(node, wanted, &claim.queue) {
        found.held = found.held.max(Some(held));
        return Ok(());
    }
    if wanted.is_order {
        let_go(node, term, &claim.queue).await?;
    }
    let seen = look::look(node, wanted, &claim.queue, wanted.count - found.count).await?;
    found.rest += seen.rest;
    if seen.is_news() || !seen.messages.is_empty() {
        found.count += seen.messages.len() as i32;
        found.bytes += seen.messages.iter().map(|message| message.unit.len() as u64).sum::<u64>();
        found.seen.push(seen);
        found.claims.push(claim);
    }
    Ok(())
}

fn count(node: &Node, wanted: &Wanted, popped: &Popped) {
    let (count, bytes) =
        (popped.messages.len() as u64, popped.messages.iter().map(Bytes::len).sum::<usize>());
    let key = format!("{}@{}", wanted.topic, wanted.group);
    node.stats.counter(stat::GROUP_GET_NUMS, &key).add(count);
    node.stats.counter(stat::GROUP_GET_SIZE, &key).add(bytes as u64);
    node.stats.counter(stat::BROKER_GET_NUMS, &node.config.identity.cluster).add(count);
}
