//! `clusterList`: lists every node with its load.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::bail;
use client::ClientError;
use serde_json::{Value, json};

use super::leader::http_addr;
use super::survey;
use crate::command::AdminCommand;
use crate::context::Context;
use crate::report::{Report, Table};
use crate::terminal::print_error;

/// Options of `clusterList`.
#[derive(Debug, clap::Args)]
pub(crate) struct ClusterList {
    /// Show only this cluster
    #[arg(short = 'c', long = "clusterName", value_name = "CLUSTER")]
    cluster: Option<String>,
    /// Show message totals for yesterday and today instead of the load
    #[arg(short = 'm', long = "moreStats")]
    more: bool,
    /// Repeat every SECONDS until interrupted
    #[arg(short = 'i', long = "interval", value_name = "SECONDS")]
    interval: Option<u64>,
}

impl AdminCommand for ClusterList {
    const NAME: &'static str = "clusterList";
    const ABOUT: &'static str = "List the nodes of every cluster, with their load";
    const EXAMPLES: &'static [&'static str] = &["", "-c RaftCluster", "-m", "-i 5", "--json"];

    async fn run(self, context: &Context) -> anyhow::Result<Report> {
        let (report, nodes) = self.list(context).await?;
        context.note_group_addresses();
        if self.interval.is_some() {
            // There is no exit status to report here; each round shows the missing nodes.
            return context.repeat(self.interval, async || Ok(self.list(context).await?.0)).await;
        }
        let missing = missing(&nodes);
        if missing.is_empty() {
            return Ok(report);
        }
        context.print(&report)?;
        let missing = format!("unreachable: {}", missing.join("; "));
        if context.is_classic() {
            // RocketMQ's tool succeeds in this case, and scripts rely on that.
            print_error(&format!("mqadmin: {missing}"));
            return Ok(Report::Empty);
        }
        bail!(missing)
    }
}

impl ClusterList {
    async fn list(&self, context: &Context) -> anyhow::Result<(Report, Vec<Value>)> {
        let admin = context.admin().await?;
        let info = admin.cluster_info().await?;
        if let Some(cluster) =
            self.cluster.as_ref().filter(|cluster| !info.cluster_addr_table.contains_key(*cluster))
        {
            return Err(ClientError::NoCluster { cluster: cluster.clone() }.into());
        }
        let selected = |cluster: &&String| self.cluster.as_ref().is_none_or(|selected| selected == *cluster);
        let mut nodes = Vec::new();
        for cluster in info.cluster_addr_table.keys().filter(selected) {
            let registered = admin.nodes_of_cluster(cluster).await?;
            let addrs: BTreeSet<String> = registered.iter().map(|(_, _, addr)| addr.clone()).collect();
            let http = registered
                .iter()
                .filter(|(name, ..)| !admin.group_addresses_in_use().contains_key(name))
                .filter_map(|(name, _, addr)| Some((http_addr(addr, "").ok()?, name.clone())));
            let absent = survey::unregistered(context, &http.collect::<Vec<_>>(), &addrs).await;
            let broker_name = registered.first().map(|(name, _, _)| name.clone());
            for (name, id, addr) in registered {
                // A node that does not respond still gets a row.
                let stats = admin.runtime_info_at(&addr).await;
                let mut node = json!({"cluster": cluster, "brokerName": name, "brokerId": id, "addr": addr});
                let fields = match (stats, self.more) {
                    (Ok(stats), false) => load(&stats, context.now_ms()),
                    (Ok(stats), true) => totals(&stats),
                    (Err(error), _) => json!({"error": error.to_string(), "code": error.code()}),
                };
                for (name, field) in fields.as_object().into_iter().flatten() {
                    node[name] = field.clone();
                }
                nodes.push(node);
            }
            for (addr, (node, cause)) in absent {
                let cause = if cause.is_empty() { "not registered".to_owned() } else { cause };
                nodes.push(json!({"cluster": cluster, "brokerName": broker_name, "brokerId": null, "node": node, "addr": addr, "error": cause}));
            }
        }
        let table = if self.more { totals_table(&nodes) } else { load_table(&nodes) };
        let report = Report::WithJson(Box::new(Report::Table(table)), Value::Array(nodes.clone()));
        Ok((report, nodes))
    }
}

/// Every node that is dead, paused or unreachable, with the cause.
fn missing(nodes: &[Value]) -> Vec<String> {
    let describe = |node: &Value| {
        let cause = node["error"].as_str()?;
        let addr = node["addr"].as_str().unwrap_or_default();
        Some(match node["node"].as_str() {
            Some(name) => format!("{name} at {addr}: {cause}"),
            None => format!("{addr}: {cause}"),
        })
    };
    nodes.iter().filter_map(describe).collect()
}

fn load_table(nodes: &[Value]) -> Table {
    let mut table = Table::new(&[
        ("cluster", "Cluster"),
        ("brokerName", "Broker"),
        ("brokerId", "Id"),
        ("addr", "Address"),
        ("version", "Version"),
        ("role", "Role"),
        ("inTps", "In/s (queue)"),
        ("outTps", "Out/s (queue)"),
        ("earliestMessageHours", "Keeps h"),
        ("diskRatio", "Disk"),
        ("active", "Active"),
    ]);
    for node in nodes {
        let field = |name: &str| node[name].clone();
        let load = |tps: &str, queue: &str| {
            let queued = &node[format!("{queue}QueueSize")];
            let head_ms = &node[format!("{queue}QueueHeadWaitMs")];
            node[tps].as_f64().map(|tps| format!("{tps:.1} ({queued}, {head_ms} ms)"))
        };
        let failure = if node["code"].is_null() { "no response" } else { "refused" };
        table.push(vec![
            field("cluster"),
            field("brokerName"),
            field("brokerId"),
            field("addr"),
            if node["error"].is_null() { field("version") } else { json!(failure) },
            field("role"),
            json!(load("inTps", "send")),
            json!(load("outTps", "pull")),
            field("earliestMessageHours"),
            json!(node["diskRatio"].as_f64().map(|ratio| format!("{:.1} %", ratio * 100.0))),
            field("active"),
        ]);
    }
    table
}

