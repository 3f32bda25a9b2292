//! What a pull must fulfil before anything is read, in RocketMQ's order and with its codes.

use protocol::command::heartbeat::MessageModel;
use protocol::command::pull::{PullRequest, sys_flag};
use protocol::{ResponseCode as code, perm};

use crate::filter::{self, FilterError, is_sql, kept};
use crate::node::Node;
use crate::pull::held::{Filter, Forbidden, Unfit};
use crate::request::Refusal;
use crate::state::Tables;

fn forbidden<T>(by: Forbidden, remark: String) -> Result<T, Unfit> {
    Err(Unfit::Forbidden(by, remark))
}

fn refused<T>(code: i32, remark: String) -> Result<T, Unfit> {
    Err(Unfit::Refused(Refusal::new(code, remark)))
}

/// Which messages a pull wants, if it may have any.
///
/// # Errors
/// The first thing wrong with it.
pub fn check(node: &Node, header: &PullRequest) -> Result<Filter, Unfit> {
    if !perm::is_readable(node.live().identity.permission as i32) {
        let remark = format!("the broker[{}] pulling message is forbidden", node.group.name());
        return forbidden(Forbidden::Broker, remark);
    }
    let group_name = &header.consumer_group;
    let tables = node.group.tables();
    let Some(group) = tables.group(group_name) else { return Err(Unfit::NewGroup) };
    if !group.consume_enable {
        return forbidden(Forbidden::Group, format!("subscription group no permission, {group_name}"));
    }
    let Some(topic) = tables.topic(&header.topic) else {
        let remark = format!("topic[{}] not exist, apply first please!", header.topic);
        return refused(code::TOPIC_NOT_EXIST, remark);
    };
    if !topic.is_readable() {
        let remark = format!("the topic[{}] pulling message is forbidden", header.topic);
        return forbidden(Forbidden::Topic, remark);
    }
    if header.queue_id < 0 || header.queue_id >= topic.read_queue_nums {
        let remark = format!(
            "queueId[{}] is illegal, topic:[{}] topicConfig.readQueueNums:[{}]",
            header.queue_id, header.topic, topic.read_queue_nums
        );
        return refused(code::INVALID_PARAMETER, remark);
    }
    if header.sys_flag & sys_flag::CLASS_FILTER != 0 {
        return Ok(Filter::All);
    }
    if header.sys_flag & sys_flag::SUBSCRIPTION != 0 {
        return own_subscription(node, header);
    }
    let told = told_subscription(node, &tables, header);
    if let Err(Unfit::Refused(refusal)) = &told
        && [code::SUBSCRIPTION_NOT_EXIST, code::SUBSCRIPTION_NOT_LATEST].contains(&refusal.code)
        && group.consume_broadcast_enable
        && tables.may_read(group_name, &header.topic)
        && let Some(kept) = kept::get(node, &tables, header)
    {
        return Ok(Filter::Sql(kept));
    }
    told
}

/// What the group's clients told this node.
fn told_subscription(node: &Node, tables: &Tables, header: &PullRequest) -> Result<Filter, Unfit> {
    let group_name = &header.consumer_group;
    let clients = node.clients();
    if !clients.consumers.is_online(group_name) {
        let remark = format!("the consumer's group info not exist: {group_name}");
        return refused(code::SUBSCRIPTION_NOT_EXIST, remark);
    }
    let is_broadcast = clients.consumers.message_model(group_name) == Some(MessageModel::Broadcasting);
    if is_broadcast && !tables.group(group_name).is_none_or(|group| group.consume_broadcast_enable) {
        let remark = format!("the consumer group[{group_name}] can not consume by broadcast way");
        return forbidden(Forbidden::Broadcast, remark);
    }
    if !tables.may_read(group_name, &header.topic) {
        let remark = format!("the consumer group[{group_name}] is forbidden for topic[{}]", header.topic);
        return forbidden(Forbidden::Subscription, remark);
    }
    let Some(subscription) = clients.consumers.subscription(group_name, &header.topic) else {
        let remark = format!("the consumer's subscription not exist: {group_name} on {}", header.topic);
        return refused(code::SUBSCRIPTION_NOT_EXIST, remark);
    };
    if subscription.sub_version < header.sub_version {
        let remark = format!(
            "the consumer's subscription not latest: {} is known, {} asked for",
            subscription.sub_version, header.sub_version
        );
        return refused(code::SUBSCRIPTION_NOT_LATEST, remark);
    }
    if subscription.is_tag_type() {
        return Ok(Filter::Tags(subscription.clone()));
    }
    let subscription = subscription.clone();
    drop(clients);
    by_sql(node, &subscription.expression_type, subscription.expression(), code::FILTER_DATA_NOT_EXIST)
}

/// The subscription that the pull itself carries.
fn own_subscription(node: &Node, header: &PullRequest) -> Result<Filter, Unfit> {
    let expression = header.subscription.as_deref().unwrap_or_default();
    if let Some(kind) = header.expression_type.as_deref().filter(|kind| is_sql(Some(kind))) {
        return by_sql(node, kind, expression, code::SUBSCRIPTION_PARSE_FAILED);
    }
    match filter::parse_tags(&header.topic, expression) {
        Ok(subscription) => Ok(Filter::Tags(subscription)),
        Err(error) => {
            let remark = format!("parse the consumer's subscription failed: {error}");
            refused(code::SUBSCRIPTION_PARSE_FAILED, remark)
        }
    }
}

/// `not_sql`: the code for an expression that is none.
fn by_sql(node: &Node, kind: &str, expression: &str, not_sql: i32) -> Result<Filter, Unfit> {
    match filter::compile(node, kind, expression) {
        Ok(expression) => Ok(Filter::Sql(expression)),
        Err(error @ FilterError::SwitchedOff) => refused(code::SYSTEM_ERROR, error.to_string()),
        Err(error) if not_sql == code::FILTER_DATA_NOT_EXIST => {
            let remark = "The broker's consumer filter data is not exist!Your expression may be wrong!";
            refused(not_sql, format!("{remark} {error}"))
        }
        Err(error) => refused(not_sql, format!("parse the consumer's subscription failed: {error}")),
    }
}
