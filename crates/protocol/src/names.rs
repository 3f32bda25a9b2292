//! Validation of topic and group names, and the reserved system names. Source: Java's `TopicValidator` and
//! `MixAll`.

use thiserror::Error;

/// The maximum length of a topic that clients can send to.
pub const TOPIC_CHARS_MAX: usize = 127;
/// The maximum length of a consumer group name, as in RocketMQ 5.3.3.
pub const GROUP_CHARS_MAX: usize = 255;

/// The prefix of a consumer group's retry topic.
pub const RETRY_PREFIX: &str = "%RETRY%";
/// Separates the group from the topic in a pop retry topic. Neither name can contain it.
pub const POP_RETRY_SEPARATOR: char = '+';
/// The prefix of a consumer group's dead letter topic.
pub const DLQ_PREFIX: &str = "%DLQ%";
/// The prefix of light queues.
pub const LMQ_PREFIX: &str = "%LMQ%";
/// The prefix of system topics.
pub const SYSTEM_TOPIC_PREFIX: &str = "rmq_sys_";
/// The prefix of system consumer groups.
pub const SYSTEM_GROUP_PREFIX: &str = "CID_RMQ_SYS_";

/// The template for automatically created topics.
pub const AUTO_CREATE_TOPIC: &str = "TBW102";
/// Holds delayed messages.
pub const SCHEDULE_TOPIC: &str = "SCHEDULE_TOPIC_XXXX";
/// For benchmarks.
pub const BENCHMARK_TOPIC: &str = "BenchmarkTest";
/// Holds half messages.
pub const HALF_TOPIC: &str = "RMQ_SYS_TRANS_HALF_TOPIC";
/// The topic that records the outcomes of half messages.
pub const OP_HALF_TOPIC: &str = "RMQ_SYS_TRANS_OP_HALF_TOPIC";
/// Holds half messages whose producer never responded to a check.
pub const TRANS_CHECK_MAX_TIME_TOPIC: &str = "TRANS_CHECK_MAX_TIME_TOPIC";
/// The topics in which messages wait until they are delivered or committed.
pub const PENDING_TOPICS: [&str; 3] = [SCHEDULE_TOPIC, TIMER_TOPIC, HALF_TOPIC];
/// The topics that hold messages on behalf of other topics.
pub const HOLDING_TOPICS: [&str; 4] = [SCHEDULE_TOPIC, TIMER_TOPIC, HALF_TOPIC, TRANS_CHECK_MAX_TIME_TOPIC];
/// The topic that clients send their traces to.
pub const TRACE_TOPIC: &str = "RMQ_SYS_TRACE_TOPIC";
/// For self tests.
pub const SELF_TEST_TOPIC: &str = "SELF_TEST_TOPIC";
/// Legacy.
pub const OFFSET_MOVED_EVENT: &str = "OFFSET_MOVED_EVENT";
/// Legacy.
pub const CHECKPOINT_TOPIC: &str = "CHECKPOINT_TOPIC";
/// Holds messages with a delivery time.
pub const TIMER_TOPIC: &str = "rmq_sys_wheel_timer";
/// The prefix of RocketMQ's log of popped messages, followed by the cluster name.
pub const REVIVE_LOG_PREFIX: &str = "rmq_sys_REVIVE_LOG_";
/// The prefix of a broker's member topic, followed by the broker group.
pub const SYNC_MEMBER_PREFIX: &str = "rmq_sys_SYNC_BROKER_MEMBER_";
/// The suffix of a cluster's reply topic.
pub const REPLY_TOPIC_SUFFIX: &str = "_REPLY_TOPIC";

/// Reserved for `trireme admin upgrade hold`: a broker group holds its feature level while a consumer group
/// of this name is forbidden to read a topic of this name. The dots keep it apart from every valid name.
pub const UPGRADE_HOLD: &str = "trireme.upgrade.hold";

/// The key-value namespace for the order configuration of topics.
pub const ORDER_TOPIC_NAMESPACE: &str = "ORDER_TOPIC_CONFIG";

/// The producer group that every Java client has for its own messages.
pub const CLIENT_INNER_PRODUCER_GROUP: &str = "CLIENT_INNER_PRODUCER";

/// The topics that every broker reserves, in addition to the names of its cluster and group, its reply topic,
/// and anything that starts with [`SYSTEM_TOPIC_PREFIX`].
pub const SYSTEM_TOPICS: [&str; 10] = [
    AUTO_CREATE_TOPIC,
    SCHEDULE_TOPIC,
    BENCHMARK_TOPIC,
    HALF_TOPIC,
    TRACE_TOPIC,
    OP_HALF_TOPIC,
    TRANS_CHECK_MAX_TIME_TOPIC,
    SELF_TEST_TOPIC,
    OFFSET_MOVED_EVENT,
    CHECKPOINT_TOPIC,
];

