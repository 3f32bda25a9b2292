//! Locks on queues, as consumers take them that consume in order.

use std::time::Duration;

use anyhow::{Context, Result, bail};
use protocol::{Command, RequestCode, ResponseCode};
use serde_json::{Value, json};

use super::{Queue, RawClient};
use crate::outcome::{Outcome, classify};

/// One member of a consumer group, with connections of its own.
#[derive(Clone)]
pub struct OrderedConsumer {
    /// Its connections.
    pub client: RawClient,
    /// Its client id.
    pub id: String,
    /// How it names the broker group in what it locks.
    pub broker_name: String,
}

impl OrderedConsumer {
    /// Tells a broker that it is there, and for which group it consumes.
    ///
    /// # Errors
    /// No answer, or one with another code than success.
    pub async fn heartbeat(&self, addr: &str, timeout: Duration) -> Result<()> {
        let consumer = json!({
            "groupName": self.client.group(),
            "consumeType": "CONSUME_PASSIVELY",
            "messageModel": "CLUSTERING",
            "consumeFromWhere": "CONSUME_FROM_FIRST_OFFSET",
            "subscriptionDataSet": [],
            "unitMode": false,
        });
        let body = json!({"clientID": self.id, "producerDataSet": [], "consumerDataSet": [consumer]});
        let request = Command::request(RequestCode::HEART_BEAT).with_body(body.to_string());
        self.client.call_ok(addr, request, timeout).await.map(drop)
    }

    /// Takes or renews the lock on a queue: whether it is this member's now.
    ///
    /// # Errors
    /// No answer, or one that says neither. The lock may be taken then.
    pub async fn lock(&self, addr: &str, queue: &Queue, timeout: Duration) -> Result<bool> {
        let response =
            self.client.call(addr, self.request(RequestCode::LOCK_BATCH_MQ, queue), timeout).await?;
        if response.code != ResponseCode::SUCCESS {
            bail!("code {} {}", response.code, response.remark.unwrap_or_default());
        }
        let locked: Value = serde_json::from_slice(&response.body).context("locked queues")?;
        let held = locked.get("lockOKMQSet").and_then(Value::as_array).context("no lockOKMQSet")?;
        Ok(!held.is_empty())
    }

    /// Gives the lock on a queue back.
    pub async fn unlock(&self, addr: &str, queue: &Queue, timeout: Duration) -> Outcome {
        classify(&self.client.call(addr, self.request(RequestCode::UNLOCK_BATCH_MQ, queue), timeout).await)
    }

    fn request(&self, code: i32, queue: &Queue) -> Command {
        let queue =
            json!({"topic": &*queue.topic, "brokerName": self.broker_name, "queueId": queue.queue_id});
        let body = json!({"clientId": self.id, "consumerGroup": self.client.group(), "mqSet": [queue]});
        Command::request(code).with_body(body.to_string())
    }
}
