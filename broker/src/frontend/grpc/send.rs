//! `SendMessage` and `RecallMessage`.

use std::fmt::Display;

use broker_core::node::Node;
use broker_core::produce::send::order;
use bytes::BytesMut;
use grpc::messages::{
    Code, Message, MessageType, RecallMessageRequest, RecallMessageResponse, SendMessageRequest,
    SendMessageResponse, SendResultEntry, Status,
};
use protocol::command::recall::{RecallHandle, RecallMessage};
use protocol::command::send::{RECALL_HANDLE, SendRequest};
use protocol::message::batch::{self, BatchItem};
use protocol::message::{java_hash_code, sys_flag};
use protocol::names::AUTO_CREATE_TOPIC;
use protocol::{Command, RequestCode, ResponseCode, perm};

use super::caller::Caller;
use super::members::Members;
use super::outgoing::{self, Context, Outgoing};
use super::route::{STAND_IN_QUEUES_START, leader_of};
use super::transaction::TransactionId;
use super::{names, status, topic_type};

/// The queues of a topic that a send creates, as for a remoting client with default settings.
const NEW_TOPIC_QUEUES: i32 = 4;
/// Lets the leader choose.
const ANY_QUEUE: i32 = -1;

/// Stores all of the request's messages, in one queue, or none of them.
///
/// # Errors
/// Fails if they were not stored, or the outcome is unknown.
pub async fn send(
    caller: &Caller,
    members: &Members,
    request: SendMessageRequest,
) -> Result<SendMessageResponse, Status> {
    let topic = common_topic(&request.messages)?;
    let authorize = || caller.authorize(RequestCode::CHECK_PRODUCE_ACCESS, &topic, None);
    // The tables must be current to choose a queue, and only a permitted caller may cause a decompression.
    if !caller.node.group.is_caught_up() || request.messages.iter().any(outgoing::is_compressed) {
        authorize().await?;
    }
    check_chosen_queue(&request.messages)?;
    let messages = convert_all(caller, request.messages).map_err(|status| known_to(caller, status))?;
    let Some(first) = messages.first() else { return Err(no_messages()) };
    let queue_id = match select_queue(&caller.node, &topic, first) {
        Ok(queue_id) => queue_id,
        // The error describes the topic.
        Err(status) => return authorize().await.and(Err(status)),
    };
    let command = to_command(&topic, queue_id, first, &messages)?;
    let order_topic = async || {
        if first.kind == MessageType::Fifo && order::is_needed(&caller.node, &topic) {
            caller.request(order::request(&topic, NEW_TOPIC_QUEUES)).await?;
        }
        Ok::<_, Status>(())
    };
    order_topic().await?;
    let response = caller.request_with_others(command).await.map_err(|status| known_to(caller, status))?;
    // If the topic was deleted in between, the send has created it again.
    order_topic().await?;
    if first.kind == MessageType::Transaction {
        members.record_transaction(caller, &topic);
    }
    Ok(SendMessageResponse {
        status: Some(Status::ok()),
        entries: entries(&caller.node, messages, &response)?,
    })
}

/// Replaces a status code that the caller's SDK cannot parse.
fn known_to(caller: &Caller, status: Status) -> Status {
    let is_unknown = caller.sdk().rejects_new_codes
        && matches!(status.code(), Code::MessageBodyEmpty | Code::LiteTopicQuotaExceeded);
    if is_unknown { Status::new(Code::BadRequest, status.message) } else { status }
}

fn no_messages() -> Status {
    Status::new(Code::MessageCorrupted, "no message to send")
}

fn common_topic(messages: &[Message]) -> Result<String, Status> {
    let first = messages.first().ok_or_else(no_messages)?;
    let topic = names::topic(first.topic.as_ref())?;
    if messages.iter().any(|message| message.topic != first.topic) {
        return Err(Status::new(Code::MessageCorrupted, "topic in message is not same"));
    }
    Ok(topic.to_owned())
}

