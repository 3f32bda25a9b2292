//! What a consumer is told of the messages that it pops.

use bytes::{Bytes, BytesMut};
use protocol::message::{self, UnitError, UnitFields, properties};
use protocol::pop::{Handle, ORDER_REVIVE_QUEUE, Origin, Part, Parts};

use crate::node::Node;
use crate::pop::check::PopParams;
use crate::pop::scan::PoppedMessage;
use crate::state::QueuePop;

/// Messages that were handed out.
#[derive(Debug)]
pub struct PopResult {
    /// When, as their handles say.
    pub pop_ms: i64,
    /// About how many more there are.
    pub rest: i64,
    pub parts: Parts,
    /// Stored messages, those that come again with the topic that they were sent to.
    pub messages: Vec<Bytes>,
    /// Whether the pop waited for them.
    pub was_held: bool,
}

/// What stands in handles for a queue that other brokers have.
pub fn revive_queue_id(is_order: bool) -> i32 {
    if is_order { ORDER_REVIVE_QUEUE } else { 0 }
}

/// The answer to a pop. `leased`: of each queue its messages, and how often each was popped before.
pub fn build(
    node: &Node,
    params: &PopParams,
    pop_ms: i64,
    rest: i64,
    leased: impl Iterator<Item = (QueuePop, Vec<PoppedMessage>, Vec<u32>)>,
) -> PopResult {
    let (mut parts, mut messages) = (Parts::default(), Vec::new());
    for (queue_pop, queue_messages, counts) in
        leased.filter(|(_, queue_messages, _)| !queue_messages.is_empty())
    {
        let origin = Origin::of_topic(&queue_pop.queue.topic);
        for message in queue_messages {
            let handle = Handle {
                start_offset: queue_pop.from,
                pop_ms,
                invisible_ms: params.invisible_ms,
                revive_queue_id: revive_queue_id(params.is_order),
                origin,
                broker_name: node.group.name().to_owned(),
                queue_id: queue_pop.queue.queue_id,
                offset: Some(message.offset),
            };
            messages.push(match origin {
                Origin::Topic => message.unit,
                // As it lies there a client knows it by the parts alone.
                _ => with_original_topic(&message.unit, &params.topic, &handle).unwrap_or(message.unit),
            });
        }
        let part = Part { start_offset: queue_pop.from, offsets: queue_pop.offsets, counts };
        parts.0.insert((origin, queue_pop.queue.queue_id), part);
    }
    PopResult { pop_ms, rest, parts, messages, was_held: false }
}

/// A message that comes again, with the topic that it was sent to, and its handle: clients cannot make it without the topic
/// that it lies in.
fn with_original_topic(unit: &Bytes, topic: &str, handle: &Handle) -> Result<Bytes, UnitError> {
    let view = message::parse(unit)?;
    let mut properties = view.properties.clone().into_owned();
    properties::set(&mut properties, properties::POP_CK, &handle.to_string());
    let fields = UnitFields { topic, ..UnitFields::copy_of(&view, &properties) };
    let mut rewritten = BytesMut::new();
    message::encode_unit(&fields, &mut rewritten)?;
    message::seal_unit(&mut rewritten, view.queue_offset, view.physical_offset, view.store_timestamp_ms);
    Ok(rewritten.freeze())
}
