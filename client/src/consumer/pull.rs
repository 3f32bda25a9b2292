//! A single pull request and its result.

use std::time::Duration;

use bytes::Bytes;
use protocol::command::pull::{PullRequest, PullResponse, sys_flag};
use protocol::message::UnitError;
use protocol::{Command, RequestCode, ResponseCode};

use super::filter::Filter;
use crate::core::ClientCore;
use crate::error::ClientError;
use crate::queue::MessageQueue;
use crate::received::ReceivedMessage;
use crate::stored::StoredMessage;
use crate::transport::{invalid_response, rejection_error};

/// How long to wait for a response beyond the hold time. RocketMQ checks held pulls only every 5 s.
const RESPONSE_MARGIN: Duration = Duration::from_secs(10);

/// The outcome of a pull.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PullStatus {
    /// Messages were found.
    Found,
    /// There are no messages at or after the offset yet.
    NoNewMessage,
    /// No message matched the subscription. Continue from `next_offset`.
    NoMatchedMessage,
    /// The offset is out of range. Continue from `next_offset`.
    OffsetMoved,
}

/// The result of a pull.
#[derive(Clone, Debug)]
pub struct PullResult<M = ReceivedMessage> {
    /// The outcome.
    pub status: PullStatus,
    /// The messages that match the subscription, in queue order.
    pub messages: Vec<M>,
    /// The offset for the next pull.
    pub next_offset: i64,
    /// The offset of the queue's oldest message.
    pub min_offset: i64,
    /// The offset after the queue's last message.
    pub max_offset: i64,
    /// The node that responded.
    pub node: String,
    /// The broker id to pull from next; 0 is the leader.
    pub(crate) suggested_node: i64,
}

/// A form in which a pull returns messages.
pub(crate) trait Pulled: Sized {
    fn decode(units: &Bytes, broker_name: &str) -> Result<Vec<Self>, UnitError>;
    /// The part that filters look at.
    fn head(&self) -> &ReceivedMessage;
}

impl Pulled for ReceivedMessage {
    fn decode(units: &Bytes, broker_name: &str) -> Result<Vec<Self>, UnitError> {
        Self::decode_all(units, broker_name)
    }

    fn head(&self) -> &ReceivedMessage {
        self
    }
}

impl Pulled for StoredMessage {
    fn decode(units: &Bytes, broker_name: &str) -> Result<Vec<Self>, UnitError> {
        Self::decode_all(units, broker_name)
    }

    fn head(&self) -> &ReceivedMessage {
        &self.head
    }
}

/// The parameters of one pull.
pub(crate) struct Pull<'a> {
    pub(crate) group: &'a str,
    pub(crate) queue: &'a MessageQueue,
    pub(crate) offset: i64,
    pub(crate) messages_max: i32,
    /// The subscription. Sending it with each pull lets a restarted broker serve us before our next
    /// heartbeat.
    pub(crate) filter: &'a Filter,
    pub(crate) sub_version: i64,
    /// How long the broker may hold the request while the queue has no messages. Zero disables long polling.
    pub(crate) hold: Duration,
}

impl Pull<'_> {
    /// Sends the pull to `node`.
    pub(crate) async fn send(&self, core: &ClientCore, node: &str) -> Result<PullResult, ClientError> {
        self.send_as(core, node).await
    }

    /// Sends the pull to `node`, and decodes the messages as `M`.
    pub(crate) async fn send_as<M: Pulled>(
        &self,
        core: &ClientCore,
        node: &str,
    ) -> Result<PullResult<M>, ClientError> {
        let header = PullRequest {
            consumer_group: self.group.to_owned(),
            topic: self.queue.topic.clone(),
            queue_id: self.queue.queue_id,
            queue_offset: self.offset,
            max_msg_nums: self.messages_max,
            sys_flag: sys_flag::build(false, !self.hold.is_zero(), true, false),
            commit_offset: 0,
            suspend_timeout_ms: self.hold.as_millis() as i64,
            subscription: Some(self.filter.expression().to_owned()),
            sub_version: self.sub_version,
            expression_type: Some(self.filter.expression_type().to_owned()),
            ..PullRequest::default()
        };
        let request = Command::request(RequestCode::PULL_MESSAGE).with_header(&header);
        let timeout =
            if self.hold.is_zero() { core.config.call_timeout } else { self.hold + RESPONSE_MARGIN };
        let response = core.transport.call_raw(node, request, timeout).await?;
        self.parse_response(node, &response)
    }

    fn parse_response<M: Pulled>(
        &self,
        node: &str,
        response: &Command,
    ) -> Result<PullResult<M>, ClientError> {
        let code = RequestCode::PULL_MESSAGE;
        let status = match response.code {
            ResponseCode::SUCCESS => PullStatus::Found,
            ResponseCode::PULL_NOT_FOUND => PullStatus::NoNewMessage,
            ResponseCode::PULL_RETRY_IMMEDIATELY => PullStatus::NoMatchedMessage,
            ResponseCode::PULL_OFFSET_MOVED => PullStatus::OffsetMoved,
            _ => return Err(rejection_error(node, code, response)),
        };
        let header =
            PullResponse::read(response).map_err(|error| invalid_response(node, code, "header", error))?;
        let messages = if status == PullStatus::Found {
            M::decode(&response.body, &self.queue.broker_name)
                .map_err(|error| invalid_response(node, code, "messages", error))?
        } else {
            Vec::new()
        };
        Ok(PullResult {
            status,
            messages,
            next_offset: header.next_begin_offset,
            min_offset: header.min_offset,
            max_offset: header.max_offset,
            node: node.to_owned(),
            suggested_node: header.suggest_which_broker_id,
        })
    }
}
