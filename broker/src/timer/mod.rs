//! Messages that are delivered at a time of their own: any number of milliseconds from now, or a moment of the day.
//!
//! Such a message waits as a record in the one queue of the timer topic. That queue, as it is on the disk, is the index: it keeps when each
//! record is due (`protocol::message::Timing`). Which records are done with is a replicated table of one bit a record. A
//! leader reads the queue through once, keeps what comes next in memory (`due_queue.rs`), and delivers it: messages, and the
//! effect that takes their records, are one log entry. So a million waiting messages cost sends nothing, and a new leader goes on where
//! the last one was.
//!
//! | file | has |
//! |---|---|
//! | `accept.rs`, `client_clock.rs` | how long a message wants to wait |
//! | `clocks.rs` | when that has passed, by the monotonic clock of each node |
//! | `due_queue.rs`, `deliver.rs` | what is due next, and its delivery |
//! | `claims.rs` | who takes a record, of those that may want to |
//! | `recall.rs`, `requests.rs` | a producer takes a message back |
//! | `relocate.rs` | old records move on in the log, so that it can be purged |

pub mod accept;
mod claims;
mod client_clock;
mod clocks;
pub mod deliver;
mod due_queue;
pub mod recall;
mod record;
pub mod relocate;
pub mod requests;
pub mod state;

use std::net::SocketAddr;
use std::sync::atomic::Ordering;

use protocol::ResponseCode as code;
use protocol::command::recall::RecallHandle;
use protocol::message::{MessageView, properties};
use protocol::names;
use store::codec::MESSAGING_SINCE;

use crate::delay;
use crate::node::Node;
use crate::request::Rejection;
use crate::timer::state::TimerState;
use accept::TimerLimits;

/// The timer topic has one queue.
const QUEUE: i32 = 0;
/// So much may be known of which records are done with; then no more messages are taken in that want to wait.
const TABLE_BYTES_MAX: u64 = 64 << 20;

/// The queue in which a message waits before it comes into its own.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct HoldingQueue {
    /// The schedule topic, or the timer topic.
    pub topic: &'static str,
    pub queue_id: i32,
    /// When it is due, if it has a time of its own: by the leader's clock, in milliseconds.
    pub due_ms: Option<u64>,
}

/// Where a message for `queue_id` of `topic` goes first, if its properties ask for a delay level or a time of delivery; they say then
/// where it really goes. A unit with these properties in that queue, in any entry, is all that it takes.
///
/// `client_ms` tells what the clock of the client says now that sent the message: see [`client_time_ms`]. Of a half message that is committed
/// it is when it was born, plus the time since it was stored.
///
/// `was_accepted`: the limits of today's configuration are not for it.
///
/// # Errors
/// If it asks for what cannot be.
pub fn defer(
    node: &Node,
    properties: &mut String,
    topic: &str,
    queue_id: i32,
    was_accepted: bool,
    client_ms: impl FnOnce() -> i64,
) -> Result<Option<HoldingQueue>, Rejection> {
    if let Some(level) = delay::delay(properties, topic, queue_id, &node.config.messages.delay_levels_ms) {
        accept::remove_properties(properties);
        return Ok(Some(HoldingQueue { topic: names::SCHEDULE_TOPIC, queue_id: level - 1, due_ms: None }));
    }
    if !properties::ask_for_time(properties) {
        return Ok(None);
    }
    let now_ms = node.now_ms();
    let jumped_ms = node.clock_jumped_ms.load(Ordering::Relaxed);
    let clocks = accept::ClockReadings { broker_ms: now_ms as i64, jumped_ms, client_ms: client_ms() };
    let limits =
        if was_accepted { TimerLimits { is_enabled: true, delay_ms_max: u64::MAX } } else { limits(node) };
    let Some(delay_ms) = accept::delay_ms(properties, clocks, limits)? else { return Ok(None) };
    if !was_accepted {
        check_capacity(node)?;
    }
    accept::stamp_times(properties, now_ms, delay_ms);
    properties::set(properties, properties::REAL_TOPIC, topic);
    properties::set(properties, properties::REAL_QUEUE_ID, &queue_id.to_string());
    let due_ms = Some(now_ms.saturating_add(delay_ms));
    Ok(Some(HoldingQueue { topic: names::TIMER_TOPIC, queue_id: QUEUE, due_ms }))
}

/// What the clock of a client says now, which sent a message when it said `born_ms`.
pub fn client_time_ms(node: &Node, client: SocketAddr, born_ms: i64) -> i64 {
    node.own::<TimerState>().client_clocks.time_at(client, born_ms, node.monotonic())
}

fn limits(node: &Node) -> TimerLimits {
    let live = node.live();
    TimerLimits {
        is_enabled: live.messages.timers,
        delay_ms_max: live.messages.timer_delay_s_max.saturating_mul(1_000),
    }
}

fn check_capacity(node: &Node) -> Result<(), Rejection> {
    let level = node.group.views.borrow().group_feature_level;
    if level < MESSAGING_SINCE {
        let remark = format!(
            "accurate timer message is not enabled: the group has feature level {level}, it takes {MESSAGING_SINCE}"
        );
        return Err(Rejection::new(code::SERVICE_NOT_AVAILABLE, remark));
    }
    let bytes = node.group.tables().timers().table_bytes();
    if bytes > TABLE_BYTES_MAX {
        let remark = format!(
            "timer message is under flow control, too many wait: what is known of them takes {bytes} bytes, \
             the limit is {TABLE_BYTES_MAX} bytes"
        );
        return Err(Rejection::new(code::SYSTEM_ERROR, remark));
    }
    Ok(())
}

/// How many messages wait for a time of their own.
pub fn pending_count(node: &Node) -> u64 {
    let end = node.group.queues.next_offset(names::TIMER_TOPIC, QUEUE as u32).0;
    node.group.tables().timers().pending(end)
}

/// With what the producer can recall a message that is due at `due_ms`. Source: RocketMQ `SendMessageProcessor`, which adds one.
pub fn recall_handle(node: &Node, topic: &str, due_ms: u64, unique_key: &str) -> String {
    let handle = RecallHandle {
        topic: topic.to_owned(),
        broker_name: node.group.name().to_owned(),
        timestamp_ms: due_ms.saturating_add(1),
        unique_key: unique_key.to_owned(),
    };
    handle.encode()
}

/// The same from a record that waits; `None` for any other message.
pub fn recall_handle_of(node: &Node, record: &MessageView<'_>) -> Option<String> {
    let due_ms = record.property(properties::TIMER_OUT_MS)?.parse().ok()?;
    let (topic, unique_key) =
        (record.property(properties::REAL_TOPIC)?, record.property(properties::UNIQ_KEY)?);
    (record.topic == names::TIMER_TOPIC).then(|| recall_handle(node, topic, due_ms, unique_key))
}
