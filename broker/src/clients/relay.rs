//! What a broker asks clients on behalf of an operator.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use protocol::command::offset::{ConsumerStatus, ConsumerStatusBody};
use protocol::message::id::{IdError, parse_offset_message_id};
use protocol::route::MessageQueue;
use protocol::{Command, RequestCode, ResponseCode as code};
use tokio::task::JoinSet;
use tracing::debug;

use crate::access;
use crate::clients::push;
use crate::lookup;
use crate::node::Node;
use crate::node::clients::wire::{Push, PushError};

/// How long one client may take to answer. Source: RocketMQ `AdminBrokerProcessor.callConsumer`.
const CLIENT_TIMEOUT_MS: u32 = 10_000;
/// How long each of a group's clients may take. Source: RocketMQ `Broker2Client.getConsumeStatus`.
const STATUS_TIMEOUT_MS: u32 = 5_000;

/// Why a client was not asked, or did not answer.
#[derive(Debug, thiserror::Error)]
pub enum RelayError {
    #[error("The Consumer <{group}> <{client_id}> not online")]
    NotOnline { group: String, client_id: String },
    #[error("consumer <{group}> <{client_id}> Timeout: {reason}")]
    NoResponse { group: String, client_id: String, reason: String },
    #[error("the user of consumer <{client_id}> has no permission to consume from topic {topic}")]
    NotAllowed { client_id: String, topic: String },
    #[error("msgId is missing")]
    NoMessageId,
    #[error(transparent)]
    BadMessageId(#[from] IdError),
    #[error("no message is at the offset in msgId")]
    NoMessage,
}

/// Asks one client of a group, and returns what it answers as it came. `topic` is that of the message in the request, if it has one.
///
/// # Errors
/// `NotOnline`, `NotAllowed`, `NoResponse`.
pub async fn call_consumer(
    node: &Node,
    group: &str,
    client_id: &str,
    topic: Option<String>,
    request: Command,
) -> Result<Command, RelayError> {
    let push = Push::Admin { group: group.to_owned(), topic, timeout_ms: CLIENT_TIMEOUT_MS };
    call_member(node, group, client_id, &push, &request).await.map_err(|error| {
        let (group, client_id) = (group.to_owned(), client_id.to_owned());
        match error {
            PushError::Offline => RelayError::NotOnline { group, client_id },
            PushError::NotAllowed(topic) => RelayError::NotAllowed { client_id, topic },
            PushError::NoResponse(reason) => RelayError::NoResponse { group, client_id, reason },
        }
    })
}

/// Calls a member over the first of its connections that is still there.
async fn call_member(
    node: &Node,
    group: &str,
    client_id: &str,
    push: &Push,
    request: &Command,
) -> Result<Command, PushError> {
    let connections: Vec<_> = node
        .clients()
        .consumers
        .members(group)
        .filter(|client| client.client_id == client_id)
        .cloned()
        .collect();
    for client in &connections {
        match push::send(node, client, push, request.clone()).await {
            Ok(Some(response)) => return Ok(response),
            Ok(None) | Err(PushError::Offline) => {}
            Err(error) => return Err(error),
        }
    }
    Err(PushError::Offline)
}

/// A message that a client is to consume now.
pub struct DirectMessage {
    /// As it is stored.
    pub unit: Bytes,
    /// The topic that it was sent to.
    pub topic: String,
    /// 0 for a topic that is gone.
    pub topic_sys_flag: i32,
    /// 0 for a group that is not known.
    pub group_sys_flag: i32,
}

/// The message of that offset id, for a client that is online. Reads what may be cold.
///
/// # Errors
/// As [`RelayError`] says; never `NoResponse` or `NotAllowed`.
pub fn load_direct_message(
    node: &Node,
    group: &str,
    client_id: &str,
    message_id: Option<&str>,
) -> Result<DirectMessage, RelayError> {
    if !node.clients().consumers.members(group).any(|client| client.client_id == client_id) {
        return Err(RelayError::NotOnline { group: group.to_owned(), client_id: client_id.to_owned() });
    }
    let (_, offset) = parse_offset_message_id(message_id.ok_or(RelayError::NoMessageId)?)?;
    let unit = lookup::named_unit(node, offset).ok_or(RelayError::NoMessage)?;
    let view = protocol::message::parse(&unit).map_err(|_| RelayError::NoMessage)?;
    let tables = node.group.tables();
    Ok(DirectMessage {
        unit: unit.clone(),
        topic: access::real_topic(&view).to_owned(),
        topic_sys_flag: tables.topic(view.topic).map_or(0, |topic| topic.sys_flag),
        group_sys_flag: tables.group(group).map_or(0, |group| group.sys_flag),
    })
}

/// How far each client of a group says it is, or the one that is asked for; those that do not tell are left out. `None`
/// if the group has no member.
pub async fn query_offsets(
    node: &Arc<Node>,
    header: &ConsumerStatus,
) -> Option<BTreeMap<String, BTreeMap<MessageQueue, i64>>> {
    let mut client_ids = node.clients().consumers.client_ids(&header.group);
    if client_ids.is_empty() {
        return None;
    }
    if let Some(wanted) = header.client_addr.as_deref().filter(|client| !client.is_empty()) {
        client_ids.retain(|client_id| client_id == wanted);
    }
    let mut calls = JoinSet::new();
    for client_id in client_ids {
        let request = Command::request_of_broker(RequestCode::GET_CONSUMER_STATUS_FROM_CLIENT)
            .with("topic", &header.topic)
            .with("group", &header.group);
        let (node, group) = (Arc::clone(node), header.group.clone());
        calls.spawn(platform::in_current_group(async move {
            let push = Push::Admin { group: group.clone(), topic: None, timeout_ms: STATUS_TIMEOUT_MS };
            let response = call_member(&node, &group, &client_id, &push, &request).await;
            (client_id, response)
        }));
    }
    let mut statuses = BTreeMap::new();
    while let Some(call) = calls.join_next().await {
        let Ok((client_id, response)) = call else { continue };
        match response.map(|response| (response.code, ConsumerStatusBody::read(&response.body))) {
            Ok((code::SUCCESS, Ok(status))) => {
                statuses.insert(client_id, status.message_queue_table);
            }
            Ok((code, _)) => debug!(client_id, code, "client does not tell its offsets"),
            Err(error) => debug!(client_id, %error, "client does not tell its offsets"),
        }
    }
    Some(statuses)
}
