//! Requests to a queue's leader for consumer offsets and queue offsets.

use std::time::Duration;

use protocol::{Command, RequestCode, ResponseCode};

use crate::core::{ClientCore, response_i64};
use crate::error::ClientError;
use crate::queue::MessageQueue;

impl ClientCore {
    /// Fetches a group's consumer offset, or `None` if none is stored.
    pub(crate) async fn stored_offset(
        &self,
        group: &str,
        queue: &MessageQueue,
    ) -> Result<Option<i64>, ClientError> {
        let request = queue_request(RequestCode::QUERY_CONSUMER_OFFSET, queue).with("consumerGroup", group);
        match self.query_i64(queue, request, "offset").await {
            Ok(offset) => Ok(Some(offset).filter(|offset| *offset >= 0)),
            Err(error) if error.code() == Some(ResponseCode::QUERY_NOT_FOUND) => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// Stores a group's consumer offset.
    pub(crate) async fn store_offset(
        &self,
        group: &str,
        queue: &MessageQueue,
        offset: i64,
        timeout: Duration,
    ) -> Result<(), ClientError> {
        let request = queue_request(RequestCode::UPDATE_CONSUMER_OFFSET, queue)
            .with("consumerGroup", group)
            .with("commitOffset", offset);
        self.call_leader(&queue.topic, &queue.broker_name, request, timeout).await.map(drop)
    }

    /// Fetches the offset after the last message.
    pub(crate) async fn max_offset(&self, queue: &MessageQueue) -> Result<i64, ClientError> {
        self.query_i64(queue, queue_request(RequestCode::GET_MAX_OFFSET, queue), "offset").await
    }

    /// Fetches the offset of the oldest retained message.
    pub(crate) async fn min_offset(&self, queue: &MessageQueue) -> Result<i64, ClientError> {
        self.query_i64(queue, queue_request(RequestCode::GET_MIN_OFFSET, queue), "offset").await
    }

    /// Fetches the offset of the first message stored at or after `timestamp_ms`, or the end of the queue.
    pub(crate) async fn offset_at(
        &self,
        queue: &MessageQueue,
        timestamp_ms: i64,
    ) -> Result<i64, ClientError> {
        let request = queue_request(RequestCode::SEARCH_OFFSET_BY_TIMESTAMP, queue)
            .with("timestamp", timestamp_ms)
            .with("boundaryType", "LOWER");
        self.query_i64(queue, request, "offset").await
    }

    /// Fetches the store time of the first message, or `None` if the queue is empty.
    pub(crate) async fn earliest_store_time(&self, queue: &MessageQueue) -> Result<Option<i64>, ClientError> {
        let request = queue_request(RequestCode::GET_EARLIEST_MSG_STORETIME, queue);
        let time = self.query_i64(queue, request, "timestamp").await?;
        Ok(Some(time).filter(|time| *time >= 0))
    }

    async fn query_i64(
        &self,
        queue: &MessageQueue,
        request: Command,
        field: &'static str,
    ) -> Result<i64, ClientError> {
        let code = request.code;
        let timeout = self.config.call_timeout;
        let (node, response) = self.call_leader(&queue.topic, &queue.broker_name, request, timeout).await?;
        response_i64(&node, code, &response, field)
    }
}

fn queue_request(code: i32, queue: &MessageQueue) -> Command {
    Command::request(code)
        .with("topic", &queue.topic)
        .with("queueId", queue.queue_id)
        .with("bname", &queue.broker_name)
}
