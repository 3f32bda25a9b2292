//! The producer: synchronous, asynchronous, oneway, batched and ordered sends.

mod attempt;
mod builder;
mod compress;
mod prepare;
mod recall;
mod reply;
mod request;
mod result;
mod select;
mod transaction;
mod window;

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use protocol::message::id::UniqueKeys;
use tokio::sync::oneshot;

use crate::core::{ClientCore, Tasks};
use crate::error::{ClientError, Outcome, SendError};
use crate::heartbeat;
use crate::message::Message;
use crate::queue::MessageQueue;
use crate::retry::RetryPolicy;
use crate::route_cache::MissingTopic;
use prepare::PreparedSend;
use reply::PendingReplies;
use window::SendWindow;

pub use builder::ProducerBuilder;
pub use compress::Compression;
pub use recall::Recalled;
pub use reply::Reply;
pub use result::{SendResult, SendStatus};
pub use select::QueueChoice;
pub use transaction::{Decision, Transaction, TransactionProducer};
pub use window::Sending;

/// Per-send overrides of the producer's settings.
#[derive(Clone, Debug, Default)]
pub struct SendOptions {
    /// How the queue is chosen.
    pub queue: QueueChoice,
    /// The retry policy, or `None` for the producer's.
    pub retry: Option<RetryPolicy>,
    /// Sends every attempt to this node instead of the leader. Useful for testing that followers forward
    /// sends.
    pub via: Option<String>,
}

/// Sends messages.
///
/// A producer can be shared by many tasks. When an attempt fails, it refreshes the route immediately and
/// retries on the current leader until the send's deadline, so a failover delays sends only for as long as
/// the election takes.
///
/// ```no_run
/// # async fn example() -> Result<(), Box<dyn std::error::Error>> {
/// use client::{Message, Producer};
///
/// let producer = Producer::builder("my_producers", "127.0.0.1:9876").start().await?;
/// let sent = producer.send(Message::new("TopicTest", "Hello").with_tag("TagA")).await?;
/// println!("{} is at {}, offset {}", sent.msg_id, sent.queue, sent.queue_offset);
/// producer.shutdown().await;
/// # Ok(())
/// # }
/// ```
///
/// The error from a failed send says whether the message may have been stored anyway:
///
/// ```no_run
/// # async fn example(producer: client::Producer) {
/// use client::Message;
///
/// if let Err(error) = producer.send(Message::new("TopicTest", "Hello")).await {
///     if error.is_unknown() {
///         println!("look for {} before sending it again", error.msg_id);
///     }
/// }
/// # }
/// ```
pub struct Producer {
    sender: Arc<Sender>,
    window: SendWindow,
    replies: Arc<PendingReplies>,
    tasks: Tasks,
}

/// The state needed to send, shared with the tasks of asynchronous sends.
struct Sender {
    core: Arc<ClientCore>,
    group: String,
    retry: RetryPolicy,
    retries_denials: bool,
    /// The algorithm, and the minimum body size to compress.
    compression: Option<(Compression, usize)>,
    body_bytes_max: usize,
    new_topic_queues: i32,
    turn: AtomicUsize,
    unique_keys: UniqueKeys,
}

impl Producer {
    /// Sends a message and waits until it is stored. Queues are chosen round-robin.
    ///
    /// If the future is dropped, the message may or may not be stored.
    ///
    /// # Errors
    /// Fails after the last attempt. [`SendError::outcome`] says whether the message may have been stored.
    pub async fn send(&self, message: Message) -> Result<SendResult, SendError> {
        self.send_with(message, SendOptions::default()).await
    }

    /// Sends to the queue that `key` hashes to. Messages with the same key stay in order if each is sent
    /// after the previous one completes.
    ///
    /// # Errors
    /// Fails like [`Producer::send`].
    pub async fn send_by_key(
        &self,
        message: Message,
        key: impl Into<String>,
    ) -> Result<SendResult, SendError> {
        let options = SendOptions { queue: QueueChoice::Key(key.into()), ..SendOptions::default() };
        self.send_with(message, options).await
    }

    /// Sends to a specific queue.
    ///
    /// # Errors
    /// Fails like [`Producer::send`].
    pub async fn send_to(&self, message: Message, queue: MessageQueue) -> Result<SendResult, SendError> {
        let options = SendOptions { queue: QueueChoice::Queue(queue), ..SendOptions::default() };
        self.send_with(message, options).await
    }

    /// Like [`Producer::send`], with per-send options.
    ///
    /// # Errors
    /// Fails like [`Producer::send`].
    pub async fn send_with(&self, message: Message, options: SendOptions) -> Result<SendResult, SendError> {
        let prepared = self.sender.prepare(message)?;
        self.sender.deliver(prepared, &options).await
    }

    /// Sends several messages for one topic in a single request. They are stored atomically, in order, in one
    /// queue.
    ///
    /// # Errors
    /// Fails like [`Producer::send`], or if the messages cannot be batched together.
    pub async fn send_batch(&self, messages: Vec<Message>) -> Result<SendResult, SendError> {
        self.send_batch_with(messages, SendOptions::default()).await
    }

    /// Like [`Producer::send_batch`], with per-send options.
    ///
    /// # Errors
    /// Fails like [`Producer::send_batch`].
    pub async fn send_batch_with(
        &self,
        messages: Vec<Message>,
        options: SendOptions,
    ) -> Result<SendResult, SendError> {
        let prepared = self.sender.prepare_batch(messages)?;
        self.sender.deliver(prepared, &options).await
    }

