//! Handlers for the pop requests: codes 200050 to 200055, and 200151.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use broker_tables::state::{AckResult, LeaseHandle, PopOutcome, PoppedQueue, attributes};
use bytes::Bytes;
use protocol::command::pop::{
    AckRequest, BatchAck, BatchAckRequest, ChangeInvisibleRequest, ChangeInvisibleResponse,
    NotificationRequest, NotificationResponse, PeekRequest, PollingInfoRequest, PopRequest, PopResponse,
};
use protocol::pop::{Handle, Origin as PopOrigin};
use protocol::{Command, ResponseCode as code};
use remoting::Reply;
use store::{CommitlogOffset, codec};

use crate::consume::pop;
use crate::consume::pop::check::{PopParams, parse_filter};
use crate::consume::pop::error::PopError;
use crate::consume::pop::response::revive_queue_id;
use crate::consume::pop::state::Pops;
use crate::consume::pop::{ack, dead_letter, retry_limit};
use crate::node::Node;
use crate::registry::filter::watch::FilterWatch;
use crate::registry::topics::group::GroupError;
use crate::request::forward::{BYTES_MAX_FIELD, BYTES_NEEDED_FIELD};
use crate::request::{
    HandlerResult, Origin, Rejection, Request, RequestError, Response, error_response, success,
};

/// The longest time that a pop waits. It must stay below the idle timeout of connections.
const POLL_MAX: Duration = Duration::from_secs(60);
/// The longest time that a forwarded pop waits. The node that forwarded it would time out otherwise.
const FORWARDED_POLL_MAX: Duration = Duration::from_secs(1);
/// Limit on the messages that one request acknowledges. Each is a bit in the request and 16 bytes in the log.
const BATCH_ACK_MESSAGES_MAX: usize = 65_536;
/// The `initMode` that starts a new group at the oldest message.
const INIT_MODE_MIN: i32 = 0;
/// The field of a pop that sets [`PopParams::is_fifo_group`]. RocketMQ's clients do not send it.
pub const FIFO_GROUP_FIELD: &str = "fifoGroup";
/// The field that replaces a pop's count, and sets [`PopParams::has_distinct_groups`].
pub const DISTINCT_GROUPS_FIELD: &str = "maxMessageGroups";
/// The field that sets [`PopParams::subscribed_at`]. With it, a notification stores a new group's start offsets too.
/// RocketMQ's clients do not send it.
pub const SUBSCRIBED_AT_FIELD: &str = "subscribedAt";
/// The field that sets [`PopParams::filtered_at`]. RocketMQ's clients do not send it, and older leaders ignore it.
pub const FILTERED_AT_FIELD: &str = "filteredAt";
/// The field of an empty response that stands for [`PopError::FilterOutdated`].
pub const FILTER_OUTDATED_FIELD: &str = "filterOutdated";
/// The optional field of `DEAD_LETTER_POPPED` that says how many times the message was attempted.
pub const ATTEMPTS_FIELD: &str = "attempts";
/// Why a message cannot be acknowledged.
pub const LEASE_ENDED: &str =
    "the consumer no longer holds this message: its invisible time has expired, or it has a newer handle";

fn deadline(node: &Node, origin: &Origin, poll_ms: i64) -> Duration {
    let max_wait = if matches!(origin, Origin::Peer(_)) { FORWARDED_POLL_MAX } else { POLL_MAX };
    node.monotonic() + Duration::from_millis(poll_ms.max(0) as u64).min(max_wait)
}

fn commitlog_offset(request: &Request, field: &str) -> Result<Option<CommitlogOffset>, RequestError> {
    Ok(request.ext.i64(field)?.map(|offset| CommitlogOffset(offset.max(0) as u64)))
}

