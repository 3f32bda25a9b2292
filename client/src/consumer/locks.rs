//! Broker-side queue locks, which give each queue a single consumer in ordered mode.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use protocol::command::heartbeat::{LockBatch, LockedQueues};
use protocol::{Command, RequestCode};

use super::assigned_queue::AssignedQueue;
use super::member::Member;
use crate::error::ClientError;
use crate::queue::MessageQueue;
use crate::transport::invalid_response;

/// The timeout for releasing a lock.
const UNLOCK_TIMEOUT: Duration = Duration::from_secs(3);

impl Member {
    /// Renews the locks of the assigned queues.
    pub(super) async fn renew_locks(&self, assigned_queues: Vec<Arc<AssignedQueue>>) {
        let mut by_group: BTreeMap<String, Vec<Arc<AssignedQueue>>> = BTreeMap::new();
        for assigned in assigned_queues {
            by_group.entry(assigned.queue.broker_name.clone()).or_default().push(assigned);
        }
        for (broker_name, assigned) in by_group {
            let start = self.core.now();
            let queues: Vec<_> = assigned.iter().map(|assigned| assigned.queue.clone()).collect();
            match self.lock_queues(&broker_name, &queues).await {
                Ok(locked) => {
                    for assigned in assigned {
                        let until = start + self.settings.lock_lifetime;
                        assigned.lock_until(if locked.contains(&assigned.queue) {
                            until
                        } else {
                            Duration::ZERO
                        });
                    }
                }
                // Existing locks stay valid until they expire.
                Err(error) => {
                    tracing::warn!(
                        broker_name,
                        error = &error as &dyn std::error::Error,
                        "failed to renew queue locks"
                    );
                }
            }
        }
    }

    /// Requests locks on queues of one broker group, and returns the queues that we now hold.
    pub(super) async fn lock_queues(
        &self,
        broker_name: &str,
        queues: &[MessageQueue],
    ) -> Result<BTreeSet<MessageQueue>, ClientError> {
        let Some(first) = queues.first() else { return Ok(BTreeSet::new()) };
        let code = RequestCode::LOCK_BATCH_MQ;
        let request = Command::request(code).with_body(self.lock_body(queues));
        let (node, response) =
            self.core.call_leader(&first.topic, broker_name, request, self.core.config.call_timeout).await?;
        let locked = LockedQueues::read(&response.body)
            .map_err(|error| invalid_response(&node, code, "body", error))?;
        Ok(locked.lock_ok_mq_set.into_iter().map(MessageQueue::from).collect())
    }

    pub(super) async fn unlock_queue(&self, queue: &MessageQueue) {
        let body = self.lock_body(std::slice::from_ref(queue));
        let request = Command::request(RequestCode::UNLOCK_BATCH_MQ).with_body(body);
        let result = self.core.call_leader(&queue.topic, &queue.broker_name, request, UNLOCK_TIMEOUT).await;
        if let Err(error) = result {
            let queue = queue.to_string();
            tracing::debug!(
                queue,
                error = &error as &dyn std::error::Error,
                "failed to unlock queue; the lock will expire"
            );
        }
    }

    fn lock_body(&self, queues: &[MessageQueue]) -> Bytes {
        let body = LockBatch {
            client_id: self.core.client_id.clone(),
            consumer_group: self.group.clone(),
            mq_set: queues.iter().map(Into::into).collect(),
            only_this_broker: false,
        };
        body.to_bytes()
    }
}
