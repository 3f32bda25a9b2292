//! Locks on queues, as consumers take them that consume in order.

use std::time::Duration;

use anyhow::{Context, Result, bail};
use protocol::{Command, RequestCode, ResponseCode};
use serde_json::{Value, json};

use super::{Queue, RawClient};
use crate::outcome::{Outcome, of_mutation};

/// One member of a consumer group, with connections of its own.
#[derive(Clone)]
pub struct Member {
    /// Its connections.
    pub client: RawClient,
    /// Its client id.
    pub id: String,
    /// How it names the broker group in what it locks.
    pub broker_name: String,
}

impl Member {
    /// Tells a broker that it is there, and for which group it consumes.
    ///
    /// # Errors
    /// No answer, or one with another code than success.
    pub async fn announce(&self, addr: &str, within: Duration) -> Result<()> {
        let consumer = json!({
            "groupName": self.client.group(),
            "consumeType": "CONSUME_PASSIVELY",
            "messageModel": "CLUSTERING",
            "consumeFromWhere": "CONSUME_FROM_FIRST_OFFSET",
            "subscriptionDataSet": [],
            "unitMode": false,
        });
        let body = json!({"clientID": self.id, "producerDataSet": [], "consumerDataSet": [consumer]});
        let beat = Command::request(RequestCode::HEART_BEAT).with_body(body.to_string());
        self.client.ask(addr, beat, within).await.map(drop)
    }

    /// Takes or renews the lock on a queue: whether it is this member's now.
    ///
    /// # Errors
    /// No answer, or one that says neither. The lock may be taken then.
    pub async fn lock(&self, addr: &str, queue: &Queue, within: Duration) -> Result<bool> {
        let reply = self.client.call(addr, self.request(RequestCode::LOCK_BATCH_MQ, queue), within).await?;
        if reply.code != ResponseCode::SUCCESS {
            bail!("code {} {}", reply.code, reply.remark.unwrap_or_default());
        }
        let locked: Value = serde_json::from_slice(&reply.body).context("locked queues")?;
        let held = locked.get("lockOKMQSet").and_then(Value::as_array).context("no lockOKMQSet")?;
        Ok(!held.is_empty())
    }

    /// Gives the lock on a queue back.
    pub async fn unlock(&self, addr: &str, queue: &Queue, within: Duration) -> Outcome {
        of_mutation(&self.client.call(addr, self.request(RequestCode::UNLOCK_BATCH_MQ, queue), within).await)
    }

    fn request(&self, code: i32, queue: &Queue) -> Command {
        let queue =
            json!({"topic": &*queue.topic, "brokerName": self.broker_name, "queueId": queue.queue_id});
        let body = json!({"clientId": self.id, "consumerGroup": self.client.group(), "mqSet": [queue]});
        Command::request(code).with_body(body.to_string())
    }
}
