//! The JSON forms of commands and messages.

use std::collections::HashMap;

use anyhow::Result;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use rocketmq::conf::ClientOption;
use rocketmq::model::common::{FilterExpression, FilterType};
use rocketmq::model::message::{MessageBuilder, MessageView};
use serde::Deserialize;
use serde_json::{Value, json};

#[derive(Deserialize)]
pub struct Command {
    pub id: u64,
    #[serde(flatten)]
    pub operation: Operation,
}

#[derive(Deserialize)]
#[serde(tag = "op", rename_all = "snake_case")]
pub enum Operation {
    Producer {
        #[serde(flatten)]
        connection: Connection,
        topics: Vec<String>,
        #[serde(default)]
        transactional: bool,
    },
    Simple {
        #[serde(flatten)]
        connection: Connection,
        #[serde(flatten)]
        subscription: Subscription,
        await_ms: u64,
    },
    Close {
        client: String,
    },
    Send {
        client: String,
        message: Message,
    },
    SendBatch {
        client: String,
        messages: Vec<Message>,
    },
    Prepare {
        client: String,
        message: Message,
        transaction: String,
    },
    Commit {
        transaction: String,
    },
    Rollback {
        transaction: String,
    },
    Receive {
        client: String,
        max: i32,
        invisible_ms: u64,
    },
    Ack {
        client: String,
        delivery: usize,
    },
    #[serde(other)]
    Unsupported,
}

#[derive(Deserialize)]
pub struct Connection {
    pub client: String,
    endpoints: String,
    access_key: Option<String>,
    secret_key: Option<String>,
}

impl Connection {
    pub fn options(&self) -> ClientOption {
        let mut options = ClientOption::default();
        // Unlike the other SDKs, this one separates addresses with commas.
        options.set_access_url(self.endpoints.replace(';', ","));
        if let (Some(access_key), Some(secret_key)) = (&self.access_key, &self.secret_key) {
            options.set_access_key(access_key);
            options.set_secret_key(secret_key);
        }
        options
    }
}

#[derive(Deserialize)]
pub struct Subscription {
    pub group: String,
    pub topic: String,
    filter: String,
    filter_type: String,
}

impl Subscription {
    pub fn filter(&self) -> FilterExpression {
        FilterExpression::new(
            if self.filter_type == "sql" { FilterType::Sql } else { FilterType::Tag },
            &self.filter,
        )
    }
}

#[derive(Deserialize)]
pub struct Message {
    topic: String,
    body: String,
    keys: Vec<String>,
    properties: HashMap<String, String>,
    tag: Option<String>,
    #[serde(rename = "message_group")]
    group: Option<String>,
    deliver_at_ms: Option<u64>,
}

impl Message {
    pub fn builder(self) -> Result<MessageBuilder> {
        let mut builder = MessageBuilder::builder()
            .set_topic(self.topic)
            .set_body(STANDARD.decode(self.body)?)
            .set_keys(self.keys)
            .set_properties(self.properties);
        if let Some(tag) = self.tag {
            builder = builder.set_tag(tag);
        }
        if let Some(group) = self.group {
            builder = builder.set_message_group(group);
        }
        if let Some(ms) = self.deliver_at_ms {
            // The SDK takes only whole seconds. Rounding up ensures that the message is not early.
            builder = builder.set_delivery_timestamp(ms.div_ceil(1000).try_into()?);
        }
        Ok(builder)
    }
}

/// The JSON form of a received message.
pub fn describe(view: &MessageView, number: usize) -> Value {
    json!({
        "delivery": number,
        "message_id": view.message_id(),
        "attempt": view.delivery_attempt(),
        "topic": view.topic(),
        "body": STANDARD.encode(view.body()),
        "keys": view.keys(),
        "properties": view.properties(),
        "tag": view.tag(),
        "message_group": view.message_group(),
        "deliver_at_ms": view.delivery_timestamp().map(|seconds| seconds * 1000),
    })
}
