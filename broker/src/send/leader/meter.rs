//! Checks a send against the quotas of its topic and user, and counts it for its producer.

use std::sync::Arc;

use protocol::{ResponseCode as code, names};

use crate::node::Node;
use crate::node::services::send::buckets::{Bucket, Scope};
use crate::request::Rejection;
use crate::send::SendPayload;
use crate::stats::{ProducerCounters, ProducerId};

/// The accounts of one admitted send. Dropping it refunds the charge, because a proposal may be built many times.
pub struct Meter {
    buckets: Vec<Arc<Bucket>>,
    producer: Arc<ProducerCounters>,
    /// Messages and bytes.
    charged: [u64; 2],
}

impl Meter {
    /// # Errors
    /// Returns `SYSTEM_BUSY`, RocketMQ's code for flow control, if a quota is used up.
    pub fn admit(node: &Node, send: &SendPayload) -> Result<Self, Rejection> {
        let topic = send.header.topic.as_str();
        let tables = node.group.tables();
        let user = send.user.as_deref().filter(|user| tables.user(user).is_some());
        // An orderly consumer sends its dead letters there, and its queue waits until that succeeds.
        let payer = user.filter(|_| !topic.starts_with(names::RETRY_PREFIX));
        let quotas = [
            tables.topic_quota(topic).map(|quota| (Scope::Topic, topic, quota)),
            payer.and_then(|user| Some((Scope::User, user, tables.user_quota(user)?))),
        ];
        drop(tables);
        let id = ProducerId {
            topic,
            address: send.client.ip().to_canonical(),
            group: &send.header.producer_group,
            user,
        };
        let (producer, mut buckets) = (node.stats.producers.counters(id), Vec::new());
        for (scope, name, quota) in quotas.into_iter().flatten() {
            let bucket = node.services.quota_buckets.get(scope, name);
            if let Err((attribute, limit)) = bucket.admit(quota, node.monotonic()) {
                producer.record_refused(send.estimated_bytes() as u64);
                let remark = format!(
                    "flow control: {} {name} is over its {attribute} of {limit} per second",
                    scope.name()
                );
                return Err(Rejection::new(code::SYSTEM_BUSY, remark));
            }
            buckets.push(bucket);
        }
        Ok(Self { buckets, producer, charged: [0; 2] })
    }

    /// Takes the tokens, once the stored size is known.
    pub fn charge(&mut self, messages: u32, bytes: u64) {
        self.charged = [messages.into(), bytes];
        self.buckets.iter().for_each(|bucket| bucket.spend(self.charged.map(|amount| amount as f64)));
    }

    /// Makes the charge final.
    pub fn mark_proposed(&mut self) {
        self.buckets.clear();
        self.producer.record_stored(self.charged[0], self.charged[1]);
    }
}

impl Drop for Meter {
    fn drop(&mut self) {
        self.buckets.iter().for_each(|bucket| bucket.spend(self.charged.map(|amount| -(amount as f64))));
    }
}