/// Handles `POP_MESSAGE` (200050).
pub async fn pop(node: Arc<Node>, pops: Arc<Pops>, request: Arc<Request>) -> HandlerResult {
    let header = PopRequest::read(&request)?;
    let filter =
        parse_filter(&node, &header.topic, header.expression_type.as_deref(), header.expression.as_deref());
    let filter = match filter {
        Ok(filter) => filter,
        Err(error) => return Ok(pop_error_response(&node, &request, &header, error)),
    };
    let distinct_groups = request.ext.i32(DISTINCT_GROUPS_FIELD)?;
    let params = PopParams {
        group: header.consumer_group.clone(),
        topic: header.topic.clone(),
        queue_id: header.queue_id,
        count: distinct_groups.unwrap_or(header.max_msg_nums),
        has_distinct_groups: distinct_groups.is_some(),
        bytes_max: request.ext.i64(BYTES_MAX_FIELD)?.map(|bytes| bytes.max(0) as u64),
        invisible_ms: header.invisible_ms.max(0),
        from_first: header.init_mode == INIT_MODE_MIN,
        subscribed_at: commitlog_offset(&request, SUBSCRIBED_AT_FIELD)?,
        filter,
        filtered_at: commitlog_offset(&request, FILTERED_AT_FIELD)?,
        is_order: header.order,
        is_fifo_group: header.order && request.ext.bool(FIFO_GROUP_FIELD) == Some(true),
        attempt: header.attempt_id.clone().filter(|_| header.order),
    };
    let deadline = deadline(&node, &request.origin, header.poll_ms);
    let watch = FilterWatch::new(&node, &params.group, &params.topic, header.expression.as_deref());
    // The topic may become ordered while a gRPC consumer waits for its first message.
    let is_unordered_grpc = request.ext.bool(FIFO_GROUP_FIELD) == Some(false);
    let needs_order = || {
        let tables = node.group.tables();
        attributes::is_ordered(tables.group(&params.group), tables.topic(&params.topic))
    };
    let is_wanted = || {
        request.origin.connection().is_none_or(|connection| connection.is_open())
            && !watch.is_replaced()
            && !(is_unordered_grpc && needs_order())
    };
    let popped = match pop::pop(&node, &pops, request.term, &params, deadline, is_wanted).await {
        // The gRPC frontend, which sets this field, counts attempts itself.
        Ok(popped) if !request.ext.contains(FIFO_GROUP_FIELD) => {
            retry_limit::enforce(&node, &pops, &request, &params, popped).await
        }
        other => other,
    };
    match popped {
        Ok(popped) => {
            let response = PopResponse {
                pop_ms: popped.pop_ms,
                invisible_ms: params.invisible_ms,
                revive_queue_id: revive_queue_id(params.is_order),
                rest: popped.rest,
                start_offsets: Some(popped.parts.start_offsets()),
                offsets: Some(popped.parts.offsets()),
                order_counts: params.is_order.then(|| popped.parts.order_counts()),
            };
            let head = success(&request).with_header(&response).with_remark("FOUND");
            Ok(Response {
                reply: Reply { head, chunks: popped.messages, shared_bytes: popped.mapped_bytes },
                was_held: popped.was_held,
            })
        }
        Err(error @ PopError::NoRoom { bytes }) => {
            let mut response = pop_error_response(&node, &request, &header, error);
            response.reply.head.ext.insert_number(BYTES_NEEDED_FIELD, bytes);
            Ok(response)
        }
        Err(error @ PopError::FilterOutdated) => {
            let mut response = pop_error_response(&node, &request, &header, error);
            response.reply.head.ext.insert_number(FILTER_OUTDATED_FIELD, 1_u64);
            Ok(response)
        }
        Err(error) => Ok(pop_error_response(&node, &request, &header, error)),
    }
}

/// Builds the response to a failed pop. It needs a complete header, because the Java client decodes the
/// header whatever the code is.
fn pop_error_response(
    node: &Node,
    request: &Command,
    request_header: &PopRequest,
    error: PopError,
) -> Response {
    let was_held = matches!(error, PopError::Timeout | PopError::FilterOutdated);
    let header = if was_held {
        PopResponse {
            pop_ms: node.now_ms() as i64,
            invisible_ms: request_header.invisible_ms,
            revive_queue_id: revive_queue_id(request_header.order),
            start_offsets: Some(String::new()),
            offsets: Some(String::new()),
            order_counts: request_header.order.then(String::new),
            ..PopResponse::default()
        }
    } else {
        PopResponse::default()
    };
    let response = match RequestError::from(error) {
        RequestError::Rejected(rejection) => rejection.into_response(request),
        // This node lost leadership. The client retries immediately and reaches the new leader, and anything
        // that was leased to it is redelivered.
        _ => error_response(request, code::POLLING_TIMEOUT, "the leader has changed"),
    };
    Response { reply: response.with_header(&header).into(), was_held }
}

