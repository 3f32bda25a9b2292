//! The pull consumer, which leaves the choice of queues and offsets to the application.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use tokio::task::JoinSet;

use super::filter::{Filter, Selector};
use super::pull::{Pull, PullResult, Pulled};
use super::start::{ConsumeFrom, StartAt};
use protocol::signature::Credentials;

use crate::config::ClientConfig;
use crate::core::{ClientCore, Tasks};
use crate::error::ClientError;
use crate::message::validate_group;
use crate::queue::MessageQueue;
use crate::received::ReceivedMessage;
use crate::stored::StoredMessage;

/// The delay before a queue is pulled again after a failure.
const RETRY_DELAY: Duration = Duration::from_millis(100);
/// How long a broker may hold a pull of [`PullConsumer::poll`].
const LONG_POLL_TIMEOUT: Duration = Duration::from_secs(15);
/// The timeout for storing one offset.
const STORE_OFFSET_TIMEOUT: Duration = Duration::from_secs(5);

/// Options for a single [`PullConsumer::pull`].
#[derive(Clone, Debug)]
pub struct PullOptions {
    /// The messages to select: `*`, `TagA || TagB`, or [`Selector::sql`].
    pub wanted: Selector,
    /// The maximum number of messages. Brokers apply their own limit, usually 32.
    pub messages_max: i32,
    /// How long the broker may hold the pull while there are no messages. With zero, it responds immediately.
    pub hold: Duration,
    /// Pulls from this node instead of the leader.
    pub via: Option<String>,
}

impl Default for PullOptions {
    /// Up to 32 messages of any tag, without waiting, from the leader.
    fn default() -> Self {
        Self { wanted: "*".into(), messages_max: 32, hold: Duration::ZERO, via: None }
    }
}

/// Configures and starts a [`PullConsumer`].
pub struct PullConsumerBuilder {
    group: String,
    config: ClientConfig,
    credentials: Option<Credentials>,
    wanted: Selector,
    messages_max: i32,
    consume_from: ConsumeFrom,
}

/// A consumer that reads from queues of the application's choice.
///
/// Use [`pull`](Self::pull) to read one queue at an offset that you track yourself. Or
/// [`assign`](Self::assign) a set of queues and call [`poll`](Self::poll), which tracks the position in each.
///
/// ```no_run
/// # async fn example() -> Result<(), Box<dyn std::error::Error>> {
/// use std::time::Duration;
/// use client::{ConsumeFrom, PullConsumer};
///
/// let mut consumer =
///     PullConsumer::builder("my_readers", "127.0.0.1:9876").consume_from(ConsumeFrom::First).start().await?;
/// let queues = consumer.queues("TopicTest").await?;
/// consumer.assign(queues).await?;
/// for message in consumer.poll(Duration::from_secs(5)).await? {
///     println!("{}: {:?}", message.queue, message.body);
/// }
/// consumer.commit().await?;
/// consumer.shutdown().await;
/// # Ok(())
/// # }
/// ```
pub struct PullConsumer {
    core: Arc<ClientCore>,
    group: Arc<str>,
    filter: Arc<Filter>,
    messages_max: i32,
    consume_from: ConsumeFrom,
    assigned: BTreeMap<MessageQueue, Position>,
    /// At most one pull per assigned queue.
    pulls: JoinSet<CompletedPull>,
    tasks: Tasks,
}

#[derive(Debug)]
struct Position {
    /// The next message to return.
    next: i64,
    /// Changes on every seek, so that the results of earlier pulls can be discarded.
    generation: u64,
    is_pulling: bool,
}

struct CompletedPull {
    queue: MessageQueue,
    generation: u64,
    result: Result<PullResult, ClientError>,
}

impl PullConsumerBuilder {
    /// Signs every request with these credentials, for brokers that require authentication.
    #[must_use]
    pub fn credentials(mut self, credentials: impl Into<Option<Credentials>>) -> Self {
        self.credentials = credentials.into();
        self
    }

