//! `exportMetrics`: writes a cluster's traffic and client versions to a file.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;

use client::protocol::command::admin::SubscriptionGroupWrapper;
use client::protocol::{VERSION, names, version};
use client::{Admin, ClientError};
use serde_json::{Map, Value, json};

use super::super::broker_config::properties;
use super::super::stats_all::day_sum;
use super::{DIR_DEFAULT, user_groups, user_topics, write};
use crate::absent;
use crate::command::AdminCommand;
use crate::context::Context;
use crate::report::Report;

/// Options of `exportMetrics`.
#[derive(Debug, clap::Args)]
pub(crate) struct ExportMetrics {
    /// Cluster name
    #[arg(short = 'c', long = "clusterName", value_name = "CLUSTER")]
    cluster: String,
    /// Directory for metrics.json; created if missing
    #[arg(short = 'f', long = "filePath", value_name = "DIR", default_value = DIR_DEFAULT)]
    dir: PathBuf,
}

impl AdminCommand for ExportMetrics {
    const NAME: &'static str = "exportMetrics";
    const ABOUT: &'static str = "Export traffic and client statistics as JSON";
    const EXAMPLES: &'static [&'static str] = &["-c RaftCluster", "-c RaftCluster -f /tmp/export"];

    async fn run(self, context: &Context) -> anyhow::Result<Report> {
        let admin = context.admin().await?;
        let mut total = Traffic::default();
        let mut report = Map::new();
        for (name, addr) in admin.leaders_of_cluster(&self.cluster).await? {
            let stats = admin.runtime_info_at(&addr).await?;
            let config = properties(&admin.broker_config_at(&addr).await?);
            let groups = user_groups(admin, &addr).await?;
            let topics = user_topics(admin, &addr, false).await?.topic_config_table.len();
            let traffic = Traffic::query(admin, &addr, &stats).await?;
            total.add(&traffic);
            let stat = |name: &str| stats.get(name).map_or(Value::Null, |value| json!(value));
            let cpus = config.get("clientCallbackExecutorThreads").cloned().unwrap_or_default();
            let entry = json!({
                "runtimeEnv": without_nulls(json!({"cpuNum": cpus, "totalMemKBytes": stat("totalMemKBytes")})),
                "runtimeQuota": {
                    "diskRatio": without_nulls(json!({
                        "commitLogDiskRatio": stat("commitLogDiskRatio"),
                        "consumeQueueDiskRatio": stat("consumeQueueDiskRatio"),
                    })),
                    "tps": traffic.tps(),
                    "oneDayNum": traffic.one_day(),
                    "messageAverageSize": stat("putMessageAverageSize"),
                    "topicSize": topics,
                    "groupSize": groups.subscription_group_table.len(),
                },
                "runtimeVersion": {
                    "rocketmqVersion": version::name(VERSION),
                    "clientInfo": clients(admin, &groups).await,
                },
            });
            report.insert(name, entry);
        }
        let content = json!({
            "evaluateReport": report,
            "totalData": {"totalTps": total.total_tps(), "totalOneDayNum": total.one_day()},
        });
        write(context, &self.dir, "metrics.json", &content)
    }
}

/// Omits unknown values, as RocketMQ's tool does.
fn without_nulls(mut stats: Value) -> Value {
    if let Value::Object(stats) = &mut stats {
        stats.retain(|_, value| !value.is_null());
    }
    stats
}

/// Messages per second, and totals for the last full day.
#[derive(Debug, Default)]
struct Traffic {
    in_tps: f64,
    out_tps: f64,
    half_tps: f64,
    delayed_tps: f64,
    day_in: i64,
    day_out: i64,
    day_half: i64,
    day_delayed: i64,
}

impl Traffic {
    async fn query(admin: &Admin, addr: &str, stats: &BTreeMap<String, String>) -> Result<Self, ClientError> {
        let tps = |names: [&str; 2]| {
            let rates = names.iter().find_map(|name| stats.get(*name)).map_or("", String::as_str);
            rates.split(' ').next().and_then(|rate| rate.parse().ok()).unwrap_or(0.0)
        };
        let number = |name: &str| stats.get(name).and_then(|text| text.parse::<i64>().ok()).unwrap_or(0);
        let day = |prefix: &str| {
            number(&format!("{prefix}TotalTodayMorning")) - number(&format!("{prefix}TotalYesterdayMorning"))
        };
        let (half_tps, day_half) = topic_traffic(admin, addr, names::HALF_TOPIC).await?;
        let (delayed_tps, day_delayed) = topic_traffic(admin, addr, names::SCHEDULE_TOPIC).await?;
        Ok(Self {
            in_tps: tps(["putTps", "putTps"]),
            out_tps: tps(["getTransferredTps", "getTransferedTps"]),
            half_tps,
            delayed_tps,
            day_in: day("msgPut"),
            day_out: day("msgGet"),
            day_half,
            day_delayed,
        })
    }

    fn add(&mut self, other: &Self) {
        self.in_tps += other.in_tps;
        self.out_tps += other.out_tps;
        self.half_tps += other.half_tps;
        self.delayed_tps += other.delayed_tps;
        self.day_in += other.day_in;
        self.day_out += other.day_out;
        self.day_half += other.day_half;
        self.day_delayed += other.day_delayed;
    }

    fn tps(&self) -> Value {
        json!({
            "normalInTps": self.in_tps,
            "normalOutTps": self.out_tps,
            "transInTps": self.half_tps,
            "scheduleInTps": self.delayed_tps,
        })
    }

    fn total_tps(&self) -> Value {
        json!({
            "totalNormalInTps": self.in_tps,
            "totalNormalOutTps": self.out_tps,
            "totalTransInTps": self.half_tps,
            "totalScheduleInTps": self.delayed_tps,
        })
    }

    fn one_day(&self) -> Value {
        json!({
            "normalOneDayInNum": self.day_in,
            "normalOneDayOutNum": self.day_out,
            "transOneDayInNum": self.day_half,
            "scheduleOneDayInNum": self.day_delayed,
        })
    }
}

/// The rate and daily total of messages written to a system topic.
async fn topic_traffic(admin: &Admin, addr: &str, topic: &str) -> Result<(f64, i64), ClientError> {
    let data = absent::or_default(admin.broker_stats_at(addr, "TOPIC_PUT_NUMS", topic).await)?;
    Ok((data.stats_minute.tps, day_sum(&data)))
}

/// The language and version of every member of these groups.
async fn clients(admin: &Admin, groups: &SubscriptionGroupWrapper) -> BTreeSet<String> {
    let mut clients = BTreeSet::new();
    for group in groups.subscription_group_table.keys() {
        // A group that is offline, or was never online, has no clients.
        let Ok(connection) = admin.consumer_connection(group).await else { continue };
        clients.extend(connection.connection_set.iter().map(|one| {
            let release = version::name(one.version).map_or_else(|| one.version.to_string(), str::to_owned);
            format!("{}%{release}", one.language)
        }));
    }
    clients
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn traffic_adds_up() {
        let one = Traffic { in_tps: 1.5, day_in: 3, ..Traffic::default() };
        let mut total = Traffic::default();
        total.add(&one);
        total.add(&one);
        assert_eq!(total.total_tps()["totalNormalInTps"], json!(3.0));
        assert_eq!(total.one_day()["normalOneDayInNum"], json!(6));
    }

    #[test]
    fn null_values_are_omitted() {
        assert_eq!(without_nulls(json!({"a": null, "b": "1"})), json!({"b": "1"}));
    }
}
