//! `consumerProgress`: consumer offsets and lag.

use std::collections::BTreeSet;

use client::protocol::command::admin::ConsumeStats;
use client::protocol::command::heartbeat::{ConsumeType, MessageModel};
use client::protocol::{names, version};
use client::{Admin, ClientError};
use serde_json::{Value, json};

use crate::command::{AdminCommand, JavaBool};
use crate::context::Context;
use crate::report::{Report, Table};
use crate::time;

/// Options of `consumerProgress`.
#[derive(Debug, clap::Args)]
pub(crate) struct ConsumerProgress {
    /// Show this consumer group, queue by queue
    #[arg(short = 'g', long = "groupName", value_name = "GROUP")]
    group: Option<String>,
    /// Show only this topic
    #[arg(short = 't', long = "topicName", value_name = "TOPIC")]
    topic: Option<String>,
    /// Show which client owns each queue
    #[arg(short = 's', long = "showClientIP", value_name = "true|false", num_args = 0..=1, default_missing_value = "true", default_value = "false")]
    show_client: JavaBool,
    /// Accepted for compatibility, and ignored
    #[arg(short = 'c', long = "cluster", value_name = "CLUSTER", hide = true)]
    cluster: Option<String>,
}

impl AdminCommand for ConsumerProgress {
    const NAME: &'static str = "consumerProgress";
    const ABOUT: &'static str = "Show consumer offsets and lag";
    const EXAMPLES: &'static [&'static str] =
        &["", "-g my_consumers", "-g my_consumers -t TopicTest -s true"];

    async fn run(self, context: &Context) -> anyhow::Result<Report> {
        let admin = context.admin().await?;
        match &self.group {
            Some(group) => group_progress(admin, group, self.topic.as_deref(), self.show_client.0).await,
            None => all_groups(admin, context.is_classic()).await,
        }
    }
}

async fn group_progress(
    admin: &Admin,
    group: &str,
    topic: Option<&str>,
    show_client: bool,
) -> anyhow::Result<Report> {
    let stats = admin.consume_stats(group, topic).await?;
    if topic.is_some() && stats.offset_table.values().all(|offsets| offsets.consumer_offset == 0) {
        // Brokers respond the same way for an unknown group as for one that has consumed nothing.
        ensure_group_exists(admin, group).await?;
    }
    if stats.offset_table.is_empty() {
        // Explain an empty result: the group is either offline or broadcasting.
        let connection = admin.consumer_connection(group).await?;
        if connection.message_model == MessageModel::Broadcasting {
            anyhow::bail!("group {group} is in broadcasting mode, so each member keeps its own offsets");
        }
    }
    let owners = if show_client { owners(admin, group).await? } else { Vec::new() };
    let mut table = Table::new(&[
        ("topic", "Topic"),
        ("brokerName", "Broker"),
        ("queueId", "Queue"),
        ("brokerOffset", "Broker offset"),
        ("consumerOffset", "Consumer offset"),
        ("clientId", "Client"),
        ("diff", "Waiting"),
        ("inflight", "In flight"),
        ("lastTime", "Last consumed"),
    ]);
    for (queue, offsets) in &stats.offset_table {
        let owner = owners.iter().find(|(owned, _)| owned == queue).map(|(_, client)| client);
        table.push(vec![
            json!(queue.topic),
            json!(queue.broker_name),
            json!(queue.queue_id),
            json!(offsets.broker_offset),
            json!(offsets.consumer_offset),
            json!(owner),
            json!(offsets.broker_offset - offsets.consumer_offset),
            json!(offsets.pull_offset - offsets.consumer_offset),
            json!(time::format_or_empty(offsets.last_timestamp)),
        ]);
    }
    let total = json!({
        "consumeTps": (stats.consume_tps * 100.0).round() / 100.0,
        "diffTotal": total_lag(&stats),
        "inflightTotal": stats.offset_table.values().map(|offsets| offsets.pull_offset - offsets.consumer_offset).sum::<i64>(),
    });
    Ok(Report::Sections(vec![("queues", Report::Table(table)), ("total", Report::fields(total))]))
}