/// Refuses a FIFO message that the client has addressed to a stand-in for a broker group that is down.
fn check_chosen_queue(messages: &[Message]) -> Result<(), Status> {
    let mut properties = messages.iter().filter_map(|message| message.system_properties.as_ref());
    if properties.any(|system| system.queue_id >= STAND_IN_QUEUES_START && !system.message_group().is_empty())
    {
        let text = "not stored: one of the topic's broker groups was down when this client fetched its route, so the \
                    message could lose its order; start that group, or run retireGroup";
        return Err(Status::new(Code::InternalServerError, text));
    }
    Ok(())
}

/// The bodies of a batch share `maxMessageSize`.
fn convert_all(caller: &Caller, messages: Vec<Message>) -> Result<Vec<Outgoing>, Status> {
    let (node, client) = (&caller.node, caller.connection.connection().peer());
    let context = {
        let config = &node.live().messages;
        let delay_ms_max = config.timer_delay_s_max.saturating_mul(1_000).try_into().unwrap_or(i64::MAX);
        Context {
            client,
            body_bytes_max: config.body_bytes_max as usize,
            delay_ms_max,
            now_ms: node.now_ms() as i64,
        }
    };
    let (mut converted, mut bytes) = (Vec::<Outgoing>::with_capacity(messages.len()), 0);
    for message in messages {
        let message = outgoing::convert(message, context)?;
        bytes += message.body.len();
        if bytes > context.body_bytes_max {
            let text =
                format!("the bodies of a batch cannot exceed {} bytes in total", context.body_bytes_max);
            return Err(Status::new(Code::MessageBodyTooLarge, text));
        }
        if converted.first().is_some_and(|first| !can_share_batch(first, &message)) {
            let text = "a batch must consist of normal messages, of lite ones, or of FIFO messages of one message group";
            return Err(Status::new(Code::BadRequest, text));
        }
        converted.push(message);
    }
    Ok(converted)
}

fn can_share_batch(first: &Outgoing, other: &Outgoing) -> bool {
    matches!(first.kind, MessageType::Normal | MessageType::Fifo | MessageType::Lite)
        && first.kind == other.kind
        && (first.kind == MessageType::Lite || first.group() == other.group())
}

/// Checks that the topic accepts the message, and returns the queue of its message group, if any.
fn select_queue(node: &Node, name: &str, message: &Outgoing) -> Result<i32, Status> {
    let tables = node.group.tables();
    let topic = tables.topic(name);
    topic_type::check(topic, message.kind)?;
    if !perm::is_writable(node.live().identity.permission as i32) {
        return Err(Status::new(
            Code::Forbidden,
            "no writable queue: the broker is read-only (brokerPermission)",
        ));
    }
    if topic.is_some_and(|topic| !topic.is_writable() || topic.write_queue_nums <= 0) {
        return Err(Status::new(Code::Forbidden, format!("topic {name} has no writable queue")));
    }
    let Some(group) = message.group() else { return Ok(ANY_QUEUE) };
    let queues = match topic {
        Some(topic) => topic.write_queue_nums,
        None => tables
            .topic(AUTO_CREATE_TOPIC)
            .map_or(1, |template| template.write_queue_nums.min(NEW_TOPIC_QUEUES)),
    };
    Ok(jump_hash(java_hash_code(group).into(), queues))
}

/// Lamping and Veach's jump consistent hash, with Guava's arithmetic. A message group must have the queue that
/// RocketMQ's proxy gives it, or it would lose its order while clients move from the proxy.
fn jump_hash(seed: i64, buckets: i32) -> i32 {
    let (mut state, mut candidate) = (seed as u64, 0);
    loop {
        state = state.wrapping_mul(2_862_933_555_777_941_757).wrapping_add(1);
        let fraction = f64::from(((state >> 33) as i32).wrapping_add(1)) / f64::from(1_u32 << 31);
        let next = (f64::from(candidate + 1) / fraction) as i32;
        if !(0..buckets).contains(&next) {
            return candidate;
        }
        candidate = next;
    }
}

