//! Querying and resetting consumer offsets.

use std::collections::BTreeMap;
use std::time::Duration;

use protocol::command::admin::{ConsumeStats, GetConsumeStats};
use protocol::command::offset::{ResetOffset, ResetOffsetBody};
use protocol::{RequestCode, names};

use super::{Admin, parse_body};
use crate::error::ClientError;
use crate::queue::MessageQueue;

/// The timeout for storing one offset.
const STORE_OFFSET_TIMEOUT: Duration = Duration::from_secs(5);

/// The target of an offset reset.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ResetTo {
    /// The end of each queue.
    End,
    /// The first message stored at or after this time, in milliseconds since the epoch.
    Time(i64),
    /// A specific offset in one queue.
    Offset {
        /// The queue id.
        queue_id: i32,
        /// The next message to consume.
        offset: i64,
    },
}

impl Admin {
    /// Returns a consumer group's progress in each queue of `topic`, or of all its topics.
    ///
    /// # Errors
    /// Fails if the leader is unreachable or rejects the request.
    pub async fn consume_stats(&self, group: &str, topic: Option<&str>) -> Result<ConsumeStats, ClientError> {
        // The route of the retry topic shows which brokers know the group. It may not exist if the group
        // never had a push consumer.
        let retry_topic = names::retry_topic(group);
        let leaders = match (self.leaders_of_topic(&retry_topic).await, topic) {
            (Err(ClientError::NoRoute { .. }), Some(topic)) => self.leaders_of_topic(topic).await?,
            (leaders, _) => leaders?,
        };
        let mut all = ConsumeStats::default();
        for (_, addr) in leaders {
            let stats = self.consume_stats_at(&addr, group, topic).await?;
            all.consume_tps += stats.consume_tps;
            all.offset_table.extend(stats.offset_table);
        }
        Ok(all)
    }

    /// Like [`Admin::consume_stats`], for one node.
    ///
    /// # Errors
    /// Fails if the node is unreachable or rejects the request.
    pub async fn consume_stats_at(
        &self,
        addr: &str,
        group: &str,
        topic: Option<&str>,
    ) -> Result<ConsumeStats, ClientError> {
        let code = RequestCode::GET_CONSUME_STATS;
        let header = GetConsumeStats {
            consumer_group: group.to_owned(),
            topic: topic.map(str::to_owned),
            topic_list: None,
        };
        let response = self.call_with(addr, code, &header).await?;
        parse_body(addr, code, &response, ConsumeStats::read)
    }

    /// Resets a consumer group's offsets and returns the new offset of each queue. Online members continue
    /// from there with their next pull.
    ///
    /// Brokers before 5.2 move offsets forward only if `is_force` is set.
    ///
    /// # Errors
    /// Stops at the first failure, without undoing the changes made so far.
    pub async fn reset_offset(
        &self,
        topic: &str,
        group: &str,
        to: ResetTo,
        is_force: bool,
    ) -> Result<BTreeMap<MessageQueue, i64>, ClientError> {
        let mut offsets = BTreeMap::new();
        for (_, addr) in self.leaders_of_topic(topic).await? {
            offsets.extend(self.reset_offset_at(&addr, topic, group, to, is_force).await?);
        }
        Ok(offsets)
    }

    /// Like [`Admin::reset_offset`], for one broker group.
    ///
    /// # Errors
    /// Fails with code 17 for an unknown topic, 26 for an unknown group, and 1 for an offset out of range.
    pub async fn reset_offset_at(
        &self,
        addr: &str,
        topic: &str,
        group: &str,
        to: ResetTo,
        is_force: bool,
    ) -> Result<BTreeMap<MessageQueue, i64>, ClientError> {
        let code = RequestCode::INVOKE_BROKER_TO_RESET_OFFSET;
        let (timestamp_ms, queue_id, offset) = match to {
            ResetTo::End => (-1, None, None),
            ResetTo::Time(ms) => (ms, None, None),
            ResetTo::Offset { queue_id, offset } => (-1, Some(queue_id), Some(offset)),
        };
        let header = ResetOffset {
            topic: topic.to_owned(),
            group: group.to_owned(),
            timestamp_ms,
            is_force,
            queue_id: Some(queue_id.unwrap_or(-1)),
            offset: Some(offset.unwrap_or(-1)),
        };
        let response = self.call_with(addr, code, &header).await?;
        let table = parse_body(addr, code, &response, ResetOffsetBody::read)?.offset_table;
        Ok(table.into_iter().map(|(queue, offset)| (queue.into(), offset)).collect())
    }

    /// Stores a consumer group's offset for one queue. Online members will overwrite it with their own.
    ///
    /// # Errors
    /// Fails if the leader is unreachable or rejects the request.
    pub async fn store_offset(
        &self,
        group: &str,
        queue: &MessageQueue,
        offset: i64,
    ) -> Result<(), ClientError> {
        self.core.store_offset(group, queue, offset, STORE_OFFSET_TIMEOUT).await
    }

    /// Returns a consumer group's offset for one queue, or `None` if none is stored.
    ///
    /// # Errors
    /// Fails if the leader is unreachable or rejects the request.
    pub async fn stored_offset(&self, group: &str, queue: &MessageQueue) -> Result<Option<i64>, ClientError> {
        self.core.stored_offset(group, queue).await
    }

    /// Returns the offset after the last message in a queue.
    ///
    /// # Errors
    /// Fails if the leader is unreachable or rejects the request.
    pub async fn max_offset(&self, queue: &MessageQueue) -> Result<i64, ClientError> {
        self.core.max_offset(queue).await
    }

    /// Returns the offset of the oldest retained message in a queue.
    ///
    /// # Errors
    /// Fails if the leader is unreachable or rejects the request.
    pub async fn min_offset(&self, queue: &MessageQueue) -> Result<i64, ClientError> {
        self.core.min_offset(queue).await
    }

    /// Returns the offset of the first message stored at or after `timestamp_ms`, or the end of the queue if
    /// there is none.
    ///
    /// # Errors
    /// Fails if the leader is unreachable or rejects the request.
    pub async fn offset_at(&self, queue: &MessageQueue, timestamp_ms: i64) -> Result<i64, ClientError> {
        self.core.offset_at(queue, timestamp_ms).await
    }

    /// Returns the store time of a queue's first message in milliseconds since the epoch, or `None` if the
    /// queue is empty.
    ///
    /// # Errors
    /// Fails if the leader is unreachable or rejects the request.
    pub async fn earliest_store_time(&self, queue: &MessageQueue) -> Result<Option<i64>, ClientError> {
        self.core.earliest_store_time(queue).await
    }
}
