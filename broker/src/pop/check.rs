//! What a pop must fulfil before anything is looked at, in RocketMQ's order and with its codes.

use protocol::{ResponseCode as code, perm, pop};

use crate::filter::is_sql;
use crate::filter::{self, FilterError};
use crate::node::Node;
use crate::pop::error::PopError;
use crate::pull::held::Filter;
use crate::request::Refusal;
use crate::topics::group;

/// Messages wanted by one consumer.
#[derive(Clone, Debug)]
pub struct Wanted {
    pub group: String,
    pub topic: String,
    /// The queue; below 0 for all of them.
    pub queue_id: i32,
    /// At most this many.
    pub count: i32,
    /// For how long.
    pub invisible_ms: i64,
    /// Whether a group that is new begins at the first message that is kept.
    pub from_first: bool,
    pub filter: Filter,
    /// The next messages of a queue come when the last are done.
    pub is_order: bool,
    /// With `is_order`: who has the same one gets the same messages.
    pub attempt: Option<String>,
}

fn refused<T>(code: i32, remark: String) -> Result<T, PopError> {
    Err(Refusal::new(code, remark).into())
}

/// Which messages an expression lets through.
///
/// # Errors
/// If it cannot be read.
pub fn filter(
    node: &Node,
    topic: &str,
    kind: Option<&str>,
    expression: Option<&str>,
) -> Result<Filter, PopError> {
    let Some(expression) = expression.filter(|text| !text.is_empty()) else { return Ok(Filter::All) };
    if let Some(kind) = kind.filter(|kind| is_sql(Some(kind))) {
        return match filter::compile(node, kind, expression) {
            Ok(expression) => Ok(Filter::Sql(expression)),
            Err(error @ FilterError::SwitchedOff) => refused(code::SYSTEM_ERROR, error.to_string()),
            Err(error) => refused(
                code::SUBSCRIPTION_PARSE_FAILED,
                format!("parse the consumer's subscription failed: {error}"),
            ),
        };
    }
    match filter::parse_tags(topic, expression) {
        Ok(subscription) => Ok(Filter::Tags(subscription)),
        Err(error) => {
            let remark = format!("parse the consumer's subscription failed: {error}");
            refused(code::SUBSCRIPTION_PARSE_FAILED, remark)
        }
    }
}

/// Whether `wanted` may be popped; makes its group where that does not exist.
///
/// # Errors
/// The first thing wrong with it.
pub async fn check(node: &Node, wanted: &Wanted) -> Result<(), PopError> {
    check_topic(node, wanted)?;
    if node.group.tables().group(&wanted.group).is_none()
        && group::find_or_make(node, &wanted.group).await?.is_none()
    {
        return Err(PopError::NotAppliedYet);
    }
    let tables = node.group.tables();
    let group = &wanted.group;
    if !tables.group(group).is_some_and(|known| known.consume_enable) {
        return refused(code::NO_PERMISSION, format!("subscription group no permission, {group}"));
    }
    if !tables.may_read(group, &wanted.topic) {
        let remark = format!("the consumer group[{group}] is forbidden for topic[{}]", wanted.topic);
        return refused(code::NO_PERMISSION, remark);
    }
    Ok(())
}

/// Bytes of an attempt id, which stays in a table until the next one. Clients have 36.
const ATTEMPT_BYTES_MAX: usize = 255;

fn check_topic(node: &Node, wanted: &Wanted) -> Result<(), PopError> {
    let Wanted { topic, queue_id, count, attempt, .. } = wanted;
    let attempt_bytes = attempt.as_ref().map_or(0, String::len);
    if attempt_bytes > ATTEMPT_BYTES_MAX {
        let remark =
            format!("attemptId of {attempt_bytes} bytes exceeds the limit of {ATTEMPT_BYTES_MAX} bytes");
        return refused(code::INVALID_PARAMETER, remark);
    }
    if !perm::is_readable(node.live().identity.permission as i32) {
        let remark = format!("the broker[{}] pop message is forbidden", node.group.name());
        return refused(code::NO_PERMISSION, remark);
    }
    if *count > pop::MESSAGES_MAX {
        let remark = format!(
            "the broker[{}] pop message's num is greater than {}",
            node.group.name(),
            pop::MESSAGES_MAX
        );
        return refused(code::INVALID_PARAMETER, remark);
    }
    let tables = node.group.tables();
    let Some(known) = tables.topic(topic) else {
        return refused(code::TOPIC_NOT_EXIST, format!("topic[{topic}] not exist, apply first please!"));
    };
    if !known.is_readable() {
        return refused(code::NO_PERMISSION, format!("the topic[{topic}] peeking message is forbidden"));
    }
    if *queue_id >= known.read_queue_nums {
        let remark = format!(
            "queueId[{queue_id}] is illegal, topic:[{topic}] topicConfig.readQueueNums:[{}]",
            known.read_queue_nums
        );
        return refused(code::INVALID_PARAMETER, remark);
    }
    Ok(())
}