    /// Selects the messages that [`PullConsumer::poll`] returns: `*`, `TagA || TagB`, or [`Selector::sql`].
    #[must_use]
    pub fn wanted(mut self, wanted: impl Into<Selector>) -> Self {
        self.wanted = wanted.into();
        self
    }

    /// Sets the maximum number of messages per pull.
    #[must_use]
    pub fn messages_max(mut self, messages: i32) -> Self {
        self.messages_max = messages;
        self
    }

    /// Sets where an assigned queue starts if the group has no stored offset for it.
    #[must_use]
    pub fn consume_from(mut self, from: ConsumeFrom) -> Self {
        self.consume_from = from;
        self
    }

    /// Starts the consumer. The cluster does not need to be running.
    ///
    /// # Errors
    /// Fails if the group name or selector is invalid, or no name server is configured.
    pub async fn start(self) -> Result<PullConsumer, ClientError> {
        validate_group(&self.group)?;
        let filter = Filter::new("", &self.wanted)?;
        let core = ClientCore::start(self.config, self.credentials, None).await?;
        let tasks = Tasks::new(vec![core.spawn_route_poll()]);
        Ok(PullConsumer {
            core,
            group: self.group.into(),
            filter: Arc::new(filter),
            messages_max: self.messages_max,
            consume_from: self.consume_from,
            assigned: BTreeMap::new(),
            pulls: JoinSet::new(),
            tasks,
        })
    }
}

impl PullConsumer {
    /// Returns a builder for a consumer in `group`.
    ///
    /// `config` is a [`ClientConfig`], or a list of name servers (`host:port`, separated by `;`).
    pub fn builder(group: impl Into<String>, config: impl Into<ClientConfig>) -> PullConsumerBuilder {
        PullConsumerBuilder {
            group: group.into(),
            config: config.into(),
            credentials: None,
            wanted: "*".into(),
            messages_max: 32,
            consume_from: ConsumeFrom::default(),
        }
    }

    /// Fetches the topic's route and returns its readable queues, sorted.
    ///
    /// # Errors
    /// Fails if the topic has no route.
    pub async fn queues(&self, topic: &str) -> Result<Vec<MessageQueue>, ClientError> {
        let route = self.core.routes.refresh(topic, crate::route_cache::MissingTopic::Fail).await?;
        Ok(route.read_queues(topic))
    }

    /// Pulls once from one queue, without changing any position or stored offset.
    ///
    /// # Errors
    /// Fails if the node is unreachable or rejects the request. The next call uses a refreshed route.
    pub async fn pull(
        &self,
        queue: &MessageQueue,
        offset: i64,
        options: &PullOptions,
    ) -> Result<PullResult, ClientError> {
        let filter = Filter::new(&queue.topic, &options.wanted)?;
        pull_once(&self.core, &self.group, queue, offset, &filter, options).await
    }

    /// Like [`pull`](Self::pull), but leaves the bodies compressed, so the result is as small as the response.
    ///
    /// # Errors
    /// Fails if the node is unreachable or rejects the request. The next call uses a refreshed route.
    pub async fn pull_stored(
        &self,
        queue: &MessageQueue,
        offset: i64,
        options: &PullOptions,
    ) -> Result<PullResult<StoredMessage>, ClientError> {
        let filter = Filter::new(&queue.topic, &options.wanted)?;
        pull_once(&self.core, &self.group, queue, offset, &filter, options).await
    }

    /// Returns the group's stored offset for a queue, or `None` if there is none.
    ///
    /// # Errors
    /// Fails if the leader is unreachable or rejects the request.
    pub async fn committed(&self, queue: &MessageQueue) -> Result<Option<i64>, ClientError> {
        self.core.stored_offset(&self.group, queue).await
    }

