//! What popping writes into the log: messages handed out for a time, acknowledged, kept longer, and come again.
//!
//! Each of these is held against the tables when it is applied. What no longer fits (a message acknowledged twice, a queue
//! that somebody else popped from) changes nothing, on every node alike, and whoever proposed it is told.

use serde::{Deserialize, Serialize};
use store::codec::{self, CodecError, GIVE_BACK_SINCE, MESSAGING_SINCE, NUMBERED_SINCE, Record};

/// A queue as one group pops it.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct PoppedQueue {
    pub group: String,
    /// The topic that the messages lie in: of messages that come again it is a retry topic.
    pub topic: String,
    pub queue_id: i32,
}

/// Messages are handed out.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Pop {
    /// Wall time at the leader, milliseconds.
    pub now_ms: i64,
    /// For how long.
    pub invisible_ms: i64,
    /// The next messages of a queue come when these are done.
    pub is_order: bool,
    /// With `is_order`: who has the same one gets the same messages again.
    pub attempt: Option<String>,
    pub queues: Vec<QueuePop>,
    /// With `is_order`: what lies behind these messages comes again after them, done or not.
    pub resets_later: bool,
}

/// The same as groups below [`NUMBERED_SINCE`] write it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct PopV1 {
    now_ms: i64,
    invisible_ms: i64,
    is_order: bool,
    attempt: Option<String>,
    queues: Vec<QueuePop>,
}

/// What one queue contributes to a pop.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct QueuePop {
    pub queue: PoppedQueue,
    /// The group's consumer offset as the leader saw it.
    pub expected_offset: Option<i64>,
    /// Where it looked from.
    pub from: i64,
    /// Where the next pop looks from.
    pub next: i64,
    /// The messages, ascending; there may be none, and the group is moved on.
    pub offsets: Vec<i64>,
}

/// One message that a consumer has.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LeaseHandle {
    pub offset: i64,
    /// As its handle says.
    pub pop_ms: i64,
}

/// Messages are consumed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Ack {
    pub queue: PoppedQueue,
    pub handles: Vec<LeaseHandle>,
    /// Wall time at the leader, milliseconds.
    pub now_ms: i64,
}

/// A consumer has a message for another time, counted from now.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ChangeLease {
    pub queue: PoppedQueue,
    pub handle: LeaseHandle,
    /// Wall time at the leader, milliseconds.
    pub now_ms: i64,
    pub invisible_ms: i64,
}

/// The same, and the message comes again as if it had not been handed out this time: its consumer did not get to it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct GiveBack(pub ChangeLease);

/// The time of these messages is over. Those of `copied` have a copy each among the units that the effect belongs to, in their
/// order. The others come again where they lie (order pops), or are gone from the log.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Revive {
    pub queue: PoppedQueue,
    pub copied: Vec<LeaseHandle>,
    pub uncopied: Vec<LeaseHandle>,
    /// Wall time at the leader, milliseconds.
    pub now_ms: i64,
}

/// How a group gets at a topic.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SetPopMode {
    pub topic: String,
    pub group: String,
    /// It pops, and each queue is shared with this many other consumers; `None` if it pulls.
    pub share: Option<i32>,
}

/// What came of one of these effects.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum PopOutcome {
    /// Of a [`Pop`].
    Popped {
        /// When, as handles are to say: later than any pop of the same messages before.
        pop_ms: i64,
        /// Of each queue, how often each of its messages was popped before; `None` if none was handed out, because somebody
        /// else moved the group meanwhile.
        queues: Vec<Option<Vec<u32>>>,
    },
    /// Of an [`Ack`], for each message.
    Acked(Vec<AckResult>),
    /// Of a [`ChangeLease`]: what takes the place of the old time in the handle, or why there is none.
    Changed(Result<i64, AckResult>),
    /// Of a [`Revive`]: how many come again.
    Revived(u32),
    /// Of a [`SetPopMode`]: whether it was not so before.
    ModeSet(bool),
}

/// What became of a message that a consumer says it has.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum AckResult {
    /// The consumer had it, and is done with it now.
    Acked,
    /// It was acknowledged before.
    AlreadyAcked,
    /// The consumer has it no longer: its time was over, or it has a newer handle.
    NotHeld,
}

