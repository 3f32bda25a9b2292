//! Sends (requests 10, 310, 320, 324, 325), send-backs (36), transactions (37, 39) and replies (326).

use serde::{Deserialize, Serialize};

use super::header;
use crate::code::request;
use crate::command::{Command, Header};
use crate::ext::{ExtFields, FieldError};

/// Send response field: the broker's region. Always present.
pub const MSG_REGION: &str = "MSG_REGION";
/// Send response field: whether tracing is on. Always present.
pub const TRACE_ON: &str = "TRACE_ON";
/// Send response field that makes Java report one id for a whole inner batch.
pub const BATCH_UNIQ_ID: &str = "batchUniqId";
/// Send response field: the handle for recalling a delayed message.
pub const RECALL_HANDLE: &str = "recallHandle";

/// The header of a send. Codes 10 and 324 use long field names; 310, 320 and 325 use single letters.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct SendRequest {
    pub producer_group: String,
    pub topic: String,
    /// The template for creating the topic if it does not exist.
    pub default_topic: String,
    /// The number of queues for an automatically created topic.
    pub default_topic_queue_nums: i32,
    /// The queue; negative lets the broker choose.
    pub queue_id: i32,
    /// See [`crate::message::sys_flag`]. Unmodified, so the host bits may be set.
    pub sys_flag: i32,
    /// When the message was sent, by the sender's clock.
    pub born_timestamp_ms: i64,
    /// The application-defined flag.
    pub flag: i32,
    /// The encoded properties; see [`crate::message::properties`].
    pub properties: String,
    /// The number of times that the message has been consumed before.
    pub reconsume_times: i32,
    /// Unit mode, which is also set on a retry topic created for this send.
    pub unit_mode: bool,
    /// The maximum number of times that the message may be consumed; for retry topics only.
    pub max_reconsume_times: Option<i32>,
    /// Whether the body is a batch, regardless of the request code.
    pub batch: bool,
}

/// The long or the short set of field names.
struct FieldNames {
    producer_group: &'static str,
    topic: &'static str,
    default_topic: &'static str,
    default_topic_queue_nums: &'static str,
    queue_id: &'static str,
    sys_flag: &'static str,
    born_timestamp: &'static str,
    flag: &'static str,
    properties: &'static str,
    reconsume_times: &'static str,
    unit_mode: &'static str,
    max_reconsume_times: &'static str,
    batch: &'static str,
}

const LONG: FieldNames = FieldNames {
    producer_group: "producerGroup",
    topic: "topic",
    default_topic: "defaultTopic",
    default_topic_queue_nums: "defaultTopicQueueNums",
    queue_id: "queueId",
    sys_flag: "sysFlag",
    born_timestamp: "bornTimestamp",
    flag: "flag",
    properties: "properties",
    reconsume_times: "reconsumeTimes",
    unit_mode: "unitMode",
    max_reconsume_times: "maxReconsumeTimes",
    batch: "batch",
};

const SHORT: FieldNames = FieldNames {
    producer_group: "a",
    topic: "b",
    default_topic: "c",
    default_topic_queue_nums: "d",
    queue_id: "e",
    sys_flag: "f",
    born_timestamp: "g",
    flag: "h",
    properties: "i",
    reconsume_times: "j",
    unit_mode: "k",
    max_reconsume_times: "l",
    batch: "m",
};

/// Whether requests with this code use the single-letter names.
fn has_short_names(code: i32) -> bool {
    matches!(code, request::SEND_MESSAGE_V2 | request::SEND_BATCH_MESSAGE | request::SEND_REPLY_MESSAGE_V2)
}

impl SendRequest {
    /// Reads the fields of `command`, in the form that goes with its code.
    ///
    /// # Errors
    /// Fails if a required field is missing, or a field is invalid.
    pub fn read(command: &Command) -> Result<Self, FieldError> {
        let names = if has_short_names(command.code) { &SHORT } else { &LONG };
        let ext = &command.ext;
        Ok(Self {
            producer_group: ext.required(names.producer_group)?.to_owned(),
            topic: ext.required(names.topic)?.to_owned(),
            default_topic: ext.required(names.default_topic)?.to_owned(),
            default_topic_queue_nums: ext.required_i32(names.default_topic_queue_nums)?,
            queue_id: ext.required_i32(names.queue_id)?,
            sys_flag: ext.required_i32(names.sys_flag)?,
            born_timestamp_ms: ext.required_i64(names.born_timestamp)?,
            flag: ext.required_i32(names.flag)?,
            properties: ext.get(names.properties).unwrap_or_default().to_owned(),
            reconsume_times: ext.i32(names.reconsume_times)?.unwrap_or(0),
            unit_mode: ext.bool(names.unit_mode).unwrap_or(false),
            max_reconsume_times: ext.i32(names.max_reconsume_times)?,
            batch: ext.bool(names.batch).unwrap_or(false),
        })
    }

    /// Reads only the topic.
    pub fn topic_of(command: &Command) -> Option<&str> {
        command.ext.get(if has_short_names(command.code) { SHORT.topic } else { LONG.topic })
    }

    /// Builds a request with this header, using the field names that `code` requires.
    pub fn to_command(&self, code: i32) -> Command {
        let mut command = Command::request(code);
        self.write_names(&mut command.ext, if has_short_names(code) { &SHORT } else { &LONG });
        command
    }

    /// Writes the fields into `ext` by their one-letter names, for codes 310, 320 and 325.
    pub fn write(&self, ext: &mut ExtFields) {
        self.write_names(ext, &SHORT);
    }