/// Fails if the consumer group does not exist on any broker.
async fn ensure_group_exists(admin: &Admin, group: &str) -> anyhow::Result<()> {
    for data in admin.cluster_info().await?.broker_addr_table.values() {
        let Some(addr) = data.leader_addr() else { continue };
        if admin.group_configs_at(addr).await?.subscription_group_table.contains_key(group) {
            return Ok(());
        }
    }
    anyhow::bail!("consumer group {group} does not exist on any broker")
}

fn total_lag(stats: &ConsumeStats) -> i64 {
    stats.offset_table.values().map(|offsets| offsets.broker_offset - offsets.consumer_offset).sum()
}

/// The owner of each queue, as reported by the clients.
async fn owners(
    admin: &Admin,
    group: &str,
) -> anyhow::Result<Vec<(client::protocol::route::MessageQueue, String)>> {
    let mut owners = Vec::new();
    for connection in admin.consumer_connection(group).await?.connection_set {
        // Skip clients that do not respond.
        let Ok(info) = admin.consumer_running_info(group, &connection.client_id, false).await else {
            continue;
        };
        let Ok(info) = client::protocol::json::parse(&info) else { continue };
        let queues = info.get("mqTable").and_then(Value::as_object).into_iter().flatten();
        owners.extend(queues.filter_map(|(queue, _)| {
            let queue = client::protocol::json::from_slice(queue.as_bytes()).ok()?;
            Some((queue, connection.client_id.clone()))
        }));
    }
    Ok(owners)
}

/// The groups that have retry topics. RocketMQ's `mqadmin` mistakes a pop's `GROUP+TOPIC` for another group.
fn groups_of(topics: &[String], is_classic: bool) -> BTreeSet<&str> {
    let groups = topics.iter().filter_map(|topic| match names::parts_of_pop_retry_topic(topic) {
        Some((group, _)) if !is_classic => Some(group),
        _ => names::group_of_retry_topic(topic),
    });
    groups.collect()
}

async fn all_groups(admin: &Admin, is_classic: bool) -> anyhow::Result<Report> {
    let mut table = Table::new(&[
        ("group", "Group"),
        ("count", "Members"),
        ("version", "Version"),
        ("type", "Type"),
        ("model", "Model"),
        ("tps", "Consumed/s"),
        ("diffTotal", "Waiting"),
    ]);
    let topics = admin.topics().await?;
    for group in groups_of(&topics, is_classic) {
        let stats = match admin.consume_stats(group, None).await {
            Ok(stats) => stats,
            Err(ClientError::Refused { .. }) => ConsumeStats::default(), // no offsets yet
            Err(error) => return Err(error.into()),
        };
        let (count, version_name, kind, model) = match admin.consumer_connection(group).await {
            Ok(connection) => {
                let version_name = connection
                    .connection_set
                    .iter()
                    .map(|client| client.version)
                    .min()
                    .and_then(version::name);
                let kind = match connection.consume_type {
                    ConsumeType::ConsumeActively => "PULL",
                    ConsumeType::ConsumePassively => "PUSH",
                    ConsumeType::ConsumePop => "POP",
                };
                (
                    connection.connection_set.len(),
                    json!(version_name),
                    json!(kind),
                    json!(connection.message_model.name()),
                )
            }
            Err(ClientError::Refused { .. }) => (0, json!("OFFLINE"), Value::Null, Value::Null),
            Err(error) => return Err(error.into()),
        };
        let tps = (stats.consume_tps * 100.0).round() / 100.0;
        table.push(vec![
            json!(group),
            json!(count),
            version_name,
            kind,
            model,
            json!(tps),
            json!(total_lag(&stats)),
        ]);
    }
    Ok(Report::Table(table))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pop_retry_topic_belongs_to_its_group() {
        let topics = ["T", "%RETRY%b+T", "%RETRY%a+T", "%RETRY%a", "%DLQ%c"].map(str::to_owned);
        assert_eq!(Vec::from_iter(groups_of(&topics, false)), ["a", "b"]);
        assert_eq!(Vec::from_iter(groups_of(&topics, true)), ["a", "a+T", "b+T"]);
    }
}
