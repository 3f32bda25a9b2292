//! Resending dead letters: requests 7130 and 7131, which are Trireme extensions.

use super::header;
use crate::json::body::{json_body, json_enum};
use crate::message::properties;
use crate::names;

/// The most letters that one request may name.
pub const LETTERS_MAX: usize = 128;

/// The property that marks a resent copy. It holds the commitlog offset of the dead letter.
pub const RESENT_FROM: &str = "DLQ_RESENT_FROM";

/// The properties that record or control one delivery of a message. A copy that starts afresh must not have
/// them.
pub const DELIVERY_PROPERTIES: [&str; 27] = [
    properties::DELAY_TIME_LEVEL,
    properties::RETRY_TOPIC,
    properties::REAL_TOPIC,
    properties::REAL_QUEUE_ID,
    properties::RECONSUME_TIME,
    properties::MAX_RECONSUME_TIMES,
    properties::CONSUME_START_TIMESTAMP,
    properties::MIN_OFFSET,
    properties::MAX_OFFSET,
    properties::POP_CK,
    properties::POP_CK_OFFSET,
    properties::FIRST_POP_TIME,
    properties::TRANSACTION_PREPARED,
    properties::TRANSACTION_PREPARED_QUEUE_OFFSET,
    properties::TRANSACTION_CHECK_TIMES,
    properties::TIMER_DELAY_SEC,
    properties::TIMER_DELAY_MS,
    properties::TIMER_DELAY_LEVEL,
    properties::TIMER_DELIVER_MS,
    properties::TIMER_ENQUEUE_MS,
    properties::TIMER_DEQUEUE_MS,
    properties::TIMER_ROLL_TIMES,
    properties::TIMER_OUT_MS,
    properties::CRC32,
    properties::DLQ_ORIGIN_TOPIC,
    properties::DLQ_ORIGIN_MESSAGE_ID,
    RESENT_FROM,
];

/// The topic that a dead letter was first sent to, given its `RETRY_TOPIC` property. For a message that was
/// popped more than once, that property names the pop retry topic.
pub fn original_topic(retry_topic: &str) -> &str {
    names::parts_of_pop_retry_topic(retry_topic).map_or(retry_topic, |(_, topic)| topic)
}

header! {
    /// Request 7130 resends dead letters, and request 7131 only reports what that would do. The request body
    /// is a [`LetterOffsets`], and the response body a [`LetterResults`].
    pub struct ResendLetters {
        /// The dead-letter topic.
        pub topic: String => "topic",
        /// The consumer group that it belongs to.
        pub consumer_group: String => "consumerGroup",
        /// Whether to resend to the original topic, and so to all groups.
        pub is_to_topic: bool => "toTopic",
        /// Whether to include letters that were resent before.
        pub is_again: bool => "again",
    }
}

json_enum! {
    /// The state of one letter after a request.
    pub enum LetterStatus {
        /// It cannot be resent.
        Failed = "failed",
        /// It would be resent.
        Planned = "planned",
        /// This request resent it.
        Resent = "resent",
        /// An earlier request resent it, so this one did not.
        AlreadyResent = "alreadyResent",
        /// It may have been resent. Brokers never report this; a client does if it gets no response.
        #[default]
        Unknown = "unknown",
    }
}

json_body! {
    /// The letters of a request.
    pub struct LetterOffsets {
        /// Their commitlog offsets; at most [`LETTERS_MAX`].
        pub offsets: Vec<i64> => "offsets",
    }

    /// The result for one letter.
    pub struct LetterResult {
        /// What happened.
        pub status: LetterStatus => "status",
        /// The topic that has the copy, or would have it.
        pub target: Option<String> => "target",
        /// The store time of an earlier copy.
        pub resent_ms: Option<i64> => "resentMs",
        /// The reason for a failure.
        pub error: Option<String> => "error",
    }

    /// The results of a request.
    pub struct LetterResults {
        /// One result for each letter, in order. If the letters are large, it covers only the first ones, and
        /// the rest need another request.
        pub results: Vec<LetterResult> => "results",
    }
}