    /// Starts a send and returns a future for its result, which can be awaited or dropped.
    ///
    /// Asynchronous sends may be stored in any order. If order matters, wait for each one before starting the
    /// next. This method waits while too many sends are in flight (see [`ProducerBuilder::async_max`]), so it
    /// is safe to call in a tight loop.
    ///
    /// ```no_run
    /// # async fn example(producer: client::Producer) -> Result<(), client::SendError> {
    /// use client::Message;
    ///
    /// let mut in_flight = Vec::new();
    /// for number in 0..1_000 {
    ///     in_flight.push(producer.send_async(Message::new("TopicTest", format!("Hello {number}"))).await?);
    /// }
    /// for sending in in_flight {
    ///     println!("{} is stored", sending.await?.msg_id);
    /// }
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// Fails if the message is invalid or the producer has been shut down.
    pub async fn send_async(&self, message: Message) -> Result<Sending, SendError> {
        self.send_async_with(message, SendOptions::default()).await
    }

    /// Like [`Producer::send_async`], with per-send options.
    ///
    /// # Errors
    /// Fails like [`Producer::send_async`].
    pub async fn send_async_with(
        &self,
        message: Message,
        options: SendOptions,
    ) -> Result<Sending, SendError> {
        let prepared = self.sender.prepare(message)?;
        let Some(permit) = self.window.acquire(prepared.body.len()).await else {
            return Err(unsent_error(ClientError::Stopped));
        };
        let (result_tx, result_rx) = oneshot::channel();
        let sending = Sending::new(prepared.msg_id.clone(), result_rx);
        let sender = self.sender.clone();
        tokio::spawn(async move {
            // The caller may have dropped the future.
            let _ = result_tx.send(sender.deliver(prepared, &options).await);
            drop(permit);
        });
        Ok(sending)
    }

    /// Waits until all earlier asynchronous sends have succeeded or failed. Each is bounded by its own
    /// deadline.
    pub async fn flush(&self) {
        self.window.drained().await;
    }

    /// Sends a message without an acknowledgment, and returns its unique key. The producer never learns
    /// whether it arrived.
    ///
    /// # Errors
    /// Fails if the message could not be queued for a connection.
    pub async fn send_oneway(&self, message: Message) -> Result<String, SendError> {
        self.send_oneway_with(message, SendOptions::default()).await
    }

    /// Like [`Producer::send_oneway`], with per-send options.
    ///
    /// # Errors
    /// Fails like [`Producer::send_oneway`].
    pub async fn send_oneway_with(
        &self,
        message: Message,
        options: SendOptions,
    ) -> Result<String, SendError> {
        let prepared = self.sender.prepare(message)?;
        self.sender.deliver_oneway(prepared, &options).await
    }

    /// Returns the topic's writable queues, sorted.
    ///
    /// # Errors
    /// Fails if the topic has no route.
    pub async fn queues(&self, topic: &str) -> Result<Vec<MessageQueue>, ClientError> {
        Ok(self.sender.core.routes.get(topic, self.sender.missing_topic_policy()).await?.write_queues(topic))
    }

    /// Fetches the topic's route and returns the leader of each broker group.
    ///
    /// # Errors
    /// Fails if the topic has no route.
    pub async fn leaders(&self, topic: &str) -> Result<Vec<(String, Option<String>)>, ClientError> {
        let route = self.sender.core.routes.refresh(topic, self.sender.missing_topic_policy()).await?;
        Ok(route
            .broker_names()
            .map(|name| (name.to_owned(), route.leader(name).map(str::to_owned)))
            .collect())
    }

    /// The id by which brokers identify this producer.
    pub fn client_id(&self) -> &str {
        &self.sender.core.client_id
    }

    /// Waits for asynchronous sends, flushes oneway messages, unregisters from the brokers and closes all
    /// connections. Synchronous sends that are still pending in other tasks fail.
    ///
    /// Dropping a producer without calling this abandons the sends in flight.
    pub async fn shutdown(&self) {
        self.window.drained().await;
        self.window.close();
        let core = &self.sender.core;
        core.stop();
        self.tasks.join().await;
        heartbeat::unregister(core, Some(&self.sender.group), None).await;
        core.shutdown().await;
    }
}

impl Drop for Producer {
    fn drop(&mut self) {
        self.sender.core.stop();
        self.tasks.abort();
    }
}

impl Sender {
    fn prepare(&self, message: Message) -> Result<PreparedSend, SendError> {
        prepare::encode_single(message, || self.unique_key(), self.compression, self.body_bytes_max)
            .map_err(|error| unsent_error(error.into()))
    }

    fn prepare_batch(&self, messages: Vec<Message>) -> Result<PreparedSend, SendError> {
        prepare::encode_batch(messages, || self.unique_key(), self.body_bytes_max)
            .map_err(|error| unsent_error(error.into()))
    }

    fn unique_key(&self) -> String {
        self.unique_keys.next(self.core.wall_ms())
    }

    fn missing_topic_policy(&self) -> MissingTopic {
        MissingTopic::UseTemplate { queues: self.new_topic_queues }
    }

    fn next_turn(&self) -> usize {
        self.turn.fetch_add(1, Ordering::Relaxed)
    }
}

/// The error for a message that was rejected before any attempt.
fn unsent_error(error: ClientError) -> SendError {
    SendError { attempts: 0, outcome: Outcome::Failed, msg_id: String::new(), source: Box::new(error) }
}