fn to_command(
    topic: &str,
    queue_id: i32,
    first: &Outgoing,
    messages: &[Outgoing],
) -> Result<Command, Status> {
    let is_batch = messages.len() > 1;
    let (properties, body) = if is_batch {
        let mut body = BytesMut::new();
        for message in messages {
            let item =
                BatchItem { flag: 0, body: &message.body, properties: message.properties.as_str().into() };
            batch::encode(&item, &mut body)
                .map_err(|error| Status::new(Code::MessagePropertiesTooLarge, error.to_string()))?;
        }
        (String::new(), body.freeze())
    } else {
        (first.properties.clone(), first.body.clone())
    };
    let header = SendRequest {
        // gRPC producers have no group. Check-backs go to the producers of the topic.
        producer_group: topic.to_owned(),
        topic: topic.to_owned(),
        default_topic: AUTO_CREATE_TOPIC.to_owned(),
        default_topic_queue_nums: NEW_TOPIC_QUEUES,
        queue_id,
        sys_flag: if first.kind == MessageType::Transaction { sys_flag::TRANSACTION_PREPARED } else { 0 },
        born_timestamp_ms: first.born_ms,
        properties,
        batch: is_batch,
        ..SendRequest::default()
    };
    Ok(header.to_command(RequestCode::SEND_MESSAGE_V2).with_body(body))
}

/// One entry per message, or the Java SDK fails the send.
fn entries(node: &Node, messages: Vec<Outgoing>, response: &Command) -> Result<Vec<SendResultEntry>, Status> {
    let field = |name| response.ext.get(name).unwrap_or_default();
    let first_offset: i64 = field("queueOffset").parse().map_err(status::malformed_reply)?;
    let entry = |(message, offset): (Outgoing, i64)| {
        let transaction_id = match message.kind {
            MessageType::Transaction => TransactionId::of_send(offset, field("msgId"))?.encode(node),
            _ => String::new(),
        };
        let recall_handle = field(RECALL_HANDLE).to_owned();
        Ok(SendResultEntry {
            status: Some(Status::ok()),
            message_id: message.id,
            transaction_id,
            offset,
            recall_handle,
        })
    };
    messages.into_iter().zip(first_offset..).map(entry).collect()
}

/// Cancels a delayed message.
///
/// # Errors
/// Fails if the handle is invalid, or the message has been delivered.
pub async fn recall(caller: &Caller, request: RecallMessageRequest) -> Result<RecallMessageResponse, Status> {
    let topic = names::topic(request.topic.as_ref())?.to_owned();
    let group = RecallHandle::decode(&request.recall_handle).map(|handle| handle.broker_name).ok();
    let header = RecallMessage {
        producer_group: None,
        topic: topic.clone(),
        recall_handle: request.recall_handle,
        broker_name: None,
    };
    let request = Command::request(RequestCode::RECALL_MESSAGE).with_header(&header);
    // The SDKs recall at their configured endpoint, whichever group has stored the message.
    let response = if let Some(group) = group.filter(|group| group != caller.node.group.name()) {
        caller.authorize(RequestCode::CHECK_PRODUCE_ACCESS, &topic, None).await?;
        recall_at(caller, &topic, &group, request).await?
    } else {
        caller.request(request).await?
    };
    let message_id = response.ext.get("msgId").unwrap_or_default().to_owned();
    Ok(RecallMessageResponse { status: Some(Status::ok()), message_id })
}

async fn recall_at(caller: &Caller, topic: &str, group: &str, request: Command) -> Result<Command, Status> {
    let failed = |reason: &dyn Display| {
        Status::new(Code::InternalServerError, format!("cannot recall at broker group {group}: {reason}"))
    };
    let addr = leader_of(&caller.node, &caller.routes, topic, group).await;
    let addr = addr.ok_or_else(|| failed(&"the topic's route has no leader for it"))?;
    let response = caller.call_other_group(&addr, request).await.map_err(|error| failed(&error))?;
    if response.code == ResponseCode::SUCCESS { Ok(response) } else { Err(status::of_response(&response)) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn message_groups_have_the_queues_of_rocketmqs_proxy() {
        let seeds = [10_863_919_174_838_991, 2_016_238_256_797_177_309, 1_673_758_223_894_951_030];
        assert_eq!(seeds.map(|seed| jump_hash(seed, 11)), [6, 3, 5]);
        let groups = ["a", "order-1", "order-2", "groupA", "fifo-group-0001"];
        assert_eq!(groups.map(|group| jump_hash(java_hash_code(group).into(), 8)), [0, 3, 2, 5, 3]);
        assert_eq!([jump_hash(7, 1), jump_hash(7, 0)], [0, 0]);
    }
}
