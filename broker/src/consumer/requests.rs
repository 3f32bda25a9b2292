//! The requests about how far groups are: offsets (codes 14, 15,
//! 29 to 32, 43, 45 and 222), progress (208, 317, 303, 343, 308 and 314).

use std::sync::Arc;
use std::time::Duration;

use protocol::ResponseCode as code;
use protocol::command::admin::{
    ConsumeTimeSpan, GetBrokerConsumeStats, GetConsumeStats, GroupRequest, TopicGroupRequest,
};
use protocol::command::offset::{
    BoundaryType, CloneGroupOffset, ConsumerOffsetTable, CorrectionOffsets, DelayOffsetTable,
    EarliestStoreTime, QueryConsumerOffset, QueryCorrectionOffset, QueueOffsetRequest, ResetOffset,
    ResetOffsetBody, SearchOffset, UpdateConsumerOffset,
};
use protocol::route::TopicList;
use serde_json::json;
use store::Boundary;

use crate::consumer::offset::{self, NotStored, ResetError};
use crate::consumer::progress::{self, CloneError};
use crate::consumer::rates;
use crate::locks;
use crate::node::Node;
use crate::request::place::{Heard, ask_leader};
use crate::request::{Answered, Refused, Request, Told, done};
use crate::state::{OffsetRow, data_version};

/// How long a question for a consumer offset waits for somebody who may answer it: nearly as long as clients do,
/// because some take any error for "none stored" and skip messages.
const ANSWERABLE_WITHIN: Duration = Duration::from_millis(2_500);

/// Code 14. Never answered with an error for want of a leader: see [`ANSWERABLE_WITHIN`].
pub async fn query_offset(node: Arc<Node>, request: Arc<Request>) -> Answered {
    let asked = QueryConsumerOffset::read(&request)?;
    let deadline = node.monotonic() + ANSWERABLE_WITHIN;
    // Once: what is taken in after the question is not asked for. Whatever came of it, the tables know more.
    if let Some(settled) = offset::on_its_way(&node, &asked) {
        let _ = tokio::time::timeout(ANSWERABLE_WITHIN, settled).await;
    }
    if !node.group.is_ready() {
        let left = deadline.saturating_sub(node.monotonic());
        let is_answer = |reply: &protocol::Command| reply.code != code::SERVICE_NOT_AVAILABLE;
        match ask_leader(&node, &request.origin, &request, left, is_answer).await {
            Heard::Here => {}
            Heard::Leader(reply) => return Ok(reply.into()),
            Heard::Nobody => return Err(Refused::HangUp),
        }
    }
    let offset = offset::of_consumer(&node, &asked);
    let offset = offset.map_err(|error| Refused::no(code::QUERY_NOT_FOUND, error))?;
    Ok(done(&request).with("offset", offset).into())
}

/// Code 15. A one-way request is gathered; one that waits is answered when it is committed.
pub async fn update_offset(node: Arc<Node>, request: Arc<Request>) -> Answered {
    let told = UpdateConsumerOffset::read(&request);
    let told = told.map_err(|error| Refused::no(code::INVALID_PARAMETER, error))?;
    let place = (told.consumer_group.as_str(), told.topic.as_str(), told.queue_id);
    if let Some(holder) = locks::held_by_another(&node, &request, place) {
        return Err(NotStored::Locked { queue_id: told.queue_id, topic: told.topic, holder }.into());
    }
    if request.is_oneway() {
        offset::gather(&node, told)?;
        return Err(Refused::Silent);
    }
    offset::store(&node, told)?.await?;
    Ok(done(&request).into())
}

