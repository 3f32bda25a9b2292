//! The destination of a consumer's messages: the application's handler, or a poller.

use std::pin::Pin;
use std::sync::Arc;

use tokio::sync::mpsc;

use super::assigned_queue::AssignedQueue;
use crate::received::ReceivedMessage;

/// The result of handling a message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Consume {
    /// The message was consumed.
    Success,
    /// Redeliver the message, with a delay that grows on each retry, until it is dead-lettered. In ordered
    /// mode, the queue waits for it.
    Later,
    /// Like [`Later`](Self::Later), but with an explicit delay level. With the broker's default
    /// `messageDelayLevel`, 1 is one second and 18 is two hours. Ordered mode ignores the level.
    LaterAt {
        /// The delay level, starting at 1.
        delay_level: u32,
    },
}

/// Consumes messages. Implemented for async closures that take an [`Arc<ReceivedMessage>`].
///
/// Handlers should be idempotent, because a message can be redelivered after a crash or a rebalance.
///
/// A panic counts as [`Consume::Later`]. So does exceeding
/// [`consume_timeout`](crate::PushConsumerBuilder::consume_timeout), which drops the handler's future. A
/// handler that blocks its thread cannot be canceled or timed out, so move blocking work to
/// `tokio::task::spawn_blocking`.
pub trait Handler: Send + Sync + 'static {
    /// Handles one message.
    fn consume(&self, message: Arc<ReceivedMessage>) -> impl Future<Output = Consume> + Send;
}

impl<F, R> Handler for F
where
    F: Fn(Arc<ReceivedMessage>) -> R + Send + Sync + 'static,
    R: Future<Output = Consume> + Send,
{
    fn consume(&self, message: Arc<ReceivedMessage>) -> impl Future<Output = Consume> + Send {
        self(message)
    }
}

/// A dyn-compatible [`Handler`].
pub(super) trait DynHandler: Send + Sync {
    fn consume_boxed(
        &self,
        message: Arc<ReceivedMessage>,
    ) -> Pin<Box<dyn Future<Output = Consume> + Send + '_>>;
}

impl<H: Handler> DynHandler for H {
    fn consume_boxed(
        &self,
        message: Arc<ReceivedMessage>,
    ) -> Pin<Box<dyn Future<Output = Consume> + Send + '_>> {
        Box::pin(self.consume(message))
    }
}

/// Where a consumer delivers its messages.
pub(super) enum MessageSink {
    /// A handler, which returns a result for each message.
    Handler(Box<dyn DynHandler>),
    /// A poller, which commits its messages later.
    Polled(mpsc::Sender<PolledMessage>),
}

/// A message that has been passed to the poller but not yet consumed.
pub(super) struct PolledMessage {
    pub(super) assigned: Arc<AssignedQueue>,
    pub(super) message: Arc<ReceivedMessage>,
}