impl From<PopError> for RequestError {
    fn from(error: PopError) -> Self {
        let code = match error {
            PopError::Unknown(reason) => return Self::Unknown(reason),
            PopError::NotLeader => return Self::NotLeader,
            PopError::Rejected(rejection) | PopError::Group(GroupError::Rejected(rejection)) => {
                return rejection.into();
            }
            PopError::Timeout
            | PopError::ConsumerGone
            | PopError::FilterOutdated
            | PopError::GroupNotApplied => code::POLLING_TIMEOUT,
            PopError::TooManyWaiters(_)
            | PopError::TooManyLeases { .. }
            | PopError::TableFull(_)
            | PopError::NoRoom { .. } => code::POLLING_FULL,
            PopError::TooManyReads => code::SYSTEM_BUSY,
            PopError::Group(_) | PopError::NotProposed(_) => code::SERVICE_NOT_AVAILABLE,
            PopError::Read(_) => code::SYSTEM_ERROR,
        };
        Self::rejected(code, error)
    }
}

/// Handles `ACK_MESSAGE` (200051).
pub async fn ack(node: Arc<Node>, request: Arc<Request>) -> HandlerResult {
    let held = ack::parse_receipt(&AckRequest::read(&request)?);
    let (queue, held) = held.map_err(|error| RequestError::rejected(code::SYSTEM_ERROR, error))?;
    check_queue(&node, &queue)?;
    let states = ack::ack(&node, request.ticket(), vec![(queue, vec![held])]).await?;
    Ok(ack_response(&request, &states[0]).into())
}

/// Handles `DEAD_LETTER_POPPED` (7144), which has the header and the response of an acknowledgement.
pub async fn dead_letter(node: Arc<Node>, pops: Arc<Pops>, request: Arc<Request>) -> HandlerResult {
    let held = ack::parse_receipt(&AckRequest::read(&request)?);
    let (queue, held) = held.map_err(|error| RequestError::rejected(code::SYSTEM_ERROR, error))?;
    let attempts = request.ext.i32(ATTEMPTS_FIELD)?.filter(|attempts| *attempts > 0);
    let state = dead_letter::dead_letter(&node, &pops, request.ticket(), queue, held, attempts).await?;
    Ok(ack_response(&request, &[state]).into())
}

/// Builds the response to an acknowledgement from its outcome in the log.
pub fn acked(request: &Command, values: &[Bytes]) -> Option<Command> {
    match codec::decode(values.first()?) {
        Ok(PopOutcome::Acked(states)) => Some(ack_response(request, &states)),
        _ => None,
    }
}

fn ack_response(request: &Command, states: &[AckResult]) -> Command {
    if states.contains(&AckResult::NotHeld) { lease_ended_response(request) } else { success(request) }
}

/// The response to a consumer whose lease has expired or whose handle is out of date.
fn lease_ended_response(request: &Command) -> Command {
    error_response(request, code::NO_MESSAGE, LEASE_ENDED)
}

/// Checks that the queue exists, or that it still has leases.
fn check_queue(node: &Node, queue: &PoppedQueue) -> Result<(), Rejection> {
    let tables = node.group.tables();
    let Some(topic) = tables.topic(&queue.topic) else {
        return Err(Rejection::new(code::TOPIC_NOT_EXIST, format!("the topic {} not exist", queue.topic)));
    };
    let queues = topic.read_queue_nums;
    if !(0..queues).contains(&queue.queue_id) && tables.popped(queue).is_none() {
        let remark = format!(
            "queueId[{}] is illegal, topic:[{}] topicConfig.readQueueNums:[{queues}]",
            queue.queue_id, queue.topic
        );
        return Err(Rejection::new(code::MESSAGE_ILLEGAL, remark));
    }
    Ok(())
}

