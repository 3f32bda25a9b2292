//! The lite pull consumer: a group member that the application polls.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::mpsc;

use super::push::PushConsumer;
use super::sink::PolledMessage;
use crate::error::ClientError;
use crate::queue::MessageQueue;
use crate::received::ReceivedMessage;

/// The maximum number of messages per poll.
const POLL_MESSAGES_MAX: usize = 32;

/// A consumer group member from which the application polls messages.
///
/// As with a push consumer, the group's members divide the queues among themselves, and each queue's messages
/// arrive in order. Messages returned by [`poll`](Self::poll) count as consumed on the next `poll` or
/// [`commit`](Self::commit). Any others are redelivered, to this member or another.
///
/// ```no_run
/// # async fn example() -> Result<(), Box<dyn std::error::Error>> {
/// use std::time::Duration;
/// use client::{ConsumeFrom, LitePullConsumer};
///
/// let mut consumer = LitePullConsumer::builder("my_pollers", "127.0.0.1:9876")
///     .subscribe("TopicTest", "*")
///     .consume_from(ConsumeFrom::First)
///     .start_polled()
///     .await?;
/// for message in consumer.poll(Duration::from_secs(5)).await? {
///     println!("{}: {:?}", message.queue, message.body);
/// }
/// consumer.commit().await?;
/// consumer.shutdown().await;
/// # Ok(())
/// # }
/// ```
pub struct LitePullConsumer {
    consumer: PushConsumer,
    messages: mpsc::Receiver<PolledMessage>,
    /// Messages returned by `poll` but not yet marked as consumed.
    uncommitted: Vec<PolledMessage>,
    auto_commit: bool,
}

impl LitePullConsumer {
    pub(super) fn new(consumer: PushConsumer, messages: mpsc::Receiver<PolledMessage>) -> Self {
        Self { consumer, messages, uncommitted: Vec::new(), auto_commit: true }
    }

    /// Sets whether each poll marks the previous poll's messages as consumed. Enabled by default.
    pub fn set_auto_commit(&mut self, auto_commit: bool) {
        self.auto_commit = auto_commit;
    }

    /// Returns up to 32 messages, or none if nothing arrives within `wait`.
    ///
    /// # Errors
    /// Fails if the consumer has been shut down.
    pub async fn poll(&mut self, wait: Duration) -> Result<Vec<Arc<ReceivedMessage>>, ClientError> {
        if self.auto_commit {
            self.mark_polled_consumed();
        }
        let deadline = tokio::time::Instant::now() + wait;
        let first = loop {
            match tokio::time::timeout_at(deadline, self.messages.recv()).await {
                Err(_) => return Ok(Vec::new()),
                Ok(None) => return Err(ClientError::Stopped),
                // The queue has been revoked, so the message belongs to its new owner.
                Ok(Some(polled)) if polled.assigned.is_revoked() => {}
                Ok(Some(polled)) => break polled,
            }
        };
        let from = self.uncommitted.len();
        self.uncommitted.push(first);
        while self.uncommitted.len() < from + POLL_MESSAGES_MAX
            && let Ok(polled) = self.messages.try_recv()
        {
            if !polled.assigned.is_revoked() {
                self.uncommitted.push(polled);
            }
        }
        Ok(self.uncommitted[from..].iter().map(|polled| polled.message.clone()).collect())
    }

    /// Marks all polled messages as consumed and stores the offsets on the broker.
    ///
    /// # Errors
    /// Tries every queue and returns the first error. Failed offsets are retried every 5 s and at shutdown.
    pub async fn commit(&mut self) -> Result<(), ClientError> {
        self.mark_polled_consumed();
        self.consumer.store_offsets().await
    }

    /// Moves one of this member's queues to `offset` and stores that offset. Uncommitted messages from the
    /// queue are forgotten.
    ///
    /// # Errors
    /// Fails if the queue is not assigned to this member.
    pub async fn seek(&mut self, queue: &MessageQueue, offset: i64) -> Result<(), ClientError> {
        if self.consumer.rebalancer.clone().restart(queue.clone(), offset).await {
            Ok(())
        } else {
            Err(ClientError::NotAssigned { queue: queue.clone() })
        }
    }

    /// The queues currently assigned to this member, each with the next offset to consume.
    pub fn queues(&self) -> Vec<(MessageQueue, i64)> {
        self.consumer.queues()
    }

    /// The id by which brokers identify this consumer.
    pub fn client_id(&self) -> &str {
        self.consumer.client_id()
    }

    /// Stores the offsets, unregisters from the brokers and closes all connections. Uncommitted messages will
    /// be redelivered.
    pub async fn shutdown(&mut self) {
        self.messages.close();
        self.consumer.shutdown().await;
    }

    fn mark_polled_consumed(&mut self) {
        for polled in self.uncommitted.drain(..) {
            self.consumer.rebalancer.member.mark_consumed(&polled.assigned, &polled.message);
        }
    }
}