impl From<NotStored> for Refused {
    fn from(error: NotStored) -> Self {
        let code = match error {
            NotStored::NotLeader => return Self::NotLeader,
            NotStored::NoRoom(error) => return error.into(),
            NotStored::Unknown => return Self::Unknown(error.to_string()),
            NotStored::NoGroup(_) => code::SUBSCRIPTION_GROUP_NOT_EXIST,
            NotStored::NoTopic(_) => code::TOPIC_NOT_EXIST,
            NotStored::Locked { .. } => code::SYSTEM_ERROR,
            NotStored::Negative(_) | NotStored::NoQueue { .. } => code::INVALID_PARAMETER,
            // As on RocketMQ: nothing that the consumer could do about it.
            NotStored::Reset => code::SUCCESS,
        };
        Self::no(code, error)
    }
}

/// Code 30: the end of a queue, exclusive.
pub fn max_offset(node: &Arc<Node>, request: &Request) -> Answered {
    let header = QueueOffsetRequest::read(request)?;
    let (_, max) = node.group.queue_ends(&header.topic, header.queue_id);
    Ok(done(request).with("offset", max).into())
}

/// Code 31: the first offset that a queue still holds.
pub fn min_offset(node: &Arc<Node>, request: &Request) -> Answered {
    let header = QueueOffsetRequest::read(request)?;
    let (min, _) = node.group.queue_ends(&header.topic, header.queue_id);
    Ok(done(request).with("offset", min).into())
}

/// Code 29: the queue offset for a store time.
pub fn search_by_time(node: &Arc<Node>, request: &Request) -> Answered {
    let header = SearchOffset::read(request)?;
    let boundary = match header.boundary() {
        BoundaryType::Upper => Boundary::Upper,
        BoundaryType::Lower => Boundary::Lower,
    };
    let offset = offset::by_time(node, &header.topic, header.queue_id, header.timestamp_ms, boundary);
    let offset = offset.map_err(|error| Refused::no(code::SYSTEM_ERROR, error))?;
    Ok(done(request).with("offset", offset).into())
}

/// Code 32: when the first message that a queue still holds was stored; -1 if it holds none.
pub fn earliest_store_time(node: &Arc<Node>, request: &Request) -> Answered {
    let header = EarliestStoreTime::read(request)?;
    let timestamp = offset::earliest_store_time(node, &header.topic, header.queue_id).unwrap_or(-1);
    Ok(done(request).with("timestamp", timestamp).into())
}

/// Code 43: every stored consumer offset.
pub fn all_consumer_offsets(node: &Arc<Node>, request: &Request) -> Told {
    let tables = node.group.tables();
    let data_version = data_version(tables.offset_version(), 0);
    let table = ConsumerOffsetTable { data_version, offset_table: tables.offset_table() };
    done(request).with_body(table.to_bytes()).into()
}

/// Code 45: the next message to deliver of each delay level.
pub fn all_delay_offsets(node: &Arc<Node>, request: &Request) -> Told {
    let tables = node.group.tables();
    let levels = 1..=node.config.messages.delay_levels_ms.len() as i32;
    let offset_table = levels.map(|level| (level, tables.delay_progress(level))).collect();
    let table = DelayOffsetTable { offset_table, ..DelayOffsetTable::default() };
    done(request).with_body(table.to_bytes()).into()
}

/// Code 222: an operator sets a group's offsets.
pub async fn reset_offsets(node: Arc<Node>, request: Arc<Request>) -> Answered {
    let rows = offset::rows_to_reset(&node, &ResetOffset::read(&request)?)?;
    let before: Vec<_> = {
        let tables = node.group.tables();
        rows.iter().map(|row| tables.consumer_offset(&row.group, &row.topic, row.queue_id)).collect()
    };
    offset::reset(&node, rows.clone()).await?;
    note_reset(&node, &request, &rows, &before);
    let queue = |topic, queue_id| node.group.message_queue(topic, queue_id);
    let rows = rows.into_iter().map(|row| (queue(row.topic, row.queue_id), row.queue_offset));
    Ok(done(&request).with_body(ResetOffsetBody { offset_table: rows.collect() }.to_bytes()).into())
}

