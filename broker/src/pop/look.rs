//! Looking through one queue for messages that a group can have.

use std::sync::Arc;

use bytes::Bytes;
use protocol::message;

use crate::node::Node;
use crate::pop::check::Wanted;
use crate::pop::error::PopError;
use crate::pull::found::{Look, Status};
use crate::pull::held::Filter;
use crate::pull::look::{Limits, Plan, plan};
use crate::state::{PopOfQueue, PoppedQueue};

/// A stored message, and its queue offset.
pub struct Message {
    pub offset: i64,
    pub unit: Bytes,
}

/// What there is for a group in a queue.
pub struct Seen {
    /// What is to be handed out, and where the group goes on.
    pub of: PopOfQueue,
    /// The messages themselves.
    pub messages: Vec<Message>,
    /// How many more there are, wanted or not.
    pub rest: i64,
}

impl Seen {
    /// Whether the log has to know of it.
    pub fn is_news(&self) -> bool {
        self.of.known != Some(self.of.next)
    }
}

/// Where a group goes on in a queue: at its consumer offset. One that is new begins at the first message if the queue still
/// has it, or if it wants that, else at the last.
pub fn position(node: &Node, wanted: &Wanted, queue: &PoppedQueue) -> (Option<i64>, i64) {
    let PoppedQueue { group, topic, queue_id } = queue;
    let (min, max) = node.group.queue_ends(topic, *queue_id);
    let tables = node.group.tables();
    let known = tables.consumer_offset(group, topic, *queue_id);
    let begins_at_first =
        wanted.from_first || *topic != wanted.topic || min <= tables.begin(topic, *queue_id);
    let beginning = if begins_at_first { min } else { (max - 1).max(min) };
    (known, known.filter(|offset| *offset >= 0).unwrap_or(beginning))
}

/// Looks for at most `count` messages. What is to be read may be on the disk only.
///
/// # Errors
/// If queue or log cannot be read, or too many wait for the disk.
pub async fn look(
    node: &Arc<Node>,
    wanted: &Wanted,
    queue: &PoppedQueue,
    count: i32,
) -> Result<Seen, PopError> {
    let (known, from) = position(node, wanted, queue);
    // A message that comes again was wanted once.
    let filter = if queue.topic == wanted.topic { wanted.filter.clone() } else { Filter::All };
    let mut look = look_from(node, &filter, queue, from, count).await?;
    if look.status == Status::OffsetTooSmall && node.group.lacks_retained_messages() {
        return Err(PopError::NotProposed("the leader lacks old messages that the group retains".to_owned()));
    }
    if matches!(look.status, Status::OffsetTooSmall | Status::OffsetOverflowBadly) {
        look = look_from(node, &filter, queue, look.next, count).await?;
    }
    let from = if look.status == Status::NoMessageInQueue { from } else { look.asked };
    let next = if look.status == Status::NoMessageInQueue { from } else { look.next };
    let rest = (look.max - next).max(0);
    let messages = apart(&look).map_err(|error| PopError::NotRead(error.to_string()))?;
    let messages = left(node, queue, messages);
    let offsets = messages.iter().map(|message| message.offset).collect();
    let of = PopOfQueue { queue: queue.clone(), known, from, next, offsets };
    Ok(Seen { of, messages, rest })
}

async fn look_from(
    node: &Arc<Node>,
    filter: &Filter,
    queue: &PoppedQueue,
    from: i64,
    count: i32,
) -> Result<Look, PopError> {
    let reading = match plan(&node.group, &queue.topic, queue.queue_id, from) {
        Plan::Nothing(look) => return Ok(look),
        Plan::Read(reading) => reading,
    };
    let limits = Limits::of(node, count);
    let look = if reading.is_fresh {
        reading.read(&node.group, filter, &limits)
    } else {
        let (reader, filter) = (Arc::clone(node), filter.clone());
        let look = node.readers.run(move || reading.read(&reader.group, &filter, &limits)).await;
        look.ok_or(PopError::TooManyReads)?
    };
    look.map_err(|error| PopError::NotRead(error.to_string()))
}

/// Each message by itself, without a copy.
fn apart(look: &Look) -> Result<Vec<Message>, message::UnitError> {
    let chunks = look.found.chunks.iter();
    let units = chunks.flat_map(|chunk| message::walk(chunk).map(move |unit| (chunk, unit)));
    let message = |(chunk, unit): (&Bytes, Result<&[u8], message::UnitError>)| {
        let unit = unit?;
        Ok(Message { offset: message::parse(unit)?.queue_offset, unit: chunk.slice_ref(unit) })
    };
    units.map(message).collect()
}

/// Without those that the group is done with already. In order, what lies behind an open message comes again with it, done or not.
fn left(node: &Node, queue: &PoppedQueue, mut messages: Vec<Message>) -> Vec<Message> {
    if let Some(popped) = node.group.tables().popped(queue) {
        messages.retain(|message| !popped.is_void(message.offset));
    }
    messages
}
