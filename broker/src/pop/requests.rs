//! The requests that pop: codes 200050 to 200055 and 200151.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use protocol::command::pop::{
    AckRequest, BatchAck, BatchAckRequest, ChangeInvisibleRequest, ChangeInvisibleResponse,
    NotificationRequest, NotificationResponse, PeekRequest, PollingInfoRequest, PopRequest, PopResponse,
};
use protocol::pop::{Handle, Origin as PopOrigin};
use protocol::{Command, ResponseCode as code};
use remoting::Reply;
use store::codec;

use crate::node::Node;
use crate::pop;
use crate::pop::ack;
use crate::pop::check::{Wanted, filter};
use crate::pop::error::PopError;
use crate::pop::told::revive_queue_id;
use crate::pop::waits::Waits;
use crate::pull::held::Filter;
use crate::request::{Answered, Origin, Refusal, Refused, Request, Told, done, refuse};
use crate::state::{Ended, Held, PopOutcome, PoppedQueue};
use crate::topics::group::GroupError;

/// Nobody waits for longer: below the idle time-out of connections.
const POLL_MAX: Duration = Duration::from_secs(60);
/// A request of another node's client is held for less: that node does not wait for longer.
const FORWARDED_POLL_MAX: Duration = Duration::from_secs(1);
/// Limit on the messages that one request acknowledges. Each is a bit in the request and 16 bytes in the log.
const BATCH_ACK_MESSAGES_MAX: usize = 65_536;
/// `initMode` of a group that wants all messages.
const FROM_FIRST: i32 = 0;

fn deadline(node: &Node, origin: &Origin, poll_ms: i64) -> Duration {
    let longest = if matches!(origin, Origin::Peer(_)) { FORWARDED_POLL_MAX } else { POLL_MAX };
    node.monotonic() + Duration::from_millis(poll_ms.max(0) as u64).min(longest)
}

/// Code 200050.
pub async fn pop(node: Arc<Node>, request: Arc<Request>) -> Answered {
    let asked = PopRequest::read(&request)?;
    let filter = filter(&node, &asked.topic, asked.expression_type.as_deref(), asked.expression.as_deref());
    let filter = match filter {
        Ok(filter) => filter,
        Err(error) => return Ok(not_popped(&node, &request, &asked, error)),
    };
    let wanted = Wanted {
        group: asked.consumer_group.clone(),
        topic: asked.topic.clone(),
        queue_id: asked.queue_id,
        count: asked.max_msg_nums,
        invisible_ms: asked.invisible_ms.max(0),
        from_first: asked.init_mode == FROM_FIRST,
        filter,
        is_order: asked.order,
        attempt: asked.attempt_id.clone().filter(|_| asked.order),
    };
    let deadline = deadline(&node, &request.origin, asked.poll_ms);
    let is_there = || request.origin.connection().is_none_or(|connection| connection.is_open());
    match pop::pop(&node, request.term, &wanted, deadline, is_there).await {
        Ok(popped) => {
            let response = PopResponse {
                pop_ms: popped.pop_ms,
                invisible_ms: wanted.invisible_ms,
                revive_queue_id: revive_queue_id(wanted.is_order),
                rest: popped.rest,
                start_offsets: Some(popped.parts.start_offsets()),
                offsets: Some(popped.parts.offsets()),
                order_counts: wanted.is_order.then(|| popped.parts.order_counts()),
            };
            let head = done(&request).with_header(&response).with_remark("FOUND");
            Ok(Told { reply: Reply { head, chunks: popped.messages }, was_held: popped.was_held })
        }
        Err(error) => Ok(not_popped(&node, &request, &asked, error)),
    }
}

/// Java reads the header whatever the code is, and fails where it is not whole.
fn not_popped(node: &Node, request: &Command, asked: &PopRequest, error: PopError) -> Told {
    let was_held = matches!(error, PopError::TimeOver);
    let header = if was_held {
        PopResponse {
            pop_ms: node.now_ms() as i64,
            invisible_ms: asked.invisible_ms,
            revive_queue_id: revive_queue_id(asked.order),
            start_offsets: Some(String::new()),
            offsets: Some(String::new()),
            order_counts: asked.order.then(String::new),
            ..PopResponse::default()
        }
    } else {
        PopResponse::default()
    };
    let refused = match Refused::from(error) {
        Refused::No(refusal) => refuse(request, refusal.code, refusal.remark),
        // It lost the lead: the client asks again at once, and is taken to the next leader. What it may have been given
        // comes again.
        _ => refuse(request, code::POLLING_TIMEOUT, "another node leads now"),
    };
    Told { reply: refused.with_header(&header).into(), was_held }
}