/// The system topics that no client may send to.
pub const NOT_SENDABLE_TOPICS: [&str; 6] = [
    SCHEDULE_TOPIC,
    HALF_TOPIC,
    OP_HALF_TOPIC,
    TRANS_CHECK_MAX_TIME_TOPIC,
    SELF_TEST_TOPIC,
    OFFSET_MOVED_EVENT,
];

/// The consumer groups that a broker creates on its first start.
pub const SYSTEM_GROUPS: [&str; 8] = [
    "TOOLS_CONSUMER",
    "FILTERSRV_CONSUMER",
    "SELF_TEST_C_GROUP",
    "CID_ONS-HTTP-PROXY",
    "CID_ONSAPI_PULL",
    "CID_ONSAPI_PERMISSION",
    "CID_ONSAPI_OWNER",
    "CID_RMQ_SYS_TRANS",
];

/// An invalid name. The messages for topics match Java's exactly, because tools display them.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
pub enum NameError {
    /// Empty, or only whitespace.
    #[error("The specified {0} is blank.")]
    Blank(&'static str),
    /// A character outside of `% | a-z A-Z 0-9 _ -`.
    #[error("The specified {0} contains illegal characters, allowing only ^[%|a-zA-Z0-9_-]+$")]
    IllegalCharacter(&'static str),
    /// Longer than allowed.
    #[error("The specified {0} is longer than {0} max length.")]
    TooLong(&'static str),
}

/// Validates a topic name from a client.
///
/// # Errors
/// Fails if the name is blank, too long, or contains an illegal character.
pub fn validate_topic(topic: &str) -> Result<(), NameError> {
    validate("topic", topic, TOPIC_CHARS_MAX)
}

/// Validates the name of a new consumer group.
///
/// # Errors
/// Fails if the name is blank, too long, or contains an illegal character.
pub fn validate_group(group: &str) -> Result<(), NameError> {
    validate("group", group, GROUP_CHARS_MAX)
}

fn validate(kind: &'static str, name: &str, chars_max: usize) -> Result<(), NameError> {
    if name.trim().is_empty() {
        return Err(NameError::Blank(kind));
    }
    if !name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"%|_-".contains(&byte)) {
        return Err(NameError::IllegalCharacter(kind));
    }
    if name.len() > chars_max {
        return Err(NameError::TooLong(kind));
    }
    Ok(())
}

/// Whether a topic is a system topic on every broker, regardless of its cluster and group names.
pub fn is_system_topic(topic: &str) -> bool {
    SYSTEM_TOPICS.contains(&topic) || topic.starts_with(SYSTEM_TOPIC_PREFIX)
}

/// Whether clients are forbidden to send to a topic.
pub fn is_not_sendable(topic: &str) -> bool {
    NOT_SENDABLE_TOPICS.contains(&topic)
}

/// Whether a group belongs to the system and is created even when automatic creation is off.
pub fn is_system_group(group: &str) -> bool {
    group.starts_with(SYSTEM_GROUP_PREFIX)
}

/// The retry topic of a consumer group.
pub fn retry_topic(group: &str) -> String {
    format!("{RETRY_PREFIX}{group}")
}

/// The topic that redelivers messages of `topic` that `group` popped but did not acknowledge.
pub fn pop_retry_topic(group: &str, topic: &str) -> String {
    format!("{RETRY_PREFIX}{group}{POP_RETRY_SEPARATOR}{topic}")
}

/// The group and the topic of a pop's retry topic; `None` for other topics.
pub fn parts_of_pop_retry_topic(name: &str) -> Option<(&str, &str)> {
    name.strip_prefix(RETRY_PREFIX)?.split_once(POP_RETRY_SEPARATOR)
}

/// The dead letter topic of a consumer group.
pub fn dlq_topic(group: &str) -> String {
    format!("{DLQ_PREFIX}{group}")
}

/// The reply topic of a cluster.
pub fn reply_topic(cluster: &str) -> String {
    format!("{cluster}{REPLY_TOPIC_SUFFIX}")
}

/// The consumer group of a retry topic; `None` for other topics.
pub fn group_of_retry_topic(topic: &str) -> Option<&str> {
    topic.strip_prefix(RETRY_PREFIX)
}

/// The consumer group of a dead letter topic; `None` for other topics.
pub fn group_of_dlq_topic(topic: &str) -> Option<&str> {
    topic.strip_prefix(DLQ_PREFIX)
}