/// Handles `BATCH_ACK_MESSAGE` (200151). Like RocketMQ, it ignores messages that the consumer no longer
/// holds.
pub async fn batch_ack(node: Arc<Node>, request: Arc<Request>) -> HandlerResult {
    let messages = read_batch(&request)?.iter().map(messages_of).collect::<Result<_, _>>()?;
    ack::ack(&node, request.ticket(), messages).await?;
    Ok(success(&request).into())
}

/// Handles `RENEW_LEASES` (7140). It has the body of a batch acknowledgement, in which each invisible time says
/// how long those leases are to last from now.
pub async fn renew(node: Arc<Node>, request: Arc<Request>) -> HandlerResult {
    let mut leases = BTreeMap::<_, Vec<_>>::new();
    for batch in read_batch(&request)? {
        let (queue, handles) = messages_of(&batch)?;
        leases.entry((queue, batch.invisible_ms.max(0))).or_default().extend(handles);
    }
    ack::renew(&node, request.ticket(), leases).await?;
    Ok(success(&request).into())
}

fn read_batch(request: &Request) -> Result<Vec<BatchAck>, RequestError> {
    if request.body.is_empty() {
        return Err(RequestError::rejected(code::NO_MESSAGE, "the batch has no body"));
    }
    let header = BatchAckRequest::read(&request.body)?;
    let acked_count = |ack: &BatchAck| ack.bits.iter().map(|byte| byte.count_ones() as usize).sum::<usize>();
    let count: usize = header.acks.iter().map(acked_count).sum();
    if count > BATCH_ACK_MESSAGES_MAX {
        let remark = format!(
            "a batch that acknowledges {count} messages exceeds the limit of {BATCH_ACK_MESSAGES_MAX} messages"
        );
        return Err(RequestError::rejected(code::INVALID_PARAMETER, remark));
    }
    Ok(header.acks)
}

fn messages_of(ack: &BatchAck) -> Result<(PoppedQueue, Vec<LeaseHandle>), Rejection> {
    let invalid_flag = || Rejection::new(code::SYSTEM_ERROR, "the retry flag must be 0, 1 or 2");
    let topic = match PopOrigin::from_word(&ack.retry).ok_or_else(invalid_flag)? {
        PopOrigin::Topic => ack.topic.clone(),
        PopOrigin::OldRetry | PopOrigin::Retry => {
            PopOrigin::Retry.real_topic(&ack.consumer_group, &ack.topic)
        }
    };
    let queue = PoppedQueue { group: ack.consumer_group.clone(), topic, queue_id: ack.queue_id };
    Ok((queue, ack.offsets().map(|offset| LeaseHandle { offset, pop_ms: ack.pop_ms }).collect()))
}

/// Handles `CHANGE_MESSAGE_INVISIBLETIME` (200053).
pub async fn change_invisible(node: Arc<Node>, request: Arc<Request>) -> HandlerResult {
    let header = ChangeInvisibleRequest::read(&request)?;
    // Clients decode the header whatever the code is.
    let reject = |reject: Command| Ok(reject.with_header(&ChangeInvisibleResponse::default()).into());
    let handle: Handle = match header.handle.parse() {
        Ok(handle) => handle,
        Err(error) => return reject(error_response(&request, code::SYSTEM_ERROR, format!("{error}"))),
    };
    let queue = ack::queue_of(&header.consumer_group, &header.topic, header.queue_id, &handle);
    if let Err(rejection) = check_queue(&node, &queue) {
        return reject(rejection.into_response(&request));
    }
    let held = LeaseHandle { offset: header.offset, pop_ms: handle.pop_ms };
    match ack::change_invisible_time(
        &node,
        request.ticket(),
        queue,
        held,
        header.invisible_ms.max(0),
        !header.suspend,
    )
    .await
    {
        Ok(changed) => Ok(change_response(&request, &header, &handle, changed.ok()).into()),
        Err(error) => match RequestError::from(error) {
            RequestError::Rejected(rejection) => reject(rejection.into_response(&request)),
            leader_error => Err(leader_error),
        },
    }
}

