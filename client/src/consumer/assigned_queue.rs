//! The state of a queue while it is assigned to this consumer.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};
use tokio::sync::{Notify, watch};
use tokio::task::JoinHandle;

use super::process_queue::ProcessQueue;
use crate::queue::MessageQueue;
use crate::received::ReceivedMessage;

/// State shared by a queue's pull task and its dispatch task.
pub(super) struct AssignedQueue {
    pub(super) queue: MessageQueue,
    process: Mutex<ProcessQueue>,
    /// Notified when messages are added.
    arrived: Notify,
    /// Notified when a message has been consumed.
    consumed: Notify,
    /// True once the queue has been revoked.
    revoked: watch::Sender<bool>,
    /// When our broker-side lock expires, on the monotonic clock. Used for ordered consumption.
    locked_until: watch::Sender<Duration>,
    tasks: Mutex<Vec<JoinHandle<()>>>,
    pub(super) activity: Activity,
}

/// Wall-clock times of the last pull and consumption, in milliseconds, for diagnostics.
#[derive(Default)]
pub(super) struct Activity {
    pub(super) pulled_ms: std::sync::atomic::AtomicI64,
    pub(super) consumed_ms: std::sync::atomic::AtomicI64,
}

impl AssignedQueue {
    pub(super) fn new(queue: MessageQueue, next_pull: i64) -> Self {
        Self {
            queue,
            process: Mutex::new(ProcessQueue::new(next_pull)),
            arrived: Notify::new(),
            consumed: Notify::new(),
            revoked: watch::Sender::new(false),
            locked_until: watch::Sender::new(Duration::ZERO),
            tasks: Mutex::default(),
            activity: Activity::default(),
        }
    }

    pub(super) fn process(&self) -> MutexGuard<'_, ProcessQueue> {
        self.process.lock()
    }

    /// Adds pulled messages and returns the offset up to which the queue is consumed.
    pub(super) fn put(&self, messages: Vec<ReceivedMessage>, next_pull: i64) -> i64 {
        let consumed_to = {
            let mut process = self.process();
            process.put(messages.into_iter().map(Arc::new), next_pull);
            process.consumed_to()
        };
        self.arrived.notify_one();
        consumed_to
    }

    /// Waits for a message without taking it, so that the wait can be canceled without losing one.
    pub(super) async fn wait_for_message(&self) {
        loop {
            let arrived = self.arrived.notified();
            if self.process().has_next() {
                return;
            }
            arrived.await;
        }
    }

    /// Takes the next message in order.
    pub(super) fn next(&self) -> Option<Arc<ReceivedMessage>> {
        self.process().take()
    }

    /// Marks a message as consumed and returns the offset up to which the queue is consumed.
    pub(super) fn mark_consumed(&self, message: &ReceivedMessage) -> i64 {
        let consumed_to = self.process().mark_consumed(message.queue_offset);
        self.consumed.notify_one();
        consumed_to
    }

    /// Waits until the buffer is below both limits.
    pub(super) async fn wait_for_capacity(&self, messages_max: usize, bytes_max: usize) {
        loop {
            let consumed = self.consumed.notified();
            if !self.process().is_full(messages_max, bytes_max) {
                return;
            }
            consumed.await;
        }
    }

    /// Stops pulling and dispatching. Handlers that are already running finish.
    pub(super) fn revoke(&self) {
        self.revoked.send_replace(true);
    }

    pub(super) fn is_revoked(&self) -> bool {
        *self.revoked.borrow()
    }

    /// Waits until the queue is revoked.
    pub(super) async fn wait_until_revoked(&self) {
        // Cannot fail, because `self` owns the sender.
        let _ = self.revoked.subscribe().wait_for(|revoked| *revoked).await;
    }

    pub(super) fn lock_until(&self, until: Duration) {
        self.locked_until.send_replace(until);
    }

    pub(super) fn locked_until(&self) -> Duration {
        *self.locked_until.borrow()
    }

    /// Waits until we hold an unexpired lock.
    pub(super) async fn wait_for_lock(&self, now: impl Fn() -> Duration) {
        let _ = self.locked_until.subscribe().wait_for(|until| *until > now()).await;
    }

    pub(super) fn add_task(&self, task: JoinHandle<()>) {
        self.tasks.lock().push(task);
    }

    /// Waits for the queue's tasks, and aborts any that are still running after `timeout`.
    pub(super) async fn join_tasks(&self, timeout: Duration) {
        let tasks = std::mem::take(&mut *self.tasks.lock());
        let aborts: Vec<_> = tasks.iter().map(JoinHandle::abort_handle).collect();
        let all = async {
            for task in tasks {
                // A panic has already been reported by the panic hook.
                let _ = task.await;
            }
        };
        if tokio::time::timeout(timeout, all).await.is_err() {
            aborts.iter().for_each(tokio::task::AbortHandle::abort);
        }
    }
}
