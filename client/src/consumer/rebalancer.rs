//! Rebalancing: acquiring and releasing the queues of a group member.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};
use protocol::command::heartbeat::{ConsumerList, GetConsumerList};
use protocol::{Command, RequestCode, names};
use tokio::sync::Notify;
use tokio::task::JoinSet;

use super::assigned_queue::AssignedQueue;
use super::member::Member;
use super::settings::MessageModel;
use super::sink::MessageSink;
use super::start::StartAt;
use super::subscriptions::Subscriptions;
use super::{allocation, dispatch, pull_loop};
use crate::error::ClientError;
use crate::queue::MessageQueue;
use crate::route::TopicRoute;
use crate::route_cache::MissingTopic;
use crate::transport::invalid_response;

/// How long releasing a queue waits for its running handlers.
const RELEASE_TIMEOUT: Duration = Duration::from_secs(10);

/// Owns a member's assigned queues and keeps them in line with the group's allocation.
pub(super) struct Rebalancer {
    pub(super) member: Arc<Member>,
    queues: Mutex<Queues>,
    /// Notified to trigger a rebalance.
    pub(super) trigger: Notify,
    releases: Mutex<JoinSet<()>>,
}

#[derive(Default)]
struct Queues {
    assigned: BTreeMap<MessageQueue, Arc<AssignedQueue>>,
    /// Revoked queues whose handlers are still running. They cannot be acquired again until those finish.
    releasing: BTreeSet<MessageQueue>,
}

impl Rebalancer {
    pub(super) fn new(member: Member) -> Self {
        let member = Arc::new(member);
        Self { member, queues: Mutex::default(), trigger: Notify::new(), releases: Mutex::default() }
    }