    /// Stores the group's offset for a queue. `offset` is the next message to consume.
    ///
    /// # Errors
    /// Fails if the leader is unreachable or rejects the request.
    pub async fn commit_offset(&self, queue: &MessageQueue, offset: i64) -> Result<(), ClientError> {
        self.core.store_offset(&self.group, queue, offset, STORE_OFFSET_TIMEOUT).await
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

    /// Returns the offset of the first message stored at or after `timestamp_ms` (since the epoch), or the
    /// end of the queue if there is none.
    ///
    /// # Errors
    /// Fails if the leader is unreachable or rejects the request.
    pub async fn offset_at(&self, queue: &MessageQueue, timestamp_ms: i64) -> Result<i64, ClientError> {
        self.core.offset_at(queue, timestamp_ms).await
    }

    /// Replaces the set of queues that [`poll`](Self::poll) reads.
    ///
    /// A queue that was already assigned keeps its position. A new one starts at the group's stored offset,
    /// or else according to [`PullConsumerBuilder::consume_from`].
    ///
    /// # Errors
    /// Fails if a start offset cannot be determined, leaving the assignment unchanged.
    pub async fn assign(
        &mut self,
        queues: impl IntoIterator<Item = MessageQueue>,
    ) -> Result<(), ClientError> {
        let mut assigned = BTreeMap::new();
        for queue in queues {
            let next = match self.assigned.get(&queue) {
                Some(position) => position.next,
                None => self.start_offset(&queue).await?,
            };
            assigned.insert(queue, next);
        }
        self.assigned.retain(|queue, _| assigned.contains_key(queue));
        for (queue, next) in assigned {
            self.assigned.entry(queue).or_insert(Position {
                next,
                generation: self.core.next_id(),
                is_pulling: false,
            });
        }
        Ok(())
    }

    /// The assigned queues.
    pub fn assigned(&self) -> impl Iterator<Item = &MessageQueue> {
        self.assigned.keys()
    }

    /// The offset of the next message that [`poll`](Self::poll) will return from an assigned queue.
    pub fn position(&self, queue: &MessageQueue) -> Option<i64> {
        self.assigned.get(queue).map(|position| position.next)
    }

    /// Moves an assigned queue to `offset`.
    ///
    /// # Errors
    /// Fails if the queue is not assigned.
    pub fn seek(&mut self, queue: &MessageQueue, offset: i64) -> Result<(), ClientError> {
        let generation = self.core.next_id();
        let Some(position) = self.assigned.get_mut(queue) else {
            return Err(ClientError::NotAssigned { queue: queue.clone() });
        };
        *position = Position { next: offset, generation, is_pulling: false };
        Ok(())
    }

    /// Returns the next messages from the assigned queues, or none if nothing arrives within `wait`.
    ///
    /// Each queue's messages are in order, and its position moves past them. During an election, this waits
    /// for the new leader.
    ///
    /// # Errors
    /// Fails if the consumer has been shut down. Failed pulls are retried indefinitely.
    pub async fn poll(&mut self, wait: Duration) -> Result<Vec<ReceivedMessage>, ClientError> {
        let deadline = tokio::time::Instant::now() + wait;
        loop {
            if self.core.is_stopped() {
                return Err(ClientError::Stopped);
            }
            self.start_pulls();
            let pulled = match tokio::time::timeout_at(deadline, self.pulls.join_next()).await {
                Err(_) => return Ok(Vec::new()),
                Ok(None) => {
                    tokio::time::sleep_until(deadline).await; // no queue is assigned
                    return Ok(Vec::new());
                }
                Ok(Some(Ok(pulled))) => pulled,
                Ok(Some(Err(error))) => std::panic::resume_unwind(error.into_panic()),
            };
            let messages = self.finish_pull(pulled);
            if !messages.is_empty() {
                return Ok(messages);
            }
        }
    }

    /// Stores the positions of all assigned queues as the group's offsets.
    ///
    /// # Errors
    /// Tries every queue and returns the first error.
    pub async fn commit(&mut self) -> Result<(), ClientError> {
        let mut first_error = None;
        for (queue, position) in &self.assigned {
            let stored =
                self.core.store_offset(&self.group, queue, position.next, STORE_OFFSET_TIMEOUT).await;
            if let Err(error) = stored {
                first_error.get_or_insert(error);
            }
        }
        first_error.map_or(Ok(()), Err)
    }

    /// Closes all connections without storing any offsets.
    pub async fn shutdown(&mut self) {
        self.core.stop();
        self.pulls.shutdown().await;
        self.tasks.join().await;
        self.core.shutdown().await;
    }

    async fn start_offset(&self, queue: &MessageQueue) -> Result<i64, ClientError> {
        let stored = self.core.stored_offset(&self.group, queue).await?;
        match self.consume_from.start(stored, false) {
            StartAt::Offset(0) => self.core.min_offset(queue).await,
            StartAt::Offset(offset) => Ok(offset),
            StartAt::Max => self.core.max_offset(queue).await,
            StartAt::Time(ms) => self.core.offset_at(queue, ms).await,
        }
    }

    /// Starts a pull for each assigned queue that has none in flight.
    fn start_pulls(&mut self) {
        for (queue, position) in &mut self.assigned {
            if position.is_pulling {
                continue;
            }
            position.is_pulling = true;
            let (core, group, filter) = (self.core.clone(), self.group.clone(), self.filter.clone());
            let (queue, offset, generation) = (queue.clone(), position.next, position.generation);
            let options = PullOptions {
                messages_max: self.messages_max,
                hold: LONG_POLL_TIMEOUT,
                ..PullOptions::default()
            };
            self.pulls.spawn(async move {
                let result = pull_once(&core, &group, &queue, offset, &filter, &options).await;
                if result.is_err() {
                    tokio::time::sleep(RETRY_DELAY).await;
                }
                CompletedPull { queue, generation, result }
            });
        }
    }

    fn finish_pull(&mut self, pulled: CompletedPull) -> Vec<ReceivedMessage> {
        let Some(position) =
            self.assigned.get_mut(&pulled.queue).filter(|position| position.generation == pulled.generation)
        else {
            return Vec::new(); // the queue was unassigned or seeked in the meantime
        };
        position.is_pulling = false;
        match pulled.result {
            Ok(result) => {
                position.next = result.next_offset;
                result.messages
            }
            Err(error) => {
                let queue = pulled.queue.to_string();
                tracing::debug!(queue, error = &error as &dyn std::error::Error, "pull failed; retrying");
                Vec::new()
            }
        }
    }
}

impl Drop for PullConsumer {
    fn drop(&mut self) {
        self.core.stop();
        self.tasks.abort();
    }
}

/// Pulls once from the leader, or from `options.via`. On failure, refreshes the route before returning the
/// error.
async fn pull_once<M: Pulled>(
    core: &ClientCore,
    group: &str,
    queue: &MessageQueue,
    offset: i64,
    filter: &Filter,
    options: &PullOptions,
) -> Result<PullResult<M>, ClientError> {
    let route = core.route(&queue.topic).await?;
    let node = match &options.via {
        Some(node) => node.clone(),
        None => route
            .write_target(&queue.broker_name, None, 1)
            .ok_or_else(|| ClientError::NoLeader { broker_name: queue.broker_name.clone() })?
            .to_owned(),
    };
    let pull = Pull {
        group,
        queue,
        offset,
        messages_max: options.messages_max,
        filter,
        sub_version: 0,
        hold: options.hold,
    };
    // A node that the caller chose does not have to be the leader.
    let may_be_deposed = options.via.is_none() && !options.hold.is_zero();
    let outcome = tokio::select! {
        biased;
        outcome = pull.send_as::<M>(core, &node) => outcome,
        () = core.wait_for_leader_change(&queue.topic, &queue.broker_name, &node), if may_be_deposed => {
            Err(ClientError::NoLeader { broker_name: queue.broker_name.clone() })
        }
    };
    match outcome {
        Ok(mut result) => {
            result.messages.retain(|message| filter.matches(message.head()));
            Ok(result)
        }
        Err(error) => {
            let missing = crate::route_cache::MissingTopic::Fail;
            // Report the pull's error, not the refresh's.
            let _ = core.routes.refresh_after_failure(&queue.topic, &queue.broker_name, &node, missing).await;
            Err(error)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn default_options_select_everything_without_waiting() {
        let options = PullOptions::default();
        assert_eq!((options.wanted, options.messages_max, options.hold), ("*".into(), 32, Duration::ZERO));
    }
}