impl From<PopError> for Refused {
    fn from(error: PopError) -> Self {
        let code = match error {
            PopError::Unknown(reason) => return Self::Unknown(reason),
            PopError::NotLeader => return Self::NotLeader,
            PopError::Refused(refusal) | PopError::NoGroup(GroupError::Refused(refusal)) => {
                return refusal.into();
            }
            PopError::TimeOver | PopError::ConsumerGone | PopError::NotAppliedYet => code::POLLING_TIMEOUT,
            PopError::TooManyWait(_) | PopError::TooManyHeld { .. } | PopError::NoRoom(_) => {
                code::POLLING_FULL
            }
            PopError::TooManyReads => code::SYSTEM_BUSY,
            PopError::NoGroup(_) | PopError::NotProposed(_) | PopError::Level(_) => {
                code::SERVICE_NOT_AVAILABLE
            }
            PopError::NotRead(_) => code::SYSTEM_ERROR,
        };
        Self::no(code, error)
    }
}

/// Code 200051.
pub async fn ack(node: Arc<Node>, request: Arc<Request>) -> Answered {
    let held = ack::held_by(&AckRequest::read(&request)?);
    let (queue, held) = held.map_err(|error| Refused::no(code::SYSTEM_ERROR, error))?;
    check_queue(&node, &queue)?;
    let ended = ack::ack(&node, request.ticket(), vec![(queue, vec![held])]).await?;
    Ok(ended_as(&request, &ended.concat()).into())
}

/// What a consumer is told of an acknowledgement that is in the log.
pub fn acked(request: &Request, values: &[Bytes]) -> Option<Command> {
    match codec::decode(values.first()?) {
        Ok(PopOutcome::Acked(ended)) => Some(ended_as(request, &ended)),
        _ => None,
    }
}

fn ended_as(request: &Command, ended: &[Ended]) -> Command {
    if ended.contains(&Ended::NotHeld) { not_held(request) } else { done(request) }
}

/// What a consumer is told that comes too late, or with an old handle.
fn not_held(request: &Command) -> Command {
    let remark =
        "the consumer does not have this message any more: its time was over, or it has a newer handle";
    refuse(request, code::NO_MESSAGE, remark)
}

/// Whether there is such a queue, or a consumer has something of it.
fn check_queue(node: &Node, queue: &PoppedQueue) -> Result<(), Refusal> {
    let tables = node.group.tables();
    let Some(topic) = tables.topic(&queue.topic) else {
        return Err(Refusal::new(code::TOPIC_NOT_EXIST, format!("the topic {} not exist", queue.topic)));
    };
    let queues = topic.read_queue_nums;
    if !(0..queues).contains(&queue.queue_id) && tables.popped(queue).is_none() {
        let remark = format!(
            "queueId[{}] is illegal, topic:[{}] topicConfig.readQueueNums:[{queues}]",
            queue.queue_id, queue.topic
        );
        return Err(Refusal::new(code::MESSAGE_ILLEGAL, remark));
    }
    Ok(())
}

/// Code 200151. What its consumer has no longer is left out, as on RocketMQ.
pub async fn batch_ack(node: Arc<Node>, request: Arc<Request>) -> Answered {
    if request.body.is_empty() {
        return Err(Refused::no(code::NO_MESSAGE, "a batch without a body"));
    }
    let asked = BatchAckRequest::read(&request.body)?;
    let marked = |ack: &BatchAck| ack.bits.iter().map(|byte| byte.count_ones() as usize).sum::<usize>();
    let count: usize = asked.acks.iter().map(marked).sum();
    if count > BATCH_ACK_MESSAGES_MAX {
        let remark = format!(
            "a batch that acknowledges {count} messages exceeds the limit of {BATCH_ACK_MESSAGES_MAX} messages"
        );
        return Err(Refused::no(code::INVALID_PARAMETER, remark));
    }
    let messages = asked.acks.iter().map(messages_of).collect::<Option<Vec<_>>>();
    let no_flag = || Refused::no(code::SYSTEM_ERROR, "a retry flag is none of 0, 1 and 2");
    ack::ack(&node, request.ticket(), messages.ok_or_else(no_flag)?).await?;
    Ok(done(&request).into())
}

/// `None` for a retry flag that is none.
fn messages_of(ack: &BatchAck) -> Option<(PoppedQueue, Vec<Held>)> {
    let topic = match PopOrigin::from_word(&ack.retry)? {
        PopOrigin::Topic => ack.topic.clone(),
        PopOrigin::OldRetry | PopOrigin::Retry => {
            PopOrigin::Retry.real_topic(&ack.consumer_group, &ack.topic)
        }
    };
    let queue = PoppedQueue { group: ack.consumer_group.clone(), topic, queue_id: ack.queue_id };
    Some((queue, ack.offsets().map(|offset| Held { offset, pop_ms: ack.pop_ms }).collect()))
}