    fn queues(&self) -> MutexGuard<'_, Queues> {
        self.queues.lock()
    }

    /// The currently assigned queues.
    pub(super) fn assigned(&self) -> Vec<Arc<AssignedQueue>> {
        self.queues().assigned.values().cloned().collect()
    }

    /// Changes the subscriptions. In-flight pulls are restarted, because they could filter out messages that
    /// the new subscription wants.
    pub(super) fn update_subscriptions(&self, change: impl FnOnce(&Subscriptions, i64) -> Subscriptions) {
        let now_ms = self.member.core.wall_ms();
        self.member.subscriptions.send_modify(|current| *current = Arc::new(change(current, now_ms)));
        self.member.request_heartbeat();
        self.trigger.notify_one();
    }

    /// Rebalances periodically and whenever triggered.
    pub(super) async fn rebalance_loop(self: Arc<Self>) {
        loop {
            let is_complete = self.rebalance().await;
            let pause = if is_complete {
                self.member.settings.rebalance_interval
            } else {
                self.member.settings.rebalance_retry
            };
            tokio::select! {
                () = self.member.core.stopped() => return,
                () = self.trigger.notified() => {}
                () = tokio::time::sleep(pause) => {}
            }
        }
    }

    /// Rebalances every topic once. Returns whether the assignment is complete.
    async fn rebalance(self: &Arc<Self>) -> bool {
        let mut is_complete = true;
        let subscribed = self.member.subscribed();
        for assigned in self.assigned() {
            if subscribed.filter(&assigned.queue.topic).is_none() {
                self.release(&assigned.queue);
            }
        }
        for topic in subscribed.topics() {
            match self.rebalance_topic(topic).await {
                Ok(settled) => is_complete &= settled,
                Err(error) => {
                    is_complete = false;
                    tracing::debug!(
                        topic,
                        error = &error as &dyn std::error::Error,
                        "failed to rebalance; retrying"
                    );
                }
            }
        }
        is_complete
    }

    async fn rebalance_topic(self: &Arc<Self>, topic: &str) -> Result<bool, ClientError> {
        let route = self.member.core.routes.get(topic, MissingTopic::Fail).await?;
        let queues = route.read_queues(topic);
        let wanted = match self.member.settings.model {
            MessageModel::Broadcasting => queues.into_iter().collect(),
            MessageModel::Clustering => {
                let members = self.fetch_members(topic, &route).await?;
                let share = allocation::allocate(
                    self.member.settings.strategy,
                    &self.member.core.client_id,
                    &members,
                    &queues,
                );
                let Some(share) = share else {
                    self.member.request_heartbeat();
                    return Ok(false);
                };
                share
            }
        };
        let current: BTreeSet<_> =
            self.queues().assigned.keys().filter(|queue| queue.topic == topic).cloned().collect();
        let (added, removed) = allocation::difference(&current, &wanted);
        if !added.is_empty() || !removed.is_empty() {
            tracing::info!(
                topic,
                group = self.member.group,
                added = added.len(),
                removed = removed.len(),
                "rebalanced queues"
            );
        }
        for queue in removed {
            self.release(&queue);
        }
        let mut is_complete = true;
        for queue in added {
            match self.acquire(queue.clone()).await {
                Ok(is_acquired) => is_complete &= is_acquired,
                Err(error) => {
                    is_complete = false;
                    let queue = queue.to_string();
                    tracing::debug!(
                        queue,
                        error = &error as &dyn std::error::Error,
                        "failed to acquire queue; retrying"
                    );
                }
            }
        }
        Ok(is_complete)
    }

    /// Fetches the group's client ids from one of the topic's brokers.
    async fn fetch_members(&self, topic: &str, route: &TopicRoute) -> Result<Vec<String>, ClientError> {
        let code = RequestCode::GET_CONSUMER_LIST_BY_GROUP;
        let broker_name = route
            .broker_names()
            .next()
            .ok_or_else(|| ClientError::NoQueue { topic: topic.to_owned(), what: "read from" })?;
        let request = Command::request(code)
            .with_header(&GetConsumerList { consumer_group: self.member.group.clone() });
        let result = self
            .member
            .core
            .call_leader(topic, broker_name, request, self.member.core.config.call_timeout)
            .await;
        let (node, response) = match result {
            // "No consumer for this group": the broker has not seen our heartbeat yet.
            Err(error) if error.code() == Some(protocol::ResponseCode::SYSTEM_ERROR) => return Ok(Vec::new()),
            other => other?,
        };
        let list = ConsumerList::read(&response.body)
            .map_err(|error| invalid_response(&node, code, "body", error))?;
        Ok(list.consumer_id_list)
    }

    /// Acquires a queue. Returns false if another member holds its lock, or we are still releasing it.
    async fn acquire(self: &Arc<Self>, queue: MessageQueue) -> Result<bool, ClientError> {
        if self.queues().releasing.contains(&queue) {
            return Ok(false);
        }
        let lock = if self.member.settings.locks_queues() {
            let start = self.member.core.now();
            if self.member.lock_queues(&queue.broker_name, std::slice::from_ref(&queue)).await?.is_empty() {
                return Ok(false);
            }
            Some(start)
        } else {
            None
        };
        let (offset, stored) = self.start_offset(&queue).await?;
        let assigned = self.start_queue(queue, offset, stored);
        if let Some(start) = lock {
            assigned.lock_until(start + self.member.settings.lock_lifetime);
        }
        Ok(true)
    }

    /// Returns the offset to start from, and the stored offset if there is one.
    async fn start_offset(&self, queue: &MessageQueue) -> Result<(i64, Option<i64>), ClientError> {
        let stored = self.member.stored_offset(queue).await?;
        let is_retry = queue.topic.starts_with(names::RETRY_PREFIX);
        let offset = match self.member.settings.consume_from.start(stored, is_retry) {
            StartAt::Offset(offset) => offset,
            StartAt::Max => self.member.core.max_offset(queue).await?,
            StartAt::Time(ms) => self.member.core.offset_at(queue, ms).await?,
        };
        Ok((offset, stored))
    }

    /// Starts the tasks of a queue.
    fn start_queue(
        self: &Arc<Self>,
        queue: MessageQueue,
        offset: i64,
        stored: Option<i64>,
    ) -> Arc<AssignedQueue> {
        let assigned = Arc::new(AssignedQueue::new(queue.clone(), offset));
        if !self.member.settings.locks_queues() {
            assigned.lock_until(Duration::MAX);
        }
        self.member.offsets().insert(queue.clone(), offset, stored);
        let previous = {
            let mut queues = self.queues();
            queues.releasing.remove(&queue);
            queues.assigned.insert(queue, assigned.clone())
        };
        assert!(previous.is_none(), "acquired a queue that is still assigned");
        let (rebalancer, pulled) = (self.clone(), assigned.clone());
        assigned.add_task(tokio::spawn(async move {
            if let Some(offset) = pull_loop::run(&rebalancer.member, &pulled).await {
                // Needs its own task, because restarting the queue ends this one.
                tokio::spawn(rebalancer.restart(pulled.queue.clone(), offset));
            }
        }));
        let (member, dispatched) = (self.member.clone(), assigned.clone());
        assigned.add_task(match &self.member.sink {
            MessageSink::Polled(sender) => {
                tokio::spawn(dispatch::forward_to_poller(dispatched, sender.clone()))
            }
            MessageSink::Handler(_) if self.member.settings.in_order => {
                tokio::spawn(dispatch::run_in_order(member, dispatched))
            }
            MessageSink::Handler(_) => tokio::spawn(dispatch::run_concurrently(member, dispatched)),
        });
        assigned
    }

    /// Releases a queue in the background: stops dispatching, lets running handlers finish, stores the offset
    /// and unlocks the queue.
    fn release(self: &Arc<Self>, queue: &MessageQueue) {
        if let Some(assigned) = self.start_release(queue) {
            let rebalancer = self.clone();
            let mut releases = self.releases.lock();
            while releases.try_join_next().is_some() {}
            releases.spawn(async move {
                if !rebalancer.member.settings.locks_queues() {
                    // The next owner may have started already. It must see our offset now, and we must not
                    // overwrite its offset later.
                    rebalancer.member.store_final_offset(&assigned).await;
                }
                rebalancer.finish_release(&assigned, RELEASE_TIMEOUT).await;
            });
        }
    }

    fn start_release(&self, queue: &MessageQueue) -> Option<Arc<AssignedQueue>> {
        let mut queues = self.queues();
        let assigned = queues.assigned.remove(queue)?;
        queues.releasing.insert(queue.clone());
        drop(queues);
        assigned.revoke();
        Some(assigned)
    }

    async fn finish_release(&self, assigned: &AssignedQueue, timeout: Duration) {
        assigned.join_tasks(timeout).await;
        self.member.store_final_offset(assigned).await;
        if self.member.settings.locks_queues() {
            self.member.unlock_queue(&assigned.queue).await;
        }
        self.queues().releasing.remove(&assigned.queue);
        self.trigger.notify_one();
    }

    /// Restarts a queue at `offset` regardless of its progress, for a seek, a reset or a correction by the
    /// broker. Returns false if the queue is not assigned.
    pub(super) async fn restart(self: Arc<Self>, queue: MessageQueue, offset: i64) -> bool {
        let Some(assigned) = self.start_release(&queue) else { return false };
        let locked_until = assigned.locked_until();
        self.member.offsets().remove(&queue); // running handlers must no longer advance the offset
        assigned.join_tasks(RELEASE_TIMEOUT).await;
        // If this fails, the next periodic store retries it.
        let _ = self.member.store_offset(&queue, offset).await;
        if self.member.core.is_stopped() {
            self.queues().releasing.remove(&queue);
            return true;
        }
        // Until now the queue was marked as releasing, which kept a rebalance from acquiring it.
        self.start_queue(queue, offset, None).lock_until(locked_until);
        self.trigger.notify_one(); // the queue may belong to another member by now
        true
    }

    /// Releases all queues, waiting for running handlers.
    pub(super) async fn release_all(self: &Arc<Self>, timeout: Duration) {
        let mut releases = std::mem::take(&mut *self.releases.lock());
        for queue in self.assigned().iter().map(|assigned| assigned.queue.clone()) {
            if let Some(assigned) = self.start_release(&queue) {
                let rebalancer = self.clone();
                releases.spawn(async move { rebalancer.finish_release(&assigned, timeout).await });
            }
        }
        while releases.join_next().await.is_some() {}
    }

    /// Stops the tasks of all queues without storing offsets or notifying the broker.
    pub(super) fn abandon(&self) {
        for assigned in self.assigned() {
            assigned.revoke();
        }
    }
}