/// Builds the response to a change of invisible time from its outcome in the log.
pub fn invisible_changed(request: &Command, values: &[Bytes]) -> Option<Command> {
    let header = ChangeInvisibleRequest::read(request).ok()?;
    let handle = header.handle.parse().ok()?;
    match codec::decode(values.first()?) {
        Ok(PopOutcome::Changed(changed)) => Some(change_response(request, &header, &handle, changed.ok())),
        _ => None,
    }
}

/// `pop_ms` is the pop time for the new handle, or `None` if the lease has ended.
fn change_response(
    request: &Command,
    header: &ChangeInvisibleRequest,
    handle: &Handle,
    pop_ms: Option<i64>,
) -> Command {
    let Some(pop_ms) = pop_ms else {
        return lease_ended_response(request).with_header(&ChangeInvisibleResponse::default());
    };
    let (invisible_ms, revive_queue_id) = (header.invisible_ms.max(0), handle.revive_queue_id);
    success(request).with_header(&ChangeInvisibleResponse { pop_ms, invisible_ms, revive_queue_id })
}

/// Handles `NOTIFICATION` (200054), which waits until there is something to pop.
pub async fn notification(node: Arc<Node>, pops: Arc<Pops>, request: Arc<Request>) -> HandlerResult {
    let header = NotificationRequest::read(&request)?;
    let (is_order, attempt) = (header.order, header.attempt_id.filter(|_| header.order));
    let params = PopParams::unfiltered(header.consumer_group, header.topic, header.queue_id, 1);
    let subscribed_at = commitlog_offset(&request, SUBSCRIBED_AT_FIELD)?;
    let params = PopParams { subscribed_at, is_order, attempt, ..params };
    if params.subscribed_at.is_some() {
        pop::start::subscribe(&node, &pops, &params).await?;
    }
    let deadline = deadline(&node, &request.origin, header.poll_ms);
    let response_header = match pop::wait_for_messages(&node, &pops, &params, deadline).await {
        Ok(has_message) => NotificationResponse { has_message, polling_full: false },
        Err(PopError::TooManyWaiters(_)) => NotificationResponse { has_message: false, polling_full: true },
        Err(error) => match RequestError::from(error) {
            RequestError::Rejected(rejection) => {
                let response = rejection.into_response(&request);
                return Ok(response.with_header(&NotificationResponse::default()).into());
            }
            leader_error => return Err(leader_error),
        },
    };
    Ok(success(&request).with_header(&response_header).into())
}

/// Handles `PEEK_MESSAGE` (200052), which returns messages without leasing them.
pub async fn peek(node: Arc<Node>, request: Arc<Request>) -> HandlerResult {
    let header = PeekRequest::read(&request)?;
    let params =
        PopParams::unfiltered(header.consumer_group, header.topic, header.queue_id, header.max_msg_nums);
    let (head, chunks, rest) = match pop::peek(&node, &params).await {
        Ok((messages, rest)) if messages.is_empty() => {
            (error_response(&request, code::PULL_NOT_FOUND, "NO_MESSAGE_IN_QUEUE"), messages, rest)
        }
        Ok((messages, rest)) => (success(&request).with_remark("FOUND"), messages, rest),
        Err(error) => match RequestError::from(error) {
            RequestError::Rejected(rejection) => (rejection.into_response(&request), Vec::new(), 0),
            leader_error => return Err(leader_error),
        },
    };
    let head = head.with_header(&PopResponse { rest, ..PopResponse::default() });
    Ok(Reply { head, chunks, shared_bytes: 0 }.into())
}

/// Handles `POLLING_INFO` (200055), which returns the number of waiting pops.
pub fn polling_info(node: &Arc<Node>, request: &Request) -> HandlerResult {
    let header = PollingInfoRequest::read(request)?;
    let count = node.services.pop_waiters.count(&header.topic, &header.consumer_group, header.queue_id);
    Ok(success(request).with("pollingNum", count).into())
}
