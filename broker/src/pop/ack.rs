//! What consumers say of messages that they have popped: done, or still at it.

use std::sync::Arc;

use std::str::FromStr;

use protocol::command::pop::AckRequest;
use protocol::names;
use protocol::pop::{Handle, Origin};
use raft::Proposal;
use store::codec::GIVE_BACK_SINCE;

use crate::node::Node;
use crate::node::submit::Ticket;
use crate::pop::error::PopError;
use crate::pop::propose;
use crate::pop::waiters::ANY_QUEUE;
use crate::pop::waiters::PopWaiters;
use crate::state::{Ack, AckResult, ChangeLease, GiveBack, LeaseHandle, PopOutcome, PoppedQueue};

/// The queue that a popped message lies in. Old clients name the topic that it was sent to, and only the handle tells that
/// it lies in the retry topic.
pub fn queue_of(group: &str, topic: &str, queue_id: i32, handle: &Handle) -> PoppedQueue {
    let topic = match handle.origin {
        Origin::Topic => topic.to_owned(),
        // This broker writes no others.
        Origin::OldRetry | Origin::Retry => Origin::Retry.real_topic(group, topic),
    };
    PoppedQueue { group: group.to_owned(), topic, queue_id }
}

/// The message that an acknowledgement names, by its handle.
///
/// # Errors
/// If the handle is none.
pub fn parse_receipt(header: &AckRequest) -> Result<(PoppedQueue, LeaseHandle), <Handle as FromStr>::Err> {
    let handle: Handle = header.handle.parse()?;
    let queue = queue_of(&header.consumer_group, &header.topic, header.queue_id, &handle);
    Ok((queue, LeaseHandle { offset: header.offset, pop_ms: handle.pop_ms }))
}

/// Consumers are done with these messages. Returns what became of each, in order; committed when this returns.
///
/// # Errors
/// As [`PopError`] says.
pub async fn ack(
    node: &Node,
    ticket: Ticket,
    acks: Vec<(PoppedQueue, Vec<LeaseHandle>)>,
) -> Result<Vec<Vec<AckResult>>, PopError> {
    let ticket = pin_to_serving_term(node, ticket)?;
    let mut results = Vec::with_capacity(acks.len());
    let (mut proposal, mut proposed) = (Proposal::default(), Vec::new());
    for (queue, held) in acks {
        match final_states(node, &queue, &held) {
            // Nothing for the log.
            Some(states) => results.push(states),
            None => {
                let ack = Ack { queue, handles: held, now_ms: node.now_ms() as i64 };
                proposal = proposal.with_effect(propose::encode(node, &ack)?);
                proposed.push((results.len(), ack.queue));
                results.push(Vec::new());
            }
        }
    }
    if proposed.is_empty() {
        return Ok(results);
    }
    let outcomes = propose::outcomes(node, ticket, proposal).await?;
    for ((index, queue), outcome) in proposed.into_iter().zip(outcomes) {
        let PopOutcome::Acked(states) = outcome else {
            return Err(PopError::Unknown("the outcome is not one of an acknowledgement".into()));
        };
        results[index] = states;
        wake_if_unblocked(node, &queue);
    }
    Ok(results)
}

/// The ticket with the term in which this node may take something in.
fn pin_to_serving_term(node: &Node, ticket: Ticket) -> Result<Ticket, PopError> {
    let serving_term = node.group.serving_term();
    let serving_term =
        serving_term.filter(|serving_term| ticket.term.is_none_or(|term| term == *serving_term));
    Ok(Ticket { term: Some(serving_term.ok_or(PopError::NotLeader)?), ..ticket })
}

/// What became of these messages, if no consumer has any of them. What a leader answered for is in its tables, and what is
/// no longer there never comes back under the same handle.
fn final_states(node: &Node, queue: &PoppedQueue, held: &[LeaseHandle]) -> Option<Vec<AckResult>> {
    let tables = node.group.tables();
    let Some(popped) = tables.popped(queue) else { return Some(vec![AckResult::NotHeld; held.len()]) };
    let is_known = !held.iter().any(|held| popped.is_leased(*held));
    is_known.then(|| held.iter().map(|held| popped.classify_stale(*held)).collect())
}

/// A consumer wants another time for a message, counted from now; without `counts_as_attempt` it has not got to it, and the next one gets it as if it
/// had not been handed out. Returns what takes the place of the old one in its handle,
/// or what became of the message.
///
/// # Errors
/// As [`PopError`] says.
pub async fn change_invisible_time(
    node: &Node,
    ticket: Ticket,
    queue: PoppedQueue,
    held: LeaseHandle,
    invisible_ms: i64,
    counts_as_attempt: bool,
) -> Result<Result<i64, AckResult>, PopError> {
    let ticket = pin_to_serving_term(node, ticket)?;
    if let Some(states) = final_states(node, &queue, &[held]) {
        return Ok(Err(states[0]));
    }
    let change = ChangeLease { queue, handle: held, now_ms: node.now_ms() as i64, invisible_ms };
    let has_level = node.group.views.borrow().group_feature_level >= GIVE_BACK_SINCE;
    let outcome = if counts_as_attempt || !has_level {
        propose::one(node, ticket, &change).await
    } else {
        propose::one(node, ticket, &GiveBack(change)).await
    };
    match outcome? {
        PopOutcome::Changed(changed) => Ok(changed),
        _ => Err(PopError::Unknown("the outcome is not one of a change".into())),
    }
}

/// Messages of a queue are done, and others may come in their stead: who waits for them looks again.
pub fn wake_if_unblocked(node: &Node, queue: &PoppedQueue) {
    let waiters = &node.own::<Arc<PopWaiters>>();
    let topic = names::parts_of_pop_retry_topic(&queue.topic).map_or(&*queue.topic, |(_, topic)| topic);
    if waiters.is_empty() || !waiters.has_waiter(topic, &queue.group) {
        return;
    }
    let (_, end) = node.group.queue_ends(&queue.topic, queue.queue_id);
    let is_open = {
        let tables = node.group.tables();
        let position = tables.consumer_offset(&queue.group, &queue.topic, queue.queue_id);
        position.is_some_and(|position| position < end)
            && tables.popped(queue).is_none_or(|popped| popped.can_pop_ordered(None, position))
    };
    if is_open {
        waiters.wake_one(topic, &queue.group, ANY_QUEUE);
    }
}
