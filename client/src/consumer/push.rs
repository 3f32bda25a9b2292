//! The push consumer: messages come to the application as they arrive.

use std::sync::Arc;
use std::time::Duration;

use tokio::task::JoinHandle;

use super::filter::{Filter, Selector};
use super::member::Member;
use super::rebalancer::Rebalancer;
use crate::core::Tasks;
use crate::error::ClientError;
use crate::heartbeat as membership;
use crate::inbound::RequestReceiver;
use crate::message::validate_topic;
use crate::queue::MessageQueue;
use crate::route_cache::MissingTopic;

/// Receives messages of the subscribed topics, as one member of a group.
///
/// The members divide the queues among themselves, and again whenever one comes or goes. Messages of one queue
/// are pulled in order; by default many are handled at the same time, [`start_in_order`] handles those of one
/// queue one after the other. How far each queue is consumed is stored at the broker every 5 s and at the end.
///
/// ```no_run
/// # async fn example() -> Result<(), Box<dyn std::error::Error>> {
/// use std::sync::Arc;
/// use client::{Consume, ConsumeFrom, PushConsumer, ReceivedMessage};
///
/// let consumer = PushConsumer::builder("my_consumers", "127.0.0.1:9876")
///     .subscribe("TopicTest", "TagA || TagB")
///     .consume_from(ConsumeFrom::First)
///     .start(|message: Arc<ReceivedMessage>| async move {
///         println!("{:?}", message.body);
///         Consume::Success
///     })
///     .await?;
/// // … for as long as the program runs …
/// consumer.shutdown().await;
/// # Ok(())
/// # }
/// ```
///
/// [`start_in_order`]: crate::PushConsumerBuilder::start_in_order
pub struct PushConsumer {
    pub(super) rebalancer: Arc<Rebalancer>,
    tasks: Tasks,
}

impl PushConsumer {
    pub(super) fn start(member: Member) -> Self {
        let rebalancer = Arc::new(Rebalancer::new(member));
        let receiver: Arc<dyn RequestReceiver> = rebalancer.clone();
        rebalancer.member.inbound.register(Arc::downgrade(&receiver));
        Self { tasks: Tasks::new(spawn_tasks(&rebalancer)), rebalancer }
    }

    /// The queues that are this member's at the moment, those of the retry topic included, each with the next
    /// message to consume.
    pub fn queues(&self) -> Vec<(MessageQueue, i64)> {
        self.rebalancer.assigned().iter().map(|a| (a.queue.clone(), a.process().consumed_to())).collect()
    }

    /// How brokers know this consumer.
    pub fn client_id(&self) -> &str {
        &self.rebalancer.member.core.client_id
    }

    /// From now on also wants messages of `topic`, or others of it than before. What was pulled already is still handed
    /// out. All members of a group must do the same.
    ///
    /// # Errors
    /// A bad name or expression; nothing has changed then. What is wrong with SQL only a broker knows, and the log tells.
    pub fn subscribe(&self, topic: &str, wanted: impl Into<Selector>) -> Result<(), ClientError> {
        validate_topic(topic)?;
        let filter = Filter::new(topic, &wanted.into())?;
        self.rebalancer
            .update_subscriptions(|current, now_ms| current.with(topic.to_owned(), filter, now_ms));
        Ok(())
    }

    /// From now on wants nothing of `topic`. Its queues are given up, their offsets stored.
    pub fn unsubscribe(&self, topic: &str) {
        self.rebalancer.update_subscriptions(|current, now_ms| current.without(topic, now_ms));
    }

    /// Stores the consumer offsets now, not only at the next interval.
    ///
    /// # Errors
    /// The first failure; the other queues were tried all the same, and those that failed are tried again with the
    /// next interval.
    pub async fn store_offsets(&self) -> Result<(), ClientError> {
        self.rebalancer.member.store_offsets().await
    }

    /// Hands out no more messages, waits up to 10 s for those being handled, stores the offsets, unregisters at
    /// the brokers and closes all connections.
    pub async fn shutdown(&self) {
        let core = self.rebalancer.member.core.clone();
        core.stop();
        self.tasks.join().await;
        self.rebalancer.release_all(SHUTDOWN_TIMEOUT).await;
        if let Some(local) = &self.rebalancer.member.local {
            local.release();
        }
        membership::unregister(&core, None, Some(&self.rebalancer.member.group)).await;
        core.shutdown().await;
    }
}

impl Drop for PushConsumer {
    fn drop(&mut self) {
        self.rebalancer.member.core.stop();
        self.rebalancer.abandon();
        self.tasks.abort();
    }
}

/// How long a shutdown waits for the messages being handled.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(10);

fn spawn_tasks(rebalancer: &Arc<Rebalancer>) -> Vec<JoinHandle<()>> {
    let core = &rebalancer.member.core;
    let membership_fn = {
        let rebalancer = rebalancer.clone();
        move || rebalancer.member.membership()
    };
    let mut tasks = vec![
        core.spawn_route_poll(),
        membership::spawn(core.clone(), rebalancer.member.inbound.clone(), Arc::new(membership_fn)),
        tokio::spawn(start_up(rebalancer.clone())),
    ];
    let storing = rebalancer.clone();
    tasks.push(core.spawn_periodic(rebalancer.member.settings.store_interval, move || {
        let rebalancer = storing.clone();
        async move {
            // What failed was logged, and is tried again in the next round.
            let _ = rebalancer.member.store_offsets().await;
        }
    }));
    if rebalancer.member.settings.locks_queues() {
        let locking = rebalancer.clone();
        tasks.push(core.spawn_periodic(rebalancer.member.settings.lock_interval, move || {
            let rebalancer = locking.clone();
            async move { rebalancer.member.renew_locks(rebalancer.assigned()).await }
        }));
    }
    tasks
}

/// Tells the brokers of this consumer before its queues are divided: they make the retry topic of a new group
/// with the first heartbeat.
async fn start_up(rebalancer: Arc<Rebalancer>) {
    for topic in rebalancer.member.subscribed().topics() {
        // A topic that is not there yet is looked for again by the rebalancing.
        let _ = rebalancer.member.core.routes.get(topic, MissingTopic::Fail).await;
    }
    let current = rebalancer.member.membership();
    tokio::select! {
        () = rebalancer.member.core.stopped() => return,
        () = membership::send_to_all(&rebalancer.member.core, &current) => {}
    }
    rebalancer.rebalance_loop().await;
}
