//! The queues that options and input lines name.

use std::collections::BTreeMap;

use anyhow::{Context as _, ensure};
use client::{MessageQueue, Producer};
use serde::Deserialize;

/// The queue that a JSON line was read from.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct SourceQueue {
    queue_id: i32,
    broker_name: Option<String>,
}

impl SourceQueue {
    pub(super) fn of(line: &[u8]) -> Option<Self> {
        serde_json::from_slice(line).ok()
    }
}

/// The writable queues of a topic.
pub(super) struct WritableQueues {
    topic: String,
    by_id: BTreeMap<i32, Vec<MessageQueue>>,
}

impl WritableQueues {
    /// # Errors
    /// If the topic cannot be sent to.
    pub(super) async fn of(producer: &Producer, topic: &str) -> anyhow::Result<Self> {
        let mut by_id = BTreeMap::<_, Vec<_>>::new();
        for queue in producer.queues(topic).await? {
            by_id.entry(queue.queue_id).or_default().push(queue);
        }
        ensure!(!by_id.is_empty(), "topic {topic} has no writable queue");
        Ok(Self { topic: topic.to_owned(), by_id })
    }

    /// Finds queue `id` of the broker group `broker`, which may be omitted if there is only one.
    pub(super) fn find(&self, id: i32, broker: Option<&str>) -> anyhow::Result<&MessageQueue> {
        let mut queues = self
            .by_id
            .get(&id)
            .into_iter()
            .flatten()
            .filter(|queue| broker.is_none_or(|name| queue.broker_name == name));
        let (topic, first) = (&self.topic, queues.next());
        ensure!(
            queues.next().is_none(),
            "several broker groups have a queue {id} of {topic}; choose one with -b"
        );
        first.with_context(|| {
            format!("topic {topic} has no such writable queue; run topicRoute to list its queues")
        })
    }

    /// Finds the counterpart of `source`. In another cluster, the broker group may have another name.
    pub(super) fn matching(&self, source: Option<SourceQueue>) -> anyhow::Result<&MessageQueue> {
        let SourceQueue { queue_id, broker_name } =
            source.context("--keep-queues needs a queueId in every line")?;
        let queue = self.find(queue_id, broker_name.as_deref()).or_else(|_| self.find(queue_id, None));
        queue.ok().with_context(|| {
            format!("topic {} has no writable queue {queue_id} in that broker group", self.topic)
        })
    }
}
