//! The state of one consumer group member.

use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use futures_util::FutureExt;
use parking_lot::{Mutex, MutexGuard};
use protocol::command::heartbeat::{ConsumeType, ConsumerData};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, watch};

use super::assigned_queue::AssignedQueue;
use super::local_offsets::LocalOffsets;
use super::offsets::OffsetTable;
use super::settings::Settings;
use super::sink::{Consume, MessageSink};
use super::subscriptions::Subscriptions;
use crate::core::ClientCore;
use crate::heartbeat::Membership;
use crate::inbound::InboundRouter;
use crate::received::ReceivedMessage;

/// State shared by all tasks of a consumer. The rebalancer owns its set of queues.
pub(super) struct Member {
    pub(super) core: Arc<ClientCore>,
    pub(super) inbound: Arc<InboundRouter>,
    pub(super) group: String,
    pub(super) settings: Settings,
    /// The current subscriptions, including the group's retry topic.
    pub(super) subscriptions: watch::Sender<Arc<Subscriptions>>,
    /// The start time, by the wall clock.
    pub(super) started_ms: i64,
    pub(super) sink: MessageSink,
    /// Limits the number of concurrent handlers.
    permits: Arc<Semaphore>,
    /// The offset file, for a broadcasting consumer.
    pub(super) local: Option<Arc<LocalOffsets>>,
    offsets: Mutex<OffsetTable>,
}

impl Member {
    pub(super) fn new(
        core: Arc<ClientCore>,
        inbound: Arc<InboundRouter>,
        group: String,
        settings: Settings,
        subscriptions: Subscriptions,
        sink: MessageSink,
        local: Option<LocalOffsets>,
    ) -> Self {
        let started_ms = core.wall_ms();
        let permits = Arc::new(Semaphore::new(settings.concurrency));
        Self {
            core,
            inbound,
            group,
            settings,
            subscriptions: watch::Sender::new(Arc::new(subscriptions)),
            started_ms,
            sink,
            permits,
            local: local.map(Arc::new),
            offsets: Mutex::default(),
        }
    }

    pub(super) fn offsets(&self) -> MutexGuard<'_, OffsetTable> {
        self.offsets.lock()
    }

    /// The current subscriptions.
    pub(super) fn subscribed(&self) -> Arc<Subscriptions> {
        self.subscriptions.borrow().clone()
    }

    /// Describes this consumer for a heartbeat.
    pub(super) fn membership(&self) -> Membership {
        let subscription_data_set = self.subscribed().to_subscription_data();
        Membership::Consumer(ConsumerData {
            consume_from_where: Some(self.settings.consume_from.to_wire()),
            consume_type: Some(match self.sink {
                MessageSink::Handler(_) => ConsumeType::ConsumePassively,
                MessageSink::Polled(_) => ConsumeType::ConsumeActively,
            }),
            group_name: self.group.clone(),
            message_model: Some(self.settings.model.to_wire()),
            subscription_data_set,
            unit_mode: false,
        })
    }

    /// Triggers an immediate heartbeat.
    pub(super) fn request_heartbeat(&self) {
        self.inbound.opened.notify_one();
    }

    /// Waits until another handler may run.
    pub(super) async fn acquire_permit(&self) -> OwnedSemaphorePermit {
        self.permits.clone().acquire_owned().await.expect("the semaphore is never closed")
    }

    /// Runs the handler on a message from an assigned queue.
    pub(super) async fn consume(&self, assigned: &AssignedQueue, message: Arc<ReceivedMessage>) -> Consume {
        let outcome = self.run_handler(message).await;
        assigned.activity.consumed_ms.store(self.core.wall_ms(), Ordering::Relaxed);
        outcome
    }

    /// Runs the handler. A panic, a timeout, or the lack of a handler counts as [`Consume::Later`].
    pub(super) async fn run_handler(&self, message: Arc<ReceivedMessage>) -> Consume {
        let (queue, queue_offset) = (message.queue.to_string(), message.queue_offset);
        let MessageSink::Handler(handler) = &self.sink else { return Consume::Later };
        let handling = AssertUnwindSafe(handler.consume_boxed(message)).catch_unwind();
        let timeout = self.settings.consume_timeout;
        match tokio::time::timeout(timeout, handling).await {
            Ok(Ok(outcome)) => outcome,
            Ok(Err(_)) => {
                tracing::error!(queue, queue_offset, "handler panicked; the message will be redelivered");
                Consume::Later
            }
            Err(_) => {
                let timeout_ms = timeout.as_millis() as u64;
                tracing::error!(
                    queue,
                    queue_offset,
                    timeout_ms,
                    "handler timed out; the message will be redelivered"
                );
                Consume::Later
            }
        }
    }

    /// Marks a message as consumed and advances its queue's offset.
    pub(super) fn mark_consumed(&self, assigned: &AssignedQueue, message: &ReceivedMessage) {
        let consumed_to = assigned.mark_consumed(message);
        if !assigned.is_revoked() {
            self.offsets().advance(&assigned.queue, consumed_to);
        }
    }
}
