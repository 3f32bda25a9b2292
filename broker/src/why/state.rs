//! The state of a record: in its queue, waiting in a system topic, or ended there.

use protocol::command::why::{MessageState, Uncertainty};
use protocol::message::properties;
use protocol::names;

use super::inquiry::{Inquiry, abbreviate};
use super::record::Record;
use super::search::Findings;
use crate::state::HalfState;

/// Returns the state of a record that has no successor in `findings`.
pub fn state_of(inquiry: &Inquiry, findings: &Findings, record: &Record) -> MessageState {
    if is_topic_deleted(inquiry, record) {
        return MessageState::TopicDeleted;
    }
    // A record that has left its system queue without a successor has ended there.
    let ended =
        |state| if findings.has_all_after(record) { state } else { unknown(Uncertainty::IncompleteSearch) };
    let (tables, queue_offset) = (&inquiry.tables, record.queue_offset);
    match record.stored_in.as_str() {
        names::SCHEDULE_TOPIC => {
            let level = record.queue_id.saturating_add(1);
            if queue_offset < tables.delay_progress(level) {
                return ended(unknown(Uncertainty::Undelivered));
            }
            let delays_ms = &inquiry.node.config.messages.delay_levels_ms;
            let delay_ms = delays_ms.get(record.queue_id as usize).or(delays_ms.last()).copied().unwrap_or(0);
            MessageState::Delayed {
                due_ms: record.stored_ms.saturating_add_unsigned(delay_ms),
                level: Some(level),
            }
        }
        names::TIMER_TOPIC if tables.timers().is_completed(queue_offset as u64) => {
            ended(MessageState::Recalled)
        }
        names::TIMER_TOPIC => {
            let due_ms = record.number(properties::TIMER_OUT_MS).unwrap_or(record.stored_ms);
            MessageState::Delayed { due_ms, level: None }
        }
        names::HALF_TOPIC => match tables.half_messages().state(queue_offset) {
            HalfState::Open { is_topic_deleted: true, .. } => MessageState::TopicDeleted,
            HalfState::Open { half, .. } => open_half(inquiry, record, half.checks),
            _ if record.offset >= inquiry.applied_end => open_half(inquiry, record, 0),
            HalfState::Ended { is_committed: true } => ended(unknown(Uncertainty::Undelivered)),
            // A commit would have stored a later record, unless retention has overtaken a relocated one.
            _ if record.offset < inquiry.node.group.log.ends().min => unknown(Uncertainty::Expired),
            HalfState::Ended { .. } | HalfState::Forgotten => ended(MessageState::RolledBack),
        },
        names::TRANS_CHECK_MAX_TIME_TOPIC => MessageState::Discarded {
            checks: record.number(properties::TRANSACTION_CHECK_TIMES).unwrap_or(0),
        },
        _ => MessageState::Stored { queue_id: record.queue_id, queue_offset },
    }
}

fn unknown(reason: Uncertainty) -> MessageState {
    MessageState::Unknown { reason }
}

fn open_half(inquiry: &Inquiry, record: &Record, checks: u32) -> MessageState {
    MessageState::Half {
        producer_group: abbreviate(record.property(properties::PRODUCER_GROUP).unwrap_or_default()),
        checks,
        checks_max: inquiry.node.live().messages.transaction_checks_max,
    }
}

/// Whether the record's destination was deleted after it was stored, even if it has been created again.
fn is_topic_deleted(inquiry: &Inquiry, record: &Record) -> bool {
    let Record { destination: topic, stored_in, queue_id, queue_offset, .. } = record;
    let tables = &inquiry.tables;
    let was_cancelled = match stored_in.as_str() {
        names::SCHEDULE_TOPIC => {
            tables.is_delayed_cancelled(topic, queue_id.saturating_add(1), *queue_offset)
        }
        names::TIMER_TOPIC => tables.timers().is_cancelled(topic, *queue_offset as u64),
        _ => *queue_offset < tables.queue_start(stored_in, *queue_id),
    };
    was_cancelled || tables.topic(topic).is_none() && record.offset < inquiry.applied_end
}