macro_rules! records {
    ($($record:ty, $kind:literal, $name:literal, $bytes_max:expr;)+) => {$(
        impl Record for $record {
            const KIND: u16 = $kind;
            const NAME: &'static str = $name;
            const SINCE: u16 = MESSAGING_SINCE;
            const BYTES_MAX: usize = $bytes_max;
        }
    )+};
}

impl Record for Pop {
    const KIND: u16 = 0x0330;
    const NAME: &'static str = "pop";
    const VERSION: u16 = 2;
    const OLDEST: u16 = 1;
    const SINCE: u16 = NUMBERED_SINCE;
    const BYTES_MAX: usize = 1 << 20;

    fn encode_old(&self, level: u16) -> Result<(u16, Vec<u8>), CodecError> {
        if level < MESSAGING_SINCE {
            return Err(CodecError::Level { name: Self::NAME, version: 1, since: MESSAGING_SINCE, level });
        }
        let Self { now_ms, invisible_ms, is_order, attempt, queues, resets_later: _ } = self.clone();
        let old = PopV1 { now_ms, invisible_ms, is_order, attempt, queues };
        Ok((1, codec::encode_body(Self::NAME, &old, Self::BYTES_MAX)?))
    }

    fn decode_old(_version: u16, body: &[u8]) -> Result<Self, CodecError> {
        let old: PopV1 = codec::decode_body(Self::NAME, body, Self::BYTES_MAX)?;
        let PopV1 { now_ms, invisible_ms, is_order, attempt, queues } = old;
        Ok(Self { now_ms, invisible_ms, is_order, attempt, queues, resets_later: false })
    }
}

impl Record for GiveBack {
    const KIND: u16 = 0x0337;
    const NAME: &'static str = "pop-give-back";
    const SINCE: u16 = GIVE_BACK_SINCE;
    const BYTES_MAX: usize = 1 << 16;
}

records! {
    Ack, 0x0331, "pop-ack", 1 << 20;
    ChangeLease, 0x0332, "pop-change", 1 << 16;
    Revive, 0x0333, "pop-revive", 1 << 20;
    SetPopMode, 0x0334, "pop-mode", 1 << 16;
    PopOutcome, 0x0335, "pop-outcome", 1 << 20;
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::state::golden;

    #[test]
    fn encoding_is_stable() {
        let queue = PoppedQueue { group: "CG".into(), topic: "T".into(), queue_id: 3 };
        let handle = LeaseHandle { offset: 7, pop_ms: 1_700_000_000_000 };
        let queue_pop = QueuePop {
            queue: queue.clone(),
            expected_offset: Some(5),
            from: 5,
            next: 9,
            offsets: vec![7, 8],
        };
        let attempt = Some("a".to_owned());
        let queues = vec![queue_pop];
        let pop =
            Pop { now_ms: 1, invisible_ms: 60_000, is_order: true, attempt, queues, resets_later: true };
        let old = Pop { resets_later: false, ..pop.clone() };
        golden(&[pop], &[(1, &[old])]);
        golden(&[Ack { queue: queue.clone(), handles: vec![handle], now_ms: 2 }], &[]);
        let change = ChangeLease { queue: queue.clone(), handle, now_ms: 2, invisible_ms: 10_000 };
        golden(std::slice::from_ref(&change), &[]);
        golden(&[GiveBack(change)], &[]);
        golden(&[Revive { queue, copied: vec![handle], uncopied: vec![handle], now_ms: 3 }], &[]);
        golden(&[SetPopMode { topic: "T".into(), group: "CG".into(), share: Some(2) }], &[]);
        let outcomes = [
            PopOutcome::Popped { pop_ms: 4, queues: vec![None, Some(vec![0, 1])] },
            PopOutcome::Acked(vec![AckResult::Acked, AckResult::AlreadyAcked, AckResult::NotHeld]),
            PopOutcome::Changed(Ok(5)),
            PopOutcome::Changed(Err(AckResult::NotHeld)),
            PopOutcome::Revived(6),
            PopOutcome::ModeSet(true),
        ];
        golden(&outcomes, &[]);
    }
}