/// Code 200053.
pub async fn change_invisible(node: Arc<Node>, request: Arc<Request>) -> Answered {
    let asked = ChangeInvisibleRequest::read(&request)?;
    // Clients read the header whatever the code is.
    let refused = |refused: Command| Ok(refused.with_header(&ChangeInvisibleResponse::default()).into());
    let handle: Handle = match asked.handle.parse() {
        Ok(handle) => handle,
        Err(error) => return refused(refuse(&request, code::SYSTEM_ERROR, format!("{error}"))),
    };
    let queue = ack::queue_of(&asked.consumer_group, &asked.topic, asked.queue_id, &handle);
    if let Err(refusal) = check_queue(&node, &queue) {
        return refused(refuse(&request, refusal.code, refusal.remark));
    }
    let held = Held { offset: asked.offset, pop_ms: handle.pop_ms };
    match ack::change(&node, request.ticket(), queue, held, asked.invisible_ms.max(0), !asked.suspend).await {
        Ok(changed) => Ok(changed_to(&request, &asked, &handle, changed.ok()).into()),
        Err(error) => match Refused::from(error) {
            Refused::No(refusal) => refused(refuse(&request, refusal.code, refusal.remark)),
            lost => Err(lost),
        },
    }
}

/// What a consumer is told of another time for a message that is in the log.
pub fn invisible_changed(request: &Request, values: &[Bytes]) -> Option<Command> {
    let asked = ChangeInvisibleRequest::read(request).ok()?;
    let handle = asked.handle.parse().ok()?;
    match codec::decode(values.first()?) {
        Ok(PopOutcome::Changed(changed)) => Some(changed_to(request, &asked, &handle, changed.ok())),
        _ => None,
    }
}

/// `pop_ms`: what takes the place of the old one in the handle; `None` if the consumer has the message no longer.
fn changed_to(
    request: &Command,
    asked: &ChangeInvisibleRequest,
    handle: &Handle,
    pop_ms: Option<i64>,
) -> Command {
    let Some(pop_ms) = pop_ms else {
        return not_held(request).with_header(&ChangeInvisibleResponse::default());
    };
    let (invisible_ms, revive_queue_id) = (asked.invisible_ms.max(0), handle.revive_queue_id);
    done(request).with_header(&ChangeInvisibleResponse { pop_ms, invisible_ms, revive_queue_id })
}

/// Whatever there is of a topic, for requests that take nothing.
fn anything(group: String, topic: String, queue_id: i32, count: i32) -> Wanted {
    let (from_first, filter, is_order) = (false, Filter::All, false);
    Wanted { group, topic, queue_id, count, invisible_ms: 0, from_first, filter, is_order, attempt: None }
}

/// Code 200054: whether there is something to pop.
pub async fn notification(node: Arc<Node>, request: Arc<Request>) -> Answered {
    let asked = NotificationRequest::read(&request)?;
    let (is_order, attempt) = (asked.order, asked.attempt_id.filter(|_| asked.order));
    let wanted = anything(asked.consumer_group, asked.topic, asked.queue_id, 1);
    let wanted = Wanted { is_order, attempt, ..wanted };
    let deadline = deadline(&node, &request.origin, asked.poll_ms);
    let told = match pop::wait_for_more(&node, &wanted, deadline).await {
        Ok(has_message) => NotificationResponse { has_message, polling_full: false },
        Err(PopError::TooManyWait(_)) => NotificationResponse { has_message: false, polling_full: true },
        Err(error) => match Refused::from(error) {
            Refused::No(refusal) => {
                let refused = refuse(&request, refusal.code, refusal.remark);
                return Ok(refused.with_header(&NotificationResponse::default()).into());
            }
            lost => return Err(lost),
        },
    };
    Ok(done(&request).with_header(&told).into())
}

/// Code 200052: what a pop would give.
pub async fn peek(node: Arc<Node>, request: Arc<Request>) -> Answered {
    let asked = PeekRequest::read(&request)?;
    let wanted = anything(asked.consumer_group, asked.topic, asked.queue_id, asked.max_msg_nums);
    let (head, chunks, rest) = match pop::peek(&node, &wanted).await {
        Ok((messages, rest)) if messages.is_empty() => {
            (refuse(&request, code::PULL_NOT_FOUND, "NO_MESSAGE_IN_QUEUE"), messages, rest)
        }
        Ok((messages, rest)) => (done(&request).with_remark("FOUND"), messages, rest),
        Err(error) => match Refused::from(error) {
            Refused::No(refusal) => (refuse(&request, refusal.code, refusal.remark), Vec::new(), 0),
            lost => return Err(lost),
        },
    };
    let head = head.with_header(&PopResponse { rest, ..PopResponse::default() });
    Ok(Reply { head, chunks }.into())
}

/// Code 200055: how many pops wait.
pub fn polling_info(node: &Arc<Node>, request: &Request) -> Answered {
    let asked = PollingInfoRequest::read(request)?;
    let waiting = node.own::<Arc<Waits>>().count(&asked.topic, &asked.consumer_group, asked.queue_id);
    Ok(done(request).with("pollingNum", waiting).into())
}
