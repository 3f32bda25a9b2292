//! The producer's builder.

use std::sync::Arc;
use std::sync::atomic::AtomicUsize;
use std::time::Duration;

use super::compress::Compression;
use super::reply::PendingReplies;
use super::window::SendWindow;
use super::{Producer, Sender};
use protocol::signature::Credentials;

use crate::config::ClientConfig;
use crate::core::{ClientCore, Tasks};
use crate::error::ClientError;
use crate::heartbeat::{self, Membership};
use crate::inbound::{InboundRouter, RequestReceiver};
use crate::message::{BODY_BYTES_MAX, validate_group};
use crate::retry::RetryPolicy;

/// The default body size at which compression starts. Java: `compressMsgBodyOverHowmuch`.
const COMPRESS_ABOVE: usize = 4_096;
/// The default queue count for a topic that a send creates. Java: `defaultTopicQueueNums`.
const NEW_TOPIC_QUEUES: i32 = 4;
/// The default limit on asynchronous sends in flight. Java: `backPressureForAsyncSendNum`, which is 10,000.
const ASYNC_SENDS_MAX: u32 = 1_024;
/// The default limit on their total body size. Java: `backPressureForAsyncSendSize`, which is 100 MiB.
const ASYNC_BYTES_MAX: u32 = 64 << 20;

/// Configures and starts a [`Producer`]. Created by [`Producer::builder`].
pub struct ProducerBuilder {
    group: String,
    config: ClientConfig,
    credentials: Option<Credentials>,
    retry: RetryPolicy,
    retries_denials: bool,
    compression: Compression,
    compress_above: Option<usize>,
    body_bytes_max: usize,
    new_topic_queues: i32,
    async_sends_max: u32,
    async_bytes_max: u32,
    heartbeats: bool,
}

impl Producer {
    /// Returns a builder for a producer in `group`.
    ///
    /// `config` is a [`ClientConfig`], or a list of name servers (`host:port`, separated by `;`).
    pub fn builder(group: impl Into<String>, config: impl Into<ClientConfig>) -> ProducerBuilder {
        ProducerBuilder::new(group.into(), config.into())
    }
}

impl ProducerBuilder {
    fn new(group: String, config: ClientConfig) -> Self {
        Self {
            group,
            config,
            credentials: None,
            retry: RetryPolicy::default(),
            retries_denials: true,
            compression: Compression::default(),
            compress_above: Some(COMPRESS_ABOVE),
            body_bytes_max: BODY_BYTES_MAX,
            new_topic_queues: NEW_TOPIC_QUEUES,
            async_sends_max: ASYNC_SENDS_MAX,
            async_bytes_max: ASYNC_BYTES_MAX,
            heartbeats: true,
        }
    }

    /// Signs every request with these credentials, for brokers that require authentication.
    #[must_use]
    pub fn credentials(mut self, credentials: impl Into<Option<Credentials>>) -> Self {
        self.credentials = credentials.into();
        self
    }

    /// Sets the retry policy for sends.
    #[must_use]
    pub fn retry(mut self, retry: RetryPolicy) -> Self {
        self.retry = retry;
        self
    }

    /// Sets the number of attempts after the first. Use 0 to disable retries.
    #[must_use]
    pub fn retries(mut self, retries: u32) -> Self {
        self.retry.retries_max = Some(retries);
        self
    }

    /// Sets the deadline for a send, including its retries. The default is 3 s.
    #[must_use]
    pub fn send_timeout(mut self, deadline: Duration) -> Self {
        self.retry.deadline = deadline;
        self
    }

    /// Sets the compression algorithm. The default is zlib. Consumers detect it automatically.
    #[must_use]
    pub fn compression(mut self, compression: Compression) -> Self {
        self.compression = compression;
        self
    }

    /// Compresses bodies of at least this many bytes; `None` disables compression. The default is 4,096.
    /// Batches are never compressed.
    #[must_use]
    pub fn compress_above(mut self, bytes: Option<usize>) -> Self {
        self.compress_above = bytes;
        self
    }

    /// Rejects bodies larger than this before compression. Brokers also apply their own limit.
    #[must_use]
    pub fn body_bytes_max(mut self, bytes: usize) -> Self {
        self.body_bytes_max = bytes;
        self
    }

    /// Sets the queue count for topics that are created by sending to them. The default is 4.
    #[must_use]
    pub fn new_topic_queues(mut self, queues: i32) -> Self {
        self.new_topic_queues = queues;
        self
    }

    /// Limits the number and total body size of [asynchronous sends](Producer::send_async) in flight. Further
    /// sends wait. The defaults are 1,024 and 64 MiB.
    #[must_use]
    pub fn async_max(mut self, sends: u32, bytes: u32) -> Self {
        self.async_sends_max = sends.max(1);
        self.async_bytes_max = bytes.max(1);
        self
    }

    /// Sets whether a send that an access rule denies is retried. By default it is, as in Java, because
    /// another broker group may have other rules.
    #[must_use]
    pub fn retry_denials(mut self, retries_denials: bool) -> Self {
        self.retries_denials = retries_denials;
        self
    }

    /// Sets whether the producer sends heartbeats, which it does by default. Ordinary sends work without
    /// them.
    #[must_use]
    pub fn heartbeats(mut self, heartbeats: bool) -> Self {
        self.heartbeats = heartbeats;
        self
    }

    /// Starts the producer. The cluster does not need to be running.
    ///
    /// # Errors
    /// Fails if the group name is invalid or no name server is configured.
    pub async fn start(self) -> Result<Producer, ClientError> {
        self.launch().await.map(|(producer, _)| producer)
    }

    /// Starts the producer, and also returns the router for requests from brokers.
    pub(super) async fn launch(self) -> Result<(Producer, Arc<InboundRouter>), ClientError> {
        validate_group(&self.group)?;
        let inbound = InboundRouter::new();
        let replies = Arc::new(PendingReplies::default());
        let receiver: Arc<dyn RequestReceiver> = replies.clone();
        inbound.register(Arc::downgrade(&receiver));
        let core = ClientCore::start(self.config, self.credentials, Some(inbound.clone())).await?;
        let mut tasks = vec![core.spawn_route_poll()];
        if self.heartbeats {
            let membership = Membership::Producer { group: self.group.clone() };
            tasks.push(heartbeat::spawn(core.clone(), inbound.clone(), Arc::new(move || membership.clone())));
        }
        let unique_keys = core.unique_keys();
        let sender = Sender {
            core,
            group: self.group,
            retry: self.retry,
            retries_denials: self.retries_denials,
            compression: self.compress_above.map(|from_bytes| (self.compression, from_bytes)),
            body_bytes_max: self.body_bytes_max,
            new_topic_queues: self.new_topic_queues,
            turn: AtomicUsize::new(0),
            unique_keys,
        };
        let window = SendWindow::new(self.async_sends_max, self.async_bytes_max);
        let producer = Producer { sender: Arc::new(sender), window, replies, tasks: Tasks::new(tasks) };
        Ok((producer, inbound))
    }
}
