//! `statsAll`: the traffic of every topic.

use client::protocol::command::admin::BrokerStatsData;
use client::protocol::names;
use client::{Admin, ClientError};
use serde_json::{Value, json};

use super::disk_usage::topic_size;
use crate::absent;
use crate::command::AdminCommand;
use crate::context::Context;
use crate::report::{Report, Table};

/// Options of `statsAll`.
#[derive(Debug, clap::Args)]
pub(crate) struct StatsAll {
    /// Show only topics with traffic
    #[arg(short = 'a', long = "activeTopic")]
    active: bool,
    /// Show only this topic
    #[arg(short = 't', long = "topic", value_name = "TOPIC")]
    topic: Option<String>,
}

impl AdminCommand for StatsAll {
    const NAME: &'static str = "statsAll";
    const ABOUT: &'static str = "Show traffic and lag by topic and consumer group";
    const EXAMPLES: &'static [&'static str] = &["", "-a", "-t TopicTest"];

    async fn run(self, context: &Context) -> anyhow::Result<Report> {
        let admin = context.admin().await?;
        let mut table = Table::new(&[
            ("topic", "Topic"),
            ("consumerGroup", "Consumer group"),
            ("accumulation", "Waiting"),
            ("inTps", "In/s"),
            ("outTps", "Out/s"),
            ("inMsg24Hour", "In, 24 h"),
            ("outMsg24Hour", "Out, 24 h"),
            ("bytes", "Bytes"),
            ("bytesPerSecond", "Bytes/s"),
        ]);
        let mut topics = admin.topics().await?;
        topics.sort();
        topics.retain(|topic| match &self.topic {
            Some(selected) => topic == selected,
            None => !topic.starts_with(names::RETRY_PREFIX) && !topic.starts_with(names::DLQ_PREFIX),
        });
        for topic in topics {
            let incoming = sum(admin, &topic, "TOPIC_PUT_NUMS", &topic).await?;
            let leaders = if context.is_classic() {
                Vec::new()
            } else {
                admin.leaders_of_topic(&topic).await?.into_iter().map(|(_, addr)| addr).collect()
            };
            let [bytes, rate] = topic_size(admin, &leaders, &topic).await;
            let groups = absent::or_default(admin.groups_of_topic(&topic).await)?;
            if groups.is_empty() && (!self.active || incoming.day > 0) {
                table.push(vec![
                    json!(topic),
                    Value::Null,
                    json!(0),
                    json!(incoming.tps()),
                    json!(0.0),
                    json!(incoming.day),
                    json!(0),
                    bytes.clone(),
                    rate.clone(),
                ]);
            }
            for group in groups {
                let outgoing = sum(admin, &topic, "GROUP_GET_NUMS", &format!("{topic}@{group}")).await?;
                if self.active && incoming.day == 0 && outgoing.day == 0 {
                    continue;
                }
                let stats = absent::or_default(admin.consume_stats(&group, Some(&topic)).await)?;
                let lag: i64 = stats
                    .offset_table
                    .values()
                    .map(|offsets| offsets.broker_offset - offsets.consumer_offset)
                    .sum();
                table.push(vec![
                    json!(topic),
                    json!(group),
                    json!(lag.max(0)),
                    json!(incoming.tps()),
                    json!(outgoing.tps()),
                    json!(incoming.day),
                    json!(outgoing.day),
                    bytes.clone(),
                    rate.clone(),
                ]);
            }
        }
        Ok(Report::Table(table))
    }
}

/// One statistic, summed over all broker groups.
#[derive(Default)]
struct StatTotal {
    tps: f64,
    day: i64,
}

impl StatTotal {
    fn tps(&self) -> f64 {
        (self.tps * 100.0).round() / 100.0
    }

    fn add(&mut self, data: &BrokerStatsData) {
        self.tps += data.stats_minute.tps;
        self.day += day_sum(data);
    }
}

/// The total for the last day.
pub(super) fn day_sum(data: &BrokerStatsData) -> i64 {
    // A recently started broker has no data for the longer windows yet.
    let windows = [&data.stats_day, &data.stats_hour, &data.stats_minute];
    windows.iter().map(|window| window.sum).find(|sum| *sum != 0).unwrap_or(0)
}

async fn sum(admin: &Admin, topic: &str, name: &str, key: &str) -> Result<StatTotal, ClientError> {
    let mut sum = StatTotal::default();
    for (_, addr) in admin.leaders_of_topic(topic).await? {
        sum.add(&absent::or_default(admin.broker_stats_at(&addr, name, key).await)?);
    }
    Ok(sum)
}
