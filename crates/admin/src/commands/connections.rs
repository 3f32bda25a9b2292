//! `consumerConnection`, `producerConnection` and `producer`: list connected clients.

use client::protocol::command::admin::Connection;
use client::protocol::version;
use serde_json::json;

use crate::command::AdminCommand;
use crate::context::Context;
use crate::report::{Report, Table};
use crate::time;

/// Options of `consumerConnection`.
#[derive(Debug, clap::Args)]
pub(crate) struct ConsumerConnection {
    /// Consumer group
    #[arg(short = 'g', long = "consumerGroup", value_name = "GROUP")]
    group: String,
    /// Query only this broker, as host:port
    #[arg(short = 'b', long = "brokerAddr", value_name = "ADDR")]
    broker: Option<String>,
}

impl AdminCommand for ConsumerConnection {
    const NAME: &'static str = "consumerConnection";
    const ABOUT: &'static str = "List a consumer group's members and subscriptions";
    const EXAMPLES: &'static [&'static str] = &["-g my_consumers", "-g my_consumers -b 127.0.0.1:30911"];

    async fn run(self, context: &Context) -> anyhow::Result<Report> {
        let admin = context.admin().await?;
        let connection = match &self.broker {
            Some(addr) => admin.consumer_connection_at(addr, &self.group).await?,
            None => admin.consumer_connection(&self.group).await?,
        };
        let mut subscriptions = Table::new(&[("topic", "Topic"), ("subExpression", "Expression")]);
        for (topic, data) in &connection.subscription_table {
            subscriptions.push(vec![json!(topic), json!(data.expression())]);
        }
        let kind = json!({
            "consumeType": connection.consume_type.name(),
            "messageModel": connection.message_model.name(),
            "consumeFromWhere": connection.consume_from_where.name(),
        });
        Ok(Report::Sections(vec![
            ("connections", members(&connection.connection_set)),
            ("subscriptions", Report::Table(subscriptions)),
            ("group", Report::fields(kind)),
        ]))
    }
}

/// Options of `producerConnection`.
#[derive(Debug, clap::Args)]
pub(crate) struct ProducerConnection {
    /// Producer group
    #[arg(short = 'g', long = "producerGroup", value_name = "GROUP")]
    group: String,
    /// A topic that the group sends to
    #[arg(short = 't', long = "topic", value_name = "TOPIC")]
    topic: String,
}

impl AdminCommand for ProducerConnection {
    const NAME: &'static str = "producerConnection";
    const ABOUT: &'static str = "List a producer group's members";
    const EXAMPLES: &'static [&'static str] = &["-g my_producers -t TopicTest"];

    async fn run(self, context: &Context) -> anyhow::Result<Report> {
        let connection = context.admin().await?.producer_connection(&self.group, &self.topic).await?;
        Ok(members(&connection.connection_set))
    }
}

/// Options of `producer`.
#[derive(Debug, clap::Args)]
pub(crate) struct Producers {
    /// Broker address, as host:port
    #[arg(short = 'b', long = "broker", value_name = "ADDR")]
    broker: String,
}

impl AdminCommand for Producers {
    const NAME: &'static str = "producer";
    const ABOUT: &'static str = "List the producers connected to a broker";
    const EXAMPLES: &'static [&'static str] = &["-b 127.0.0.1:30911"];

    async fn run(self, context: &Context) -> anyhow::Result<Report> {
        let table = context.admin().await?.producers_at(&self.broker).await?;
        let mut rows = Table::new(&[
            ("producerGroup", "Group"),
            ("clientId", "Client"),
            ("remoteIP", "Address"),
            ("language", "Language"),
            ("version", "Version"),
            ("lastUpdated", "Last heard"),
        ]);
        for (group, producers) in &table.data {
            for client in producers {
                rows.push(vec![
                    json!(group),
                    json!(client.client_id),
                    json!(client.remote_ip.trim_start_matches('/')),
                    json!(client.language),
                    json!(version_name(client.version)),
                    json!(time::format_or_empty(client.last_update_timestamp)),
                ]);
            }
        }
        Ok(Report::Table(rows))
    }
}

fn members(connections: &[Connection]) -> Report {
    let mut table = Table::new(&[
        ("clientId", "Client"),
        ("clientAddr", "Address"),
        ("language", "Language"),
        ("version", "Version"),
    ]);
    for client in connections {
        table.push(vec![
            json!(client.client_id),
            json!(client.client_addr),
            json!(client.language),
            json!(version_name(client.version)),
        ]);
    }
    Report::Table(table)
}

fn version_name(number: i32) -> String {
    version::name(number).map_or_else(|| number.to_string(), str::to_owned)
}
