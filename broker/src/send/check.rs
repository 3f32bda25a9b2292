//! What a send must fulfil before it is proposed, in RocketMQ's order and with its codes. Pure.

use protocol::ResponseCode as code;
use protocol::command::send::SendRequest;
use protocol::{names, perm};

use crate::config::BrokerConfig;
use crate::request::Rejection;
use crate::state::{FilterType, GroupConfig, Tables, TopicConfig};
use crate::topics::defaults;

/// What is known of the topic that a message is sent to.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TopicLayout {
    /// Queues that may be written.
    pub write_queue_nums: i32,
    /// Queues that may be named by an id: the greater of read and write queues.
    pub queue_nums: i32,
    /// Whether its messages have several tags.
    pub filter_type: FilterType,
}

impl From<&TopicConfig> for TopicLayout {
    fn from(topic: &TopicConfig) -> Self {
        Self {
            write_queue_nums: topic.write_queue_nums,
            queue_nums: topic.write_queue_nums.max(topic.read_queue_nums),
            filter_type: topic.filter_type,
        }
    }
}

/// Where a message goes, and what has to be created before.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Destination {
    /// The topic, which is the dead-letter topic for a message tried too often.
    pub topic: String,
    /// The queue asked for; negative for any.
    pub queue_id: i32,
    /// What is known of that topic.
    pub layout: TopicLayout,
    /// Whether it was tried too often.
    pub is_dead_letter: bool,
    /// Topics to create first.
    pub new_topics: Vec<TopicConfig>,
    /// Groups to create first.
    pub new_groups: Vec<GroupConfig>,
}

/// Checks name, permission, topic and group of a send: rows 4 to 9 of the send specification. `lock_ms`: the time of queue locks.
///
/// # Errors
/// The first thing wrong with it.
pub fn validate(
    header: &SendRequest,
    config: &BrokerConfig,
    tables: &Tables,
    lock_ms: impl FnOnce() -> u64,
) -> Result<Destination, Rejection> {
    let existing = tables.topic(&header.topic);
    if !perm::is_writable(config.identity.permission as i32) && existing.is_some_and(|topic| topic.order) {
        let remark = format!("the broker[{}] sending message is forbidden", config.network.advertised_host);
        return Err(Rejection::new(code::NO_PERMISSION, remark));
    }
    if let Err(error) = names::validate_topic(&header.topic) {
        return Err(Rejection::new(code::INVALID_PARAMETER, error.to_string()));
    }
    // Half messages have it in a table for as long as they are open. No client library lets a longer one pass.
    let group_bytes = header.producer_group.len();
    if group_bytes > names::GROUP_CHARS_MAX {
        let limit = names::GROUP_CHARS_MAX;
        let remark =
            format!("the producer group's name of {group_bytes} bytes exceeds the limit of {limit} bytes");
        return Err(Rejection::new(code::INVALID_PARAMETER, remark));
    }
    if names::is_not_sendable(&header.topic) || header.topic == names::TIMER_TOPIC {
        let remark = format!("Sending message to topic[{}] is forbidden.", header.topic);
        return Err(Rejection::new(code::NO_PERMISSION, remark));
    }
    let mut destination = Destination {
        topic: header.topic.clone(),
        queue_id: header.queue_id,
        layout: TopicLayout::default(),
        is_dead_letter: false,
        new_topics: Vec::new(),
        new_groups: Vec::new(),
    };
    match existing {
        Some(topic) => {
            check_queue(header.queue_id, topic)?;
            destination.layout = TopicLayout::from(topic);
        }
        None => {
            let topic = topic_from_template(header, config, tables)?;
            destination.layout = TopicLayout::from(&topic);
            destination.new_topics.push(topic);
        }
    }
    if let Some(group) = names::group_of_retry_topic(&header.topic) {
        route_retry(header, group, config, tables, lock_ms(), &mut destination)?;
    }
    Ok(destination)
}