/// Keeps who moved a group, so that `queryMsgById` can say why a message was never consumed.
fn note_reset(node: &Node, request: &Request, rows: &[OffsetRow], before: &[Option<i64>]) {
    let Some(OffsetRow { group, topic, .. }) = rows.first() else { return };
    let by = request.origin.client().ip();
    let queue = |(row, before): (&OffsetRow, &Option<i64>)| json!({"queueId": row.queue_id, "from": before, "to": row.queue_offset});
    let queues: Vec<_> = rows.iter().zip(before).map(queue).collect();
    let text = format!("{by} set the consumer offsets of {group} in {topic}");
    node.events.note("offsets", text, json!({"group": group, "topic": topic, "by": by, "queues": queues}));
}

impl From<ResetError> for Refused {
    fn from(error: ResetError) -> Self {
        let code = match error {
            ResetError::NoTopic(_) => code::TOPIC_NOT_EXIST,
            ResetError::NoGroup(_) => code::SUBSCRIPTION_GROUP_NOT_EXIST,
            ResetError::NoQueue { .. } => code::INVALID_PARAMETER,
            ResetError::OutOfRange { .. } | ResetError::NotSearched(_) => code::SYSTEM_ERROR,
        };
        Self::no(code, error)
    }
}

/// Code 208: how far one group is.
pub async fn group_stats(node: Arc<Node>, request: Arc<Request>) -> Answered {
    let header = GetConsumeStats::read(&request)?;
    let mut stats = progress::of_group(&node, &header);
    rates::add_consume_tps(&node, &request, &mut [(header.consumer_group.as_str(), &mut stats)]).await;
    Ok(done(&request).with_body(stats.to_bytes()).into())
}

/// Code 317: how far all groups of the broker are.
pub async fn broker_stats(node: Arc<Node>, request: Arc<Request>) -> Answered {
    let mut stats = progress::of_broker(&node, GetBrokerConsumeStats::read(&request)?.is_order);
    let mut entries = Vec::new();
    for (group, topics) in stats.consume_stats_list.iter_mut().flatten() {
        entries.extend(topics.iter_mut().map(|topic| (group.as_str(), topic)));
    }
    rates::add_consume_tps(&node, &request, &mut entries).await;
    Ok(done(&request).with_body(stats.to_bytes()).into())
}

/// Code 303: how old what a group has consumed is.
pub fn time_span(node: &Arc<Node>, request: &Request) -> Answered {
    let header = TopicGroupRequest::read(request)?;
    let missing = || Refused::no(code::TOPIC_NOT_EXIST, format!("topic[{}] not exist", header.topic));
    let consume_time_span_set =
        progress::time_spans(node, &header.topic, &header.group).ok_or_else(missing)?;
    Ok(done(request).with_body(ConsumeTimeSpan { consume_time_span_set }.to_bytes()).into())
}

/// Code 343: the topics that a group has offsets on.
pub fn topics(node: &Arc<Node>, request: &Request) -> Answered {
    let group = GroupRequest::read(request)?.group;
    let topic_list = node.group.tables().topics_consumed_by(&group).map(str::to_owned).collect();
    let list = TopicList { broker_addr: Some(node.config.network.advertised_addr()), topic_list };
    Ok(done(request).with_body(list.to_bytes()).into())
}

/// Code 308: what a group's offsets are to be, by those of all others.
pub fn corrections(node: &Arc<Node>, request: &Request) -> Answered {
    let correction_offsets = progress::corrections(node, &QueryCorrectionOffset::read(request)?);
    Ok(done(request).with_body(CorrectionOffsets { correction_offsets }.to_bytes()).into())
}

/// Code 314: another group gets the offsets of this one.
pub async fn clone_offsets(node: Arc<Node>, request: Arc<Request>) -> Answered {
    progress::clone_offsets(&node, &CloneGroupOffset::read(&request)?).await?;
    Ok(done(&request).into())
}

impl From<CloneError> for Refused {
    fn from(error: CloneError) -> Self {
        match error {
            CloneError::NotSubmitted(error) => error.into(),
            CloneError::BadName(error) => Self::no(code::INVALID_PARAMETER, error),
        }
    }
}
