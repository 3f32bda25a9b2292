//! Where a lite group stands in a message's lite topic.

use protocol::command::lite::parent_of;
use protocol::command::why::{Uncertainty, Verdict};
use protocol::message::properties::{INNER_MULTI_DISPATCH, INNER_MULTI_QUEUE_OFFSET};
use store::light::NameHash;

use super::inquiry::{Inquiry, abbreviate};
use super::record::Record;

/// The verdict apart from filters and permissions, and the group's offset. `None` unless the group is bound to the topic.
pub fn verdict(inquiry: &Inquiry, group: &str, record: &Record) -> Option<(Verdict, Option<i64>)> {
    let (parent, group) = inquiry.tables.lite().group(&record.stored_in, group)?;
    let Some((name, offset)) = place_of(record) else { return Some((Verdict::NotSubscribed, None)) };
    let Some((_, next)) = parent.position(group, name).filter(|(head, _)| head.span.first <= record.offset)
    else {
        return Some((Verdict::Unknown { reason: Uncertainty::Expired }, None));
    };
    let behind = offset as i64 - next as i64;
    let verdict = match group.owner(name) {
        _ if behind < 0 => Verdict::Passed { is_filter_known: false },
        Some(client_id) => Verdict::Locked { behind, client_id: abbreviate(client_id) },
        None if group.is_wildcard => Verdict::NotReached { behind, is_pulled: false },
        None => Verdict::NotSubscribed,
    };
    Some((verdict, Some(next as i64)))
}

/// The message's lite topic, and its offset there.
fn place_of(record: &Record) -> Option<(NameHash, u64)> {
    let mut queues = record
        .property(INNER_MULTI_DISPATCH)?
        .split(',')
        .zip(record.property(INNER_MULTI_QUEUE_OFFSET)?.split(','));
    let (name, offset) = queues.find(|(name, _)| parent_of(name).is_some())?;
    Some((NameHash::of(name), offset.parse().ok()?))
}
