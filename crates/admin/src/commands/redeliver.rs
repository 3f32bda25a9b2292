//! Redelivery of a stored message, either directly to one consumer or by resending it to its topic.

use anyhow::{Context as _, bail};
use client::protocol::json;
use client::{Admin, Message, Producer, ReceivedMessage};
use serde_json::Value;

use super::send_message::sent;
use crate::context::Context;
use crate::report::Report;

/// The producer group for resent messages.
const RESEND_GROUP: &str = "ReSendMsgById";

/// Options that select the consumer to deliver the message to.
#[derive(Debug, clap::Args)]
pub(super) struct PushTarget {
    /// Deliver the message directly to a member of this consumer group; requires -d
    #[arg(short = 'g', long = "consumerGroup", value_name = "GROUP", requires = "client")]
    group: Option<String>,
    /// Client id of that member, as listed by consumerConnection
    #[arg(short = 'd', long = "clientId", value_name = "ID", requires = "group")]
    client: Option<String>,
}

impl PushTarget {
    /// Group and client id.
    pub(super) fn member(&self) -> Option<(&str, &str)> {
        self.group.as_deref().zip(self.client.as_deref())
    }
}

/// Has one member of a group consume the message, and reports its result.
pub(super) async fn push(
    admin: &Admin,
    group: &str,
    client: &str,
    message: &ReceivedMessage,
) -> anyhow::Result<Report> {
    let info = admin.consumer_running_info(group, client, false).await?;
    let info = json::parse(&info).context("the client's running info is not valid JSON")?;
    let kind = info["properties"]["PROP_CONSUME_TYPE"].as_str().unwrap_or_default();
    if kind != "CONSUME_PASSIVELY" {
        bail!("{client} is not a push consumer, so a message cannot be delivered to it directly");
    }
    let result = admin.consume_directly(group, client, message).await?;
    let mut result = json::parse(&result).context("the client's response is not valid JSON")?;
    if let Value::Object(fields) = &mut result {
        fields.insert("msgId".to_owned(), message.msg_id().into());
        fields.insert("clientId".to_owned(), client.into());
    }
    Ok(Report::fields(result))
}

/// Resends the message to its topic unchanged, including its properties and unique key.
pub(super) async fn resend(context: &Context, message: &ReceivedMessage) -> anyhow::Result<Report> {
    let copy = Message {
        topic: message.topic.clone(),
        body: message.body.clone(),
        flag: message.flag,
        properties: message.properties.clone(),
    };
    let producer = Producer::builder(RESEND_GROUP, context.config())
        .credentials(context.credentials())
        .heartbeats(false)
        .start()
        .await?;
    let result = producer.send(copy).await;
    producer.shutdown().await;
    Ok(sent(&result?))
}
