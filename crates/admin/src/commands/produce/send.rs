//! Sends the messages of one chunk of input: concurrently, except where their order matters.

use std::collections::BTreeMap;

use client::protocol::ResponseCode;
use client::protocol::message::properties;
use client::{
    ClientError, Message, MessageQueue, Producer, QueueChoice, SendError, SendOptions, SendResult, SendStatus,
};
use futures_util::future::join_all;

use crate::commands::send_message::status_name;

/// The number of batches that the small messages of a chunk are spread over.
const BATCHES: usize = 16;
/// From this size on, the producer compresses a message unless it is in a batch.
const COMPRESSED_BYTES_MIN: usize = 4 << 10;

/// The result for one line.
#[derive(Debug)]
pub(super) enum LineResult {
    Sent {
        msg_id: String,
        queue: MessageQueue,
        queue_offset: i64,
    },
    /// The line itself is at fault, and nothing was stored. Later lines are unaffected.
    Invalid(String),
    /// The cluster is at fault, and nothing was stored.
    Failed(String),
    Unknown {
        msg_id: String,
        error: String,
    },
}

impl LineResult {
    /// Whether later lines would most likely fare no better, or would overtake this one.
    pub(super) fn ends_the_run(&self) -> bool {
        matches!(self, Self::Failed(_) | Self::Unknown { .. })
    }
}

/// A message and its line number.
pub(super) type Numbered = (u64, Message);

/// Sends the messages, each to its queue if it has one, and returns a result for each. Those for the same queue, or
/// with the same sharding key, are stored in order.
pub(super) async fn send_all(
    producer: &Producer,
    messages: Vec<(Option<&MessageQueue>, Numbered)>,
) -> Vec<(u64, LineResult)> {
    let (mut sequences, mut small, mut by_key) = (Vec::new(), Vec::new(), BTreeMap::<_, Vec<_>>::new());
    let mut by_queue = BTreeMap::<_, Vec<_>>::new();
    for (queue, numbered) in messages {
        if let Some(queue) = queue {
            by_queue.entry(queue).or_default().push(numbered);
            continue;
        }
        match numbered.1.property(properties::SHARDING_KEY) {
            Some(key) => by_key.entry(key.to_owned()).or_default().push(numbered),
            None if is_worth_batching(&numbered.1) => small.push(numbered),
            None => sequences.push((QueueChoice::RoundRobin, vec![numbered])),
        }
    }
    let batches = small.chunks(small.len().div_ceil(BATCHES).max(1));
    sequences.extend(batches.map(|batch| (QueueChoice::RoundRobin, batch.to_vec())));
    sequences.extend(by_key.into_iter().map(|(key, messages)| (QueueChoice::Key(key), messages)));
    sequences
        .extend(by_queue.into_iter().map(|(queue, messages)| (QueueChoice::Queue(queue.clone()), messages)));
    let sends = sequences.into_iter().map(|(queue, messages)| send_in_order(producer, queue, messages));
    join_all(sends).await.into_iter().flatten().collect()
}

/// A batch cannot be delayed, and brokers ignore the priorities in it.
fn is_worth_batching(message: &Message) -> bool {
    let special = [properties::TIMER_DELAY_MS, properties::PRIORITY];
    message.body.len() < COMPRESSED_BYTES_MIN && special.iter().all(|name| message.property(name).is_none())
}

/// Sends one batch, which is atomic and so keeps its order through retries. If the messages cannot be batched,
/// or one of them is invalid, sends them one at a time.
async fn send_in_order(
    producer: &Producer,
    queue: QueueChoice,
    messages: Vec<Numbered>,
) -> Vec<(u64, LineResult)> {
    let options = SendOptions { queue, ..SendOptions::default() };
    let numbers = || messages.iter().map(|(number, _)| *number);
    if messages.len() > 1 {
        let batch = messages.iter().map(|(_, message)| message.clone()).collect();
        match producer.send_batch_with(batch, options.clone()).await {
            Err(error) if is_invalid(&error) => {}
            sent => {
                return numbers().enumerate().map(|(index, number)| (number, result(&sent, index))).collect();
            }
        }
    }
    let (mut results, mut has_ended) = (Vec::new(), false);
    for (number, message) in messages {
        let result = if has_ended {
            LineResult::Failed("not sent, because an earlier line failed".to_owned())
        } else {
            result(&producer.send_with(message, options.clone()).await, 0)
        };
        has_ended = result.ends_the_run();
        results.push((number, result));
    }
    results
}

fn is_invalid(error: &SendError) -> bool {
    let is_rejected = matches!(*error.source, ClientError::Message(_))
        || error.code() == Some(ResponseCode::MESSAGE_ILLEGAL);
    is_rejected && !error.is_unknown()
}

/// The result of the message at `index` in a send.
fn result(sent: &Result<SendResult, SendError>, index: usize) -> LineResult {
    let id = |ids: &str| ids.split(',').nth(index).unwrap_or_default().to_owned();
    match sent {
        Ok(sent) if sent.status == SendStatus::Ok => LineResult::Sent {
            msg_id: id(&sent.msg_id),
            queue: sent.queue.clone(),
            queue_offset: sent.queue_offset + index as i64,
        },
        Ok(sent) => {
            LineResult::Unknown { msg_id: id(&sent.msg_id), error: status_name(sent.status).to_owned() }
        }
        Err(error) if error.is_unknown() => {
            LineResult::Unknown { msg_id: id(&error.msg_id), error: error.source.to_string() }
        }
        Err(error) if is_invalid(error) => LineResult::Invalid(error.source.to_string()),
        Err(error) => LineResult::Failed(error.source.to_string()),
    }
}
