//! What a pop must fulfil before anything is looked at, in RocketMQ's order and with its codes.

use protocol::{ResponseCode as code, perm, pop};

use crate::filter::is_sql;
use crate::filter::{self, FilterError};
use crate::node::Node;
use crate::pop::error::PopError;
use crate::pull::types::Filter;
use crate::request::Rejection;
use crate::topics::group;

/// Messages wanted by one consumer.
#[derive(Clone, Debug)]
pub struct PopParams {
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

fn rejected<T>(code: i32, remark: String) -> Result<T, PopError> {
    Err(Rejection::new(code, remark).into())
}

/// Which messages an expression lets through.
///
/// # Errors
/// If it cannot be read.
pub fn parse_filter(
    node: &Node,
    topic: &str,
    kind: Option<&str>,
    expression: Option<&str>,
) -> Result<Filter, PopError> {
    let Some(expression) = expression.filter(|text| !text.is_empty()) else { return Ok(Filter::All) };
    if let Some(kind) = kind.filter(|kind| is_sql(Some(kind))) {
        return match filter::compile(node, kind, expression) {
            Ok(expression) => Ok(Filter::Sql(expression)),
            Err(error @ FilterError::Disabled) => rejected(code::SYSTEM_ERROR, error.to_string()),
            Err(error) => rejected(
                code::SUBSCRIPTION_PARSE_FAILED,
                format!("parse the consumer's subscription failed: {error}"),
            ),
        };
    }
    match filter::parse_tags(topic, expression) {
        Ok(subscription) => Ok(Filter::Tags(subscription)),
        Err(error) => {
            let remark = format!("parse the consumer's subscription failed: {error}");
            rejected(code::SUBSCRIPTION_PARSE_FAILED, remark)
        }
    }
}

/// Whether `params` may be popped; makes its group where that does not exist.
///
/// # Errors
/// The first thing wrong with it.
pub async fn check(node: &Node, params: &PopParams) -> Result<(), PopError> {
    check_topic(node, params)?;
    if node.group.tables().group(&params.group).is_none()
        && group::get_or_create(node, &params.group).await?.is_none()
    {
        return Err(PopError::GroupNotApplied);
    }
    let tables = node.group.tables();
    let group = &params.group;
    if !tables.group(group).is_some_and(|config| config.consume_enable) {
        return rejected(code::NO_PERMISSION, format!("subscription group no permission, {group}"));
    }
    if !tables.may_read(group, &params.topic) {
        let remark = format!("the consumer group[{group}] is forbidden for topic[{}]", params.topic);
        return rejected(code::NO_PERMISSION, remark);
    }
    Ok(())
}

/// Bytes of an attempt id, which stays in a table until the next one. Clients have 36.
const ATTEMPT_BYTES_MAX: usize = 255;

fn check_topic(node: &Node, params: &PopParams) -> Result<(), PopError> {
    let PopParams { topic, queue_id, count, attempt, .. } = params;
    let attempt_bytes = attempt.as_ref().map_or(0, String::len);
    if attempt_bytes > ATTEMPT_BYTES_MAX {
        let remark =
            format!("attemptId of {attempt_bytes} bytes exceeds the limit of {ATTEMPT_BYTES_MAX} bytes");
        return rejected(code::INVALID_PARAMETER, remark);
    }
    if !perm::is_readable(node.live().identity.permission as i32) {
        let remark = format!("the broker[{}] pop message is forbidden", node.group.name());
        return rejected(code::NO_PERMISSION, remark);
    }
    if *count > pop::MESSAGES_MAX {
        let remark = format!(
            "the broker[{}] pop message's num is greater than {}",
            node.group.name(),
            pop::MESSAGES_MAX
        );
        return rejected(code::INVALID_PARAMETER, remark);
    }
    let tables = node.group.tables();
    let Some(config) = tables.topic(topic) else {
        return rejected(code::TOPIC_NOT_EXIST, format!("topic[{topic}] not exist, apply first please!"));
    };
    if !config.is_readable() {
        return rejected(code::NO_PERMISSION, format!("the topic[{topic}] peeking message is forbidden"));
    }
    if *queue_id >= config.read_queue_nums {
        let remark = format!(
            "queueId[{queue_id}] is illegal, topic:[{topic}] topicConfig.readQueueNums:[{}]",
            config.read_queue_nums
        );
        return rejected(code::INVALID_PARAMETER, remark);
    }
    Ok(())
}
