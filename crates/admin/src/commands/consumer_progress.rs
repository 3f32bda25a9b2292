//! `consumerProgress`: consumer offsets and lag.

use std::collections::BTreeSet;
use std::time::Duration;

use client::protocol::command::admin::ConsumeStats;
use client::protocol::command::catalog::QueueOwners;
use client::protocol::command::heartbeat::{ConsumeType, MessageModel};
use client::protocol::{ResponseCode, names, version};
use client::{Admin, ClientError};
use futures_util::future::join_all;
use serde_json::{Value, json};
use tokio::time::timeout;

use super::light_queue;
use crate::absent;
use crate::command::{AdminCommand, JavaBool};
use crate::context::Context;
use crate::report::{Report, Table};
use crate::terminal::print_error;
use crate::time;

/// How long a member has to report its queues.
const MEMBER_TIMEOUT: Duration = Duration::from_secs(3);

/// Options of `consumerProgress`.
#[derive(Debug, clap::Args)]
pub(crate) struct ConsumerProgress {
    /// Show this consumer group, queue by queue
    #[arg(short = 'g', long = "groupName", value_name = "GROUP")]
    group: Option<String>,
    /// Show only this topic
    #[arg(short = 't', long = "topicName", value_name = "TOPIC")]
    topic: Option<String>,
    /// Show which client owns each queue; on by default, except in mqadmin's format
    #[arg(short = 's', long = "showClientIP", value_name = "true|false", num_args = 0..=1, default_missing_value = "true")]
    show_client: Option<JavaBool>,
    /// For a light queue, the cluster or the parent topic to look in; by default, all broker groups
    #[arg(short = 'c', long = "cluster", value_name = "CLUSTER")]
    cluster: Option<String>,
}

impl AdminCommand for ConsumerProgress {
    const NAME: &'static str = "consumerProgress";
    const ABOUT: &'static str = "Show consumer offsets and lag";
    const EXAMPLES: &'static [&'static str] =
        &["", "-g my_consumers", "-g my_consumers -t TopicTest -s true"];

    async fn run(self, context: &Context) -> anyhow::Result<Report> {
        let admin = context.admin().await?;
        let show_client = self.show_client.map_or(!context.is_classic(), |show| show.0);
        match &self.group {
            Some(group) => {
                let topic = self.topic.as_deref();
                let stats = consume_stats(admin, group, topic, self.cluster.as_deref()).await?;
                group_progress(admin, group, topic, &stats, show_client).await
            }
            None => all_groups(admin, context.is_classic()).await,
        }
    }
}

/// Neither a light queue nor a group that only pulls has a route that leads to its offsets.
async fn consume_stats(
    admin: &Admin,
    group: &str,
    topic: Option<&str>,
    cluster: Option<&str>,
) -> anyhow::Result<ConsumeStats> {
    let is_light = match topic {
        Some(topic) => light_queue::is_light(admin, topic).await?,
        None => false,
    };
    let no_route = if is_light {
        None
    } else {
        match admin.consume_stats(group, topic).await {
            Err(error @ ClientError::NoRoute { .. }) if topic.is_none() => Some(error),
            stats => return Ok(stats?),
        }
    };
    let mut all = ConsumeStats::default();
    for addr in light_queue::leaders(admin, cluster).await? {
        let stats = admin.consume_stats_at(&addr, group, topic).await?;
        all.consume_tps += stats.consume_tps;
        all.offset_table.extend(stats.offset_table);
    }
    no_route.filter(|_| all.offset_table.is_empty()).map_or(Ok(all), |error| Err(error.into()))
}

async fn group_progress(
    admin: &Admin,
    group: &str,
    topic: Option<&str>,
    stats: &ConsumeStats,
    show_client: bool,
) -> anyhow::Result<Report> {
    let needs_creation = !group.starts_with(names::LMQ_PREFIX);
    if topic.is_some()
        && needs_creation
        && stats.offset_table.values().all(|offsets| offsets.consumer_offset == 0)
    {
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
    let owners = if show_client { owners(admin, group).await } else { QueueOwners::default() };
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
        let owner = owners.of(queue).first();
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
    if !owners.silent().is_empty() {
        let silent = owners.silent().join(", ");
        print_error(&format!(
            "warning: these members did not answer, and may own the queues without a client: {}",
            silent.escape_debug()
        ));
    }
    let total = json!({
        "consumeTps": (stats.consume_tps * 100.0).round() / 100.0,
        "diffTotal": total_lag(stats),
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
async fn owners(admin: &Admin, group: &str) -> QueueOwners {
    let mut owners = QueueOwners::default();
    let connection = match admin.consumer_connection(group).await {
        Ok(connection) => connection,
        Err(
            ClientError::NoRoute { .. }
            | ClientError::Refused { code: ResponseCode::CONSUMER_NOT_ONLINE, .. },
        ) => return owners,
        Err(error) => {
            print_error(&format!("warning: the queues' owners are unknown: {error}"));
            return owners;
        }
    };
    // Members that pop share all queues.
    let members =
        connection.connection_set.iter().filter(|_| connection.consume_type != ConsumeType::ConsumePop);
    let ids: Vec<_> = members.map(|member| &member.client_id).collect();
    let requests: Vec<_> =
        ids.iter().map(|id| timeout(MEMBER_TIMEOUT, admin.consumer_running_info(group, id, false))).collect();
    for (id, response) in ids.iter().zip(join_all(requests).await) {
        owners.add(id, response.ok().and_then(Result::ok).as_deref());
    }
    owners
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
    let groups = groups_of(&topics, is_classic);
    if groups.is_empty() {
        // Name servers list the topics for anyone, so only a node can say whether the caller may see groups.
        for group in admin.cluster_info().await?.broker_addr_table.values() {
            if let Some(addr) = group.leader_addr() {
                absent::or_default(admin.group_configs_at(addr).await)?;
            }
        }
    }
    for group in groups {
        let stats = absent::or_default(admin.consume_stats(group, None).await)?;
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
            Err(error) if absent::is_absent(&error) => (0, json!("OFFLINE"), Value::Null, Value::Null),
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