fn totals_table(nodes: &[Value]) -> Table {
    let mut table = Table::new(&[
        ("cluster", "Cluster"),
        ("brokerName", "Broker"),
        ("brokerId", "Id"),
        ("addr", "Address"),
        ("inTotalYesterday", "In yesterday"),
        ("outTotalYesterday", "Out yesterday"),
        ("inTotalToday", "In today"),
        ("outTotalToday", "Out today"),
        ("error", "Error"),
    ]);
    for node in nodes {
        let field = |name: &str| node[name].clone();
        table.push(vec![
            field("cluster"),
            field("brokerName"),
            field("brokerId"),
            field("addr"),
            field("inTotalYesterday"),
            field("outTotalYesterday"),
            field("inTotalToday"),
            field("outTotalToday"),
            field("error"),
        ]);
    }
    table
}

/// Extracts a node's load from its runtime statistics.
fn load(stats: &BTreeMap<String, String>, now_ms: i64) -> Value {
    let text = |name: &str| stats.get(name).map_or("", String::as_str);
    let number = |name: &str| text(name).parse::<i64>().ok();
    // Each value holds rates over 10 s, 1 min and 10 min. RocketMQ releases disagree on the spelling of
    // "Transferred".
    let rate = |names: &[&str]| {
        let rates = names.iter().map(|name| text(name)).find(|text| !text.is_empty()).unwrap_or_default();
        rates.split(' ').next().and_then(|rate| rate.parse::<f64>().ok()).unwrap_or(0.0)
    };
    let earliest_ms = number("earliestMessageTimeStamp").filter(|ms| *ms > 0);
    let hours = earliest_ms.map(|ms| ((now_ms - ms).max(0) as f64 / 360_000.0).round() / 10.0);
    json!({
        "version": text("brokerVersionDesc"),
        "role": text("raftRole"),
        "inTps": rate(&["putTps"]),
        "sendQueueSize": number("sendThreadPoolQueueSize"),
        "sendQueueHeadWaitMs": number("sendThreadPoolQueueHeadWaitTimeMills"),
        "outTps": rate(&["getTransferredTps", "getTransferedTps"]),
        "pullQueueSize": number("pullThreadPoolQueueSize"),
        "pullQueueHeadWaitMs": number("pullThreadPoolQueueHeadWaitTimeMills"),
        "ackQueueSize": number("ackThreadPoolQueueSize"),
        "ackQueueHeadWaitMs": number("ackThreadPoolQueueHeadWaitTimeMills"),
        "pageCacheLockMs": number("pageCacheLockTimeMills").unwrap_or(0),
        "earliestMessageHours": hours,
        "diskRatio": text("commitLogDiskRatio").parse::<f64>().ok(),
        "active": text("brokerActive") == "true",
    })
}

/// Message totals for yesterday and today.
fn totals(stats: &BTreeMap<String, String>) -> Value {
    let number = |name: &str| stats.get(name).and_then(|text| text.parse::<i64>().ok()).unwrap_or(0);
    let day = |prefix: &str| {
        let today = number(&format!("{prefix}TotalTodayMorning"));
        (
            today - number(&format!("{prefix}TotalYesterdayMorning")),
            number(&format!("{prefix}TotalTodayNow")) - today,
        )
    };
    let ((in_yesterday, in_today), (out_yesterday, out_today)) = (day("msgPut"), day("msgGet"));
    json!({
        "inTotalYesterday": in_yesterday,
        "outTotalYesterday": out_yesterday,
        "inTotalToday": in_today,
        "outTotalToday": out_today,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_that_does_not_answer_has_a_row() {
        let nodes = [json!({"error": "refused", "addr": "a:1"})];
        assert!(Report::Table(load_table(&nodes)).to_text().contains("no response"));
        assert!(Report::Table(totals_table(&nodes)).to_text().contains("refused"));
    }

    #[test]
    fn missing_nodes_are_reported_with_the_cause() {
        let nodes = [
            json!({"addr": "a:1", "brokerId": 0}),
            json!({"addr": "a:2", "brokerId": 2, "error": "no answer within 3s"}),
            json!({"addr": "a:3", "node": "n2", "error": "nothing listens at a:3"}),
        ];
        assert_eq!(missing(&nodes), ["a:2: no answer within 3s", "n2 at a:3: nothing listens at a:3"]);
        assert_eq!(missing(&nodes[..1]), [""; 0]);
    }

    #[test]
    fn load_accepts_both_spellings() {
        for name in ["getTransferredTps", "getTransferedTps"] {
            let stats = BTreeMap::from([
                (name.to_owned(), "12.34 5.0 1.0".to_owned()),
                ("pullThreadPoolQueueSize".to_owned(), "3".to_owned()),
            ]);
            let node = load(&stats, 0);
            assert_eq!((&node["outTps"], &node["pullQueueSize"]), (&json!(12.34), &json!(3)));
        }
    }
}
