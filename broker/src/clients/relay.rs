//! What a broker asks clients on behalf of an operator.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use protocol::command::offset::{ConsumerStatus, ConsumerStatusBody};
use protocol::message::id::{IdError, parse_offset_message_id};
use protocol::route::MessageQueue;
use protocol::{Command, RequestCode, ResponseCode as code};
use remoting::{CallError, Connection};
use tokio::task::JoinSet;
use tracing::debug;

use crate::access::{self, push};
use crate::lookup;
use crate::node::Node;
use crate::node::clients::ClientInfo;

/// How long one client may take to answer. Source: RocketMQ `AdminBrokerProcessor.callConsumer`.
const CLIENT_WITHIN: Duration = Duration::from_secs(10);
/// How long each of a group's clients may take. Source: RocketMQ `Broker2Client.getConsumeStatus`.
const EACH_CLIENT_WITHIN: Duration = Duration::from_secs(5);

/// Why a client was not asked, or did not answer.
#[derive(Debug, thiserror::Error)]
pub enum RelayError {
    /// Not at this node.
    #[error("The Consumer <{group}> <{client_id}> not online")]
    NotOnline { group: String, client_id: String },
    #[error("consumer <{group}> <{client_id}> Timeout: {source}")]
    NoAnswer { group: String, client_id: String, source: CallError },
    #[error("the user of consumer <{client_id}> has no permission to consume from topic {topic}")]
    NotAllowed { client_id: String, topic: String },
    #[error("msgId is missing")]
    NoMessageId,
    #[error(transparent)]
    BadMessageId(#[from] IdError),
    #[error("no message is at the offset in msgId")]
    NoMessage,
}

/// Asks one client of a group, and returns what it answers as it came.
///
/// # Errors
/// `NotOnline`, `NoAnswer`.
pub async fn ask(node: &Node, group: &str, client_id: &str, asked: Command) -> Result<Command, RelayError> {
    let (_, connection) = client_of(node, group, client_id)?;
    connection.call(asked, CLIENT_WITHIN).await.map_err(|source| RelayError::NoAnswer {
        group: group.to_owned(),
        client_id: client_id.to_owned(),
        source,
    })
}

/// The member of `group` with that id. One whose user has lost the right to the group counts as offline.
fn client_of(node: &Node, group: &str, client_id: &str) -> Result<(ClientInfo, Arc<Connection>), RelayError> {
    let members = node.clients().consumers.members(group);
    members
        .into_iter()
        .filter(|client| client.client_id == client_id && push::may_be_member(node, client, group))
        .find_map(|client| node.connection(client.connection).map(|connection| (client, connection)))
        .ok_or_else(|| RelayError::NotOnline { group: group.to_owned(), client_id: client_id.to_owned() })
}

/// Checks that the client may read the stored message `unit`, which an operator wants it to consume.
///
/// # Errors
/// `NotOnline`, `NoMessage`, `NotAllowed`.
pub fn check_recipient(node: &Node, group: &str, client_id: &str, unit: &[u8]) -> Result<(), RelayError> {
    let (client, _) = client_of(node, group, client_id)?;
    let view = protocol::message::parse(unit).map_err(|_| RelayError::NoMessage)?;
    let topic = access::real_topic(&view);
    if push::may_consume(node, &client, topic) {
        Ok(())
    } else {
        Err(RelayError::NotAllowed { client_id: client.client_id, topic: topic.to_owned() })
    }
}

/// A message that a client is to consume now.
pub struct ToConsume {
    /// As it is stored.
    pub unit: Bytes,
    /// 0 for a topic that is gone.
    pub topic_sys_flag: i32,
    /// 0 for a group that is not known.
    pub group_sys_flag: i32,
}

/// The message of that offset id, for a client that is online. Reads what may be cold.
///
/// # Errors
/// As [`RelayError`] says; never `NoAnswer`.
pub fn to_consume(
    node: &Node,
    group: &str,
    client_id: &str,
    message_id: Option<&str>,
) -> Result<ToConsume, RelayError> {
    client_of(node, group, client_id)?;
    let (_, offset) = parse_offset_message_id(message_id.ok_or(RelayError::NoMessageId)?)?;
    let unit = lookup::named_unit(node, offset).ok_or(RelayError::NoMessage)?;
    let (topic_sys_flag, group_sys_flag) = {
        let view = protocol::message::parse(&unit).ok();
        let tables = node.group.tables();
        let topic = view.and_then(|view| tables.topic(view.topic));
        (topic.map_or(0, |topic| topic.sys_flag), tables.group(group).map_or(0, |group| group.sys_flag))
    };
    Ok(ToConsume { unit, topic_sys_flag, group_sys_flag })
}

/// How far each client of a group says it is, or the one that is asked for; those that do not tell are left out. `None`
/// if the group has no client here.
pub async fn statuses(
    node: &Node,
    asked: &ConsumerStatus,
) -> Option<BTreeMap<String, BTreeMap<MessageQueue, i64>>> {
    let view = node.clients().consumers.view(&asked.group)?;
    let wanted = asked.client_addr.as_deref().filter(|client| !client.is_empty());
    let mut calls = JoinSet::new();
    for client in view.clients {
        if wanted.is_some_and(|wanted| wanted != client.client_id)
            || !push::may_be_member(node, &client, &asked.group)
        {
            continue;
        }
        let Some(connection) = node.connection(client.connection) else { continue };
        let question = Command::request_of_broker(RequestCode::GET_CONSUMER_STATUS_FROM_CLIENT)
            .with("topic", &asked.topic)
            .with("group", &asked.group);
        calls.spawn(platform::of_group(async move {
            let told = connection.call(question, EACH_CLIENT_WITHIN).await;
            (client.client_id, told)
        }));
    }
    let mut statuses = BTreeMap::new();
    while let Some(call) = calls.join_next().await {
        let Ok((client_id, told)) = call else { continue };
        match told.map(|told| (told.code, ConsumerStatusBody::read(&told.body))) {
            Ok((code::SUCCESS, Ok(status))) => {
                statuses.insert(client_id, status.message_queue_table);
            }
            Ok((code, _)) => debug!(client_id, code, "client does not tell its offsets"),
            Err(error) => debug!(client_id, %error, "client does not tell its offsets"),
        }
    }
    Some(statuses)
}