/// A message sent to a retry topic belongs to a group, and goes to its dead-letter topic when tried too often.
/// What a group that consumes in order sends there has been tried to the end by its client, whatever the number
/// says (clients before 5.0 do not count the last try): retried, it would come out of order.
fn route_retry(
    header: &SendRequest,
    group: &str,
    config: &BrokerConfig,
    tables: &Tables,
    lock_ms: u64,
    destination: &mut Destination,
) -> Result<(), Rejection> {
    let group = match tables.group(group) {
        Some(group) => group.clone(),
        None => {
            let group = defaults::new_group(group, config)?;
            destination.new_groups.push(group.clone());
            group
        }
    };
    let is_exhausted = header.reconsume_times > header.max_reconsume_times.unwrap_or(group.retry_max_times);
    if is_exhausted || tables.consumes_in_order(&group.name, lock_ms) {
        let dead_letter = defaults::dead_letter_topic(&group.name);
        destination.topic.clone_from(&dead_letter.name);
        destination.queue_id = 0;
        destination.layout = TopicLayout::from(&dead_letter);
        destination.is_dead_letter = true;
        if tables.topic(&dead_letter.name).is_none() {
            destination.new_topics.push(dead_letter);
        }
    }
    Ok(())
}

/// A queue id that neither producers nor consumers of the topic have is refused; a negative one means "any".
///
/// # Errors
/// With both numbers.
pub fn check_queue(queue_id: i32, topic: &TopicConfig) -> Result<(), Rejection> {
    let queue_nums = topic.write_queue_nums.max(topic.read_queue_nums);
    if queue_id >= queue_nums {
        let remark =
            format!("request queueId[{queue_id}] is illegal, topic {} has {queue_nums} queues", topic.name);
        return Err(Rejection::new(code::INVALID_PARAMETER, remark));
    }
    Ok(())
}

/// The topic that sending to an unknown one makes, after its template.
fn topic_from_template(
    header: &SendRequest,
    config: &BrokerConfig,
    tables: &Tables,
) -> Result<TopicConfig, Rejection> {
    let is_retry = names::group_of_retry_topic(&header.topic).is_some();
    // RocketMQ closes only its own template then: any other topic with the inherit bit goes on making topics.
    let template = tables
        .topic(&header.default_topic)
        .filter(|template| template.is_inherited() && config.messages.auto_create_topic);
    if let Some(template) = template {
        let queues = header.default_topic_queue_nums.min(template.write_queue_nums).max(0);
        let sys_flag = match (header.unit_mode, is_retry) {
            (false, _) => 0,
            (true, false) => 1,
            (true, true) => 2,
        };
        let mut topic = TopicConfig::new(&header.topic, queues, template.perm & !perm::INHERIT);
        topic.filter_type = template.filter_type;
        topic.sys_flag = sys_flag;
        check_queue(header.queue_id, &topic)?;
        return Ok(topic);
    }
    if is_retry {
        let topic = defaults::retry_topic(&header.topic, header.unit_mode, 1);
        check_queue(header.queue_id, &topic)?;
        return Ok(topic);
    }
    let remark = format!("topic[{}] not exist, apply first please!", header.topic);
    Err(Rejection::new(code::TOPIC_NOT_EXIST, remark))
}

/// Checks the sizes of one message.
///
/// # Errors
/// Code 13 with the thing and both numbers.
pub fn check_sizes(body_bytes: usize, properties_bytes: usize, body_bytes_max: u64) -> Result<(), Rejection> {
    if body_bytes as u64 > body_bytes_max {
        let remark =
            format!("message body of {body_bytes} bytes exceeds the limit of {body_bytes_max} bytes");
        return Err(Rejection::new(code::MESSAGE_ILLEGAL, remark));
    }
    let limit = protocol::message::PROPERTIES_BYTES_MAX;
    if properties_bytes > limit {
        let remark =
            format!("message properties of {properties_bytes} bytes exceed the limit of {limit} bytes");
        return Err(Rejection::new(code::MESSAGE_ILLEGAL, remark));
    }
    Ok(())
}
