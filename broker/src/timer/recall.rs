//! A producer takes a message back that waits for its time.
//!
//! The record is found by its unique key, and taken by the same effect that a delivery takes it by, without a message. Whoever
//! comes first has it: what is on its way to its queue cannot be recalled, and what was recalled is never delivered.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use bytes::BytesMut;
use protocol::command::query::QueryMessage;
use protocol::command::recall::{HandleError, RecallHandle};
use protocol::message::{self, properties};
use protocol::names;
use raft::ProposeError;
use store::codec::CodecError;
use tracing::debug;

use crate::lookup;
use crate::node::Node;
use crate::timer::deliver::proposal;
use crate::timer::state::TimerState;

/// A message that is being delivered is waited for so long, to tell what came of it.
const SETTLE_TIMEOUT: Duration = Duration::from_secs(3);
/// Between two looks at one.
const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// Why a message is not taken back.
#[derive(Debug, thiserror::Error)]
pub enum RecallError {
    #[error("recall failed, the topic[{0}] not exist")]
    UnknownTopic(String),
    #[error(transparent)]
    Handle(#[from] HandleError),
    #[error("recall failed, topic not match: the handle is for {in_handle}, not for {requested}")]
    WrongTopic { in_handle: String, requested: String },
    #[error("recall failed, the handle is for broker {in_handle}, this is {local}")]
    WrongBroker { in_handle: String, local: String },
    /// It came first.
    #[error("recall failed, the message has been delivered")]
    Delivered,
    /// Its time is over, and there is no trace of it.
    #[error("recall failed, timestamp invalid: no message waits with unique key {0}")]
    NotFound(String),
    /// It may wait or not.
    #[error("recall failed, the log cannot be read where the message may be")]
    Unreadable,
    #[error("recall failed, the key index cannot be read: {0}")]
    Index(#[from] io::Error),
    #[error(transparent)]
    Effect(#[from] CodecError),
    #[error("recall failed, too many requests that read the log wait for their turn")]
    Busy,
    /// Nothing was done.
    #[error("recall failed, this node does not lead")]
    NotLeader,
    /// It may be taken back or not.
    #[error("no majority has told what came of it")]
    Unsettled,
}

/// Takes the message back that `handle` names, and returns its unique key. It certainly is not delivered then, today or ever; asked again,
/// it answers the same. What was never stored is taken back too before its time, as at RocketMQ.
///
/// # Errors
/// As [`RecallError`] says.
pub async fn recall(node: &Arc<Node>, topic: &str, handle: &str) -> Result<String, RecallError> {
    if node.group.tables().topic(topic).is_none() {
        return Err(RecallError::UnknownTopic(topic.to_owned()));
    }
    let handle = RecallHandle::decode(handle)?;
    if handle.topic != topic {
        return Err(RecallError::WrongTopic { in_handle: handle.topic, requested: topic.to_owned() });
    }
    if handle.broker_name != node.group.name() {
        return Err(RecallError::WrongBroker {
            in_handle: handle.broker_name,
            local: node.group.name().to_owned(),
        });
    }
    let deadline = node.monotonic() + SETTLE_TIMEOUT;
    loop {
        // The state is read after the term was.
        let term = node.group.serving_term().ok_or(RecallError::NotLeader)?;
        let (reader, target) = (Arc::clone(node), handle.clone());
        let state = node.lookups.run(move || find(&reader, &target)).await.ok_or(RecallError::Busy)??;
        let pending = match state {
            MessageState::Pending(offsets) => offsets,
            MessageState::Unsettled => Vec::new(),
            MessageState::Recalled => return Ok(handle.unique_key),
            MessageState::Delivered => return Err(RecallError::Delivered),
            MessageState::Absent if handle.timestamp_ms > node.now_ms() => return Ok(handle.unique_key),
            MessageState::Absent => return Err(RecallError::NotFound(handle.unique_key)),
        };
        if !pending.is_empty() && take(node, term, &pending).await? {
            return Ok(handle.unique_key);
        }
        if node.monotonic() >= deadline {
            return Err(RecallError::Unsettled);
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// Takes these records, all or none. Returns whether it did; otherwise somebody else is about to.
async fn take(node: &Node, term: u64, pending: &[u64]) -> Result<bool, RecallError> {
    let claimed = {
        let tables = node.group.tables();
        let is_taken = |offset| tables.timers().is_completed(offset);
        node.own::<TimerState>().claims.claim(term, pending.iter().copied(), is_taken)
    };
    if claimed.len() < pending.len() {
        node.own::<TimerState>().claims.release(term, &claimed);
        return Ok(false);
    }
    let proposal = proposal(BytesMut::new(), 0, pending)?;
    let outcome = node.group.raft.propose_in_term(term, proposal).await;
    match outcome {
        Err(ProposeError::Unknown) => return Err(RecallError::Unsettled), // claimed until the term is over
        _ => node.own::<TimerState>().claims.release(term, pending),
    }
    match outcome {
        Ok(_) => Ok(true),
        Err(ProposeError::NotLeader { .. }) => Err(RecallError::NotLeader),
        Err(error) => {
            debug!(%error, "message not recalled; trying again");
            Ok(false)
        }
    }
}

/// What there is of a message.
enum MessageState {
    /// Its records, by their offsets: a client that sent it twice has two.
    Pending(Vec<u64>),
    /// One of them is taken, and what for cannot be seen yet.
    Unsettled,
    /// Its record is taken, and the message nowhere to be found.
    Recalled,
    Delivered,
    Absent,
}

fn find(node: &Node, target: &RecallHandle) -> Result<MessageState, RecallError> {
    let by_key = |topic: &str| {
        let query = QueryMessage {
            topic: topic.to_owned(),
            key: target.unique_key.clone(),
            end_timestamp_ms: i64::MAX,
            is_unique_key: true,
            ..QueryMessage::default()
        };
        lookup::search_by_key(node, &query)
    };
    let mut records = Vec::new();
    let (units, any_unreadable) = by_key(names::TIMER_TOPIC)?;
    for unit in units {
        let Ok(view) = message::parse(&unit) else { continue };
        if view.property(properties::REAL_TOPIC) == Some(&target.topic) {
            records.push(view.queue_offset as u64);
        }
    }
    if records.is_empty() {
        return if any_unreadable { Err(RecallError::Unreadable) } else { Ok(MessageState::Absent) };
    }
    let (taken, pending): (Vec<_>, Vec<_>) = {
        let tables = node.group.tables();
        records.into_iter().partition(|offset| tables.timers().is_completed(*offset))
    };
    if !pending.is_empty() {
        return Ok(MessageState::Pending(pending));
    }
    if taken.iter().any(|offset| node.own::<TimerState>().claims.is_claimed(*offset)) {
        // A delivery takes its record a moment before its message can be found.
        return Ok(MessageState::Unsettled);
    }
    match by_key(&target.topic)? {
        (delivered, _) if !delivered.is_empty() => Ok(MessageState::Delivered),
        (_, true) => Err(RecallError::Unreadable),
        (_, false) => Ok(MessageState::Recalled),
    }
}