    /// Writes the fields into `ext` by their long names, for codes 10 and 324.
    pub fn write_long(&self, ext: &mut ExtFields) {
        self.write_names(ext, &LONG);
    }

    fn write_names(&self, ext: &mut ExtFields, names: &FieldNames) {
        let bool_text = |value: bool| if value { "true" } else { "false" };
        ext.insert(names.producer_group, &self.producer_group);
        ext.insert(names.topic, &self.topic);
        ext.insert(names.default_topic, &self.default_topic);
        ext.insert_number(names.default_topic_queue_nums, self.default_topic_queue_nums);
        ext.insert_number(names.queue_id, self.queue_id);
        ext.insert_number(names.sys_flag, self.sys_flag);
        ext.insert_number(names.born_timestamp, self.born_timestamp_ms);
        ext.insert_number(names.flag, self.flag);
        ext.insert(names.properties, &self.properties);
        ext.insert_number(names.reconsume_times, self.reconsume_times);
        ext.insert(names.unit_mode, bool_text(self.unit_mode));
        if let Some(max_reconsume_times) = self.max_reconsume_times {
            ext.insert_number(names.max_reconsume_times, max_reconsume_times);
        }
        ext.insert(names.batch, bool_text(self.batch));
    }
}

impl Header for SendRequest {
    fn read(command: &Command) -> Result<Self, FieldError> {
        Self::read(command)
    }

    fn write(&self, ext: &mut ExtFields) {
        Self::write(self, ext);
    }
}

header! {
    /// The response to a successful send. Clients read every field as text, and Java requires all but the
    /// last.
    pub struct SendResponse {
        /// The offset message id. For a batch, the ids of all messages, separated by commas.
        pub msg_id: String => "msgId",
        /// The queue that stores the message.
        pub queue_id: i32 => "queueId",
        /// The queue offset of the message, or of the first message of a batch.
        pub queue_offset: i64 => "queueOffset",
        /// The message's unique key.
        pub transaction_id: Option<String> => "transactionId",
    }

    /// Request 36: sends a message back for later redelivery.
    pub struct SendBackRequest {
        /// The commitlog offset of the message.
        pub offset: i64 => "offset",
        /// The consumer group.
        pub group: String => "group",
        /// The delay level. With 0 the broker derives it from the retry count; a negative level dead-letters
        /// the message.
        pub delay_level: i32 => "delayLevel",
        /// The message id of the first delivery.
        pub origin_msg_id: Option<String> => "originMsgId",
        /// The message's original topic.
        pub origin_topic: Option<String> => "originTopic",
        pub unit_mode: bool => "unitMode",
        /// The retry limit. If absent, the group's limit applies.
        pub max_reconsume_times: Option<i32> => "maxReconsumeTimes",
    }

    /// Request 37: a producer reports the outcome of a transaction.
    pub struct EndTransaction {
        pub producer_group: String => "producerGroup",
        /// The queue offset of the half message.
        pub tran_state_table_offset: i64 => "tranStateTableOffset",
        /// The commitlog offset of the half message.
        pub commit_log_offset: i64 => "commitLogOffset",
        /// 0 unknown, 8 commit, 12 rollback.
        pub commit_or_rollback: i32 => "commitOrRollback",
        /// Whether this responds to a transaction check.
        pub from_transaction_check: bool => "fromTransactionCheck",
        /// The unique key.
        pub msg_id: String => "msgId",
        /// The id of the transaction.
        pub transaction_id: Option<String> => "transactionId",
        /// The topic; only from 5.x clients.
        pub topic: Option<String> => "topic",
    }

    /// Request 39: a broker asks a producer for the outcome of a transaction. The body is the half message.
    pub struct CheckTransactionState {
        pub topic: Option<String> => "topic",
        /// The queue offset of the half message.
        pub tran_state_table_offset: i64 => "tranStateTableOffset",
        /// The commitlog offset of the half message.
        pub commit_log_offset: i64 => "commitLogOffset",
        /// The unique key.
        pub msg_id: Option<String> => "msgId",
        /// The transaction id, which is also the unique key.
        pub transaction_id: Option<String> => "transactionId",
        /// The offset message id of the half message.
        pub offset_msg_id: Option<String> => "offsetMsgId",
    }

    /// Request 326: a broker delivers a reply to the waiting client. The body is the reply's body.
    pub struct PushReply {
        /// The replier's producer group.
        pub producer_group: String => "producerGroup",
        /// The reply topic.
        pub topic: String => "topic",
        /// Copied from the send.
        pub default_topic: String => "defaultTopic",
        /// Copied from the send.
        pub default_topic_queue_nums: i32 => "defaultTopicQueueNums",
        pub queue_id: i32 => "queueId",
        /// See [`crate::message::sys_flag`].
        pub sys_flag: i32 => "sysFlag",
        /// When the reply was sent.
        pub born_timestamp_ms: i64 => "bornTimestamp",
        /// The application-defined flag.
        pub flag: i32 => "flag",
        /// The encoded properties.
        pub properties: Option<String> => "properties",
        /// The number of times that the message has been consumed.
        pub reconsume_times: Option<i32> => "reconsumeTimes",
        pub unit_mode: bool => "unitMode",
        /// The replier's `ip:port`.
        pub born_host: String => "bornHost",
        /// `ip:port` of the broker.
        pub store_host: String => "storeHost",
        /// When the broker received the reply.
        pub store_timestamp_ms: i64 => "storeTimestamp",
    }

    /// Request 370: recalls a delayed message.
    pub struct RecallMessage {
        pub producer_group: Option<String> => "producerGroup",
        pub topic: String => "topic",
        /// The handle from the send response.
        pub recall_handle: String => "recallHandle",
    }
}
