//! `consumerStatus`: the running info that each member of a consumer group reports.

use std::path::Path;

use client::protocol::json as lenient;
use serde_json::{Map, Value, json};

use super::running_info;
use crate::command::{AdminCommand, JavaBool};
use crate::context::Context;
use crate::file;
use crate::printf::printf;
use crate::report::{Report, Table, plain};
use crate::terminal::print_error;
use crate::time;

/// Options of `consumerStatus`.
#[derive(Debug, clap::Args)]
pub(crate) struct ConsumerStatus {
    /// Consumer group
    #[arg(short = 'g', long = "consumerGroup", value_name = "GROUP")]
    group: String,
    /// Show only this member
    #[arg(short = 'i', long = "clientId", value_name = "ID")]
    client: Option<String>,
    /// Get the member list from this broker, as host:port
    #[arg(short = 'b', long = "brokerAddr", value_name = "ADDR")]
    broker: Option<String>,
    /// Include a thread dump
    #[arg(short = 's', long = "jstack", value_name = "true|false", num_args = 0..=1, default_missing_value = "true", default_value = "false")]
    threads: JavaBool,
}

impl AdminCommand for ConsumerStatus {
    const NAME: &'static str = "consumerStatus";
    const ABOUT: &'static str = "Show the runtime state of a group's consumers";
    const EXAMPLES: &'static [&'static str] = &["-g my_consumers", "-g my_consumers -i 10.0.0.1@4711"];

    async fn run(self, context: &Context) -> anyhow::Result<Report> {
        let admin = context.admin().await?;
        let clients = match &self.client {
            Some(client) => vec![client.clone()],
            None => {
                let connection = match &self.broker {
                    Some(addr) => admin.consumer_connection_at(addr, &self.group).await?,
                    None => admin.consumer_connection(&self.group).await?,
                };
                connection.connection_set.into_iter().map(|connection| connection.client_id).collect()
            }
        };
        let is_single_client = clients.len() == 1;
        let mut all = Map::new();
        for client in clients {
            let info = match admin.consumer_running_info(&self.group, &client, self.threads.0).await {
                Ok(info) => lenient::parse(&info)?,
                Err(error) if is_single_client => return Err(error.into()),
                // Report an unresponsive member instead of failing.
                Err(error) => json!({ "error": error.to_string() }),
            };
            all.insert(client, info);
        }
        let classic = match context.is_classic() {
            true if self.client.is_some() => all.values().map(running_info::text).collect(),
            true => to_files(context, &all)?,
            false => String::new(),
        };
        let report = Report::WithJson(Box::new(report(&all)), Value::Object(all));
        Ok(Report::Classic(Box::new(report), classic))
    }
}

/// Like RocketMQ's tool, writes one file per member into a directory named after the current time, and
/// returns a table of the files.
fn to_files(context: &Context, all: &Map<String, Value>) -> anyhow::Result<String> {
    let now_ms = context.now_ms();
    let format = "%-10s %-40s %-20s %s";
    let mut lines = vec![printf(format, ["#Index", "#ClientId", "#Version", "#ConsumerRunningInfoFile"])];
    let (responsive, unresponsive): (Vec<_>, Vec<_>) =
        all.iter().partition(|(_, info)| info["error"].is_null());
    for (client, info) in unresponsive {
        print_error(&format!("mqadmin: no response from {client}: {}", plain(&info["error"])));
    }
    for (index, (client, info)) in (1..).zip(&responsive) {
        // The client chose its own id, so keep it from escaping the directory.
        let path = format!("{now_ms}/{}", client.replace(['/', '\\'], "_"));
        file::write(context.disk(), Path::new(&path), running_info::text(info))?;
        let version = plain(&info["properties"]["PROP_CLIENT_VERSION"]);
        lines.push(printf(format, [&format!("{index}"), *client, &version, &path]));
    }
    Ok(lines.join("\n") + &running_info::analysis_at(&responsive, now_ms))
}

/// Renders the running info as tables.
fn report(all: &Map<String, Value>) -> Report {
    Report::Sections(vec![
        ("clients", Report::Table(clients(all))),
        ("queues", Report::Table(queues(all))),
        ("topics", Report::Table(topics(all))),
        ("subscriptions", Report::Done(subscription_check(all))),
        ("threads", Report::Done(threads(all))),
    ])
}

fn clients(all: &Map<String, Value>) -> Table {
    let mut table = Table::new(&[
        ("clientId", "Client"),
        ("version", "Version"),
        ("type", "Type"),
        ("orderly", "In order"),
        ("start", "Started"),
        ("subscriptions", "Subscribes"),
        ("error", "Error"),
    ]);
    for (client, info) in all {
        let field = |name: &str| info["properties"][name].clone();
        let start = info["properties"]["PROP_CONSUMER_START_TIMESTAMP"].as_str();
        let start = start.and_then(|text| text.parse().ok()).map(time::format);
        table.push(vec![
            json!(client),
            field("PROP_CLIENT_VERSION"),
            field("PROP_CONSUME_TYPE"),
            field("PROP_CONSUMEORDERLY"),
            json!(start),
            json!(subscriptions(info).join(", ")),
            info["error"].clone(),
        ]);
    }
    table
}

/// Topics with their expressions, sorted.
fn subscriptions(info: &Value) -> Vec<String> {
    let text = |one: &Value, name: &str| one[name].as_str().unwrap_or_default().to_owned();
    let all = info["subscriptionSet"].as_array().into_iter().flatten();
    let mut all: Vec<_> =
        all.map(|one| format!("{}: {}", text(one, "topic"), text(one, "subString"))).collect();
    all.sort();
    all
}

fn queues(all: &Map<String, Value>) -> Table {
    let mut table = Table::new(&[
        ("clientId", "Client"),
        ("topic", "Topic"),
        ("brokerName", "Broker"),
        ("queueId", "Queue"),
        ("commitOffset", "Consumed up to"),
        ("cachedMsgCount", "Waiting in it"),
        ("lastPull", "Last pull"),
        ("lastConsume", "Last consumed"),
    ]);
    for (client, info) in all {
        for (queue, state) in info["mqTable"].as_object().into_iter().flatten() {
            // The key is itself a JSON document.
            let queue = lenient::parse(queue.as_bytes()).unwrap_or_default();
            let timestamp = |name: &str| json!(time::format_or_empty(state[name].as_i64().unwrap_or(0)));
            table.push(vec![
                json!(client),
                queue["topic"].clone(),
                queue["brokerName"].clone(),
                queue["queueId"].clone(),
                state["commitOffset"].clone(),
                state["cachedMsgCount"].clone(),
                timestamp("lastPullTimestamp"),
                timestamp("lastConsumeTimestamp"),
            ]);
        }
    }
    table
}

fn topics(all: &Map<String, Value>) -> Table {
    let mut table = Table::new(&[
        ("clientId", "Client"),
        ("topic", "Topic"),
        ("pullRT", "Pull ms"),
        ("pullTPS", "Pulled/s"),
        ("consumeRT", "Consume ms"),
        ("consumeOKTPS", "Consumed/s"),
        ("consumeFailedTPS", "Failed/s"),
        ("consumeFailedMsgs", "Failed"),
    ]);
    for (client, info) in all {
        for (topic, status) in info["statusTable"].as_object().into_iter().flatten() {
            let field = |name: &str| status[name].clone();
            table.push(vec![
                json!(client),
                json!(topic),
                field("pullRT"),
                field("pullTPS"),
                field("consumeRT"),
                field("consumeOKTPS"),
                field("consumeFailedTPS"),
                field("consumeFailedMsgs"),
            ]);
        }
    }
    table
}

/// Warns if the members' subscriptions differ, because they then take messages from each other.
fn subscription_check(all: &Map<String, Value>) -> String {
    let mut responsive = all.values().filter(|info| info["error"].is_null()).map(subscriptions);
    match responsive.next() {
        Some(first) if responsive.any(|other| other != first) => {
            "WARNING: the members of this group have different subscriptions".to_owned()
        }
        _ => "All members have the same subscriptions.".to_owned(),
    }
}

fn threads(all: &Map<String, Value>) -> String {
    let stack = |(client, info): (&String, &Value)| Some(format!("{client}\n{}", info["jstack"].as_str()?));
    all.iter().filter_map(stack).collect::<Vec<_>>().join("\n\n")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn members_that_disagree_are_warned_about() {
        let member = |tags: &str| json!({"subscriptionSet": [{"topic": "T", "subString": tags}]});
        let all = |one: Value, other: Value| Map::from_iter([("a".to_owned(), one), ("b".to_owned(), other)]);
        assert!(subscription_check(&all(member("*"), member("*"))).starts_with("All"));
        assert!(subscription_check(&all(member("*"), member("TagA"))).starts_with("WARNING"));
        assert!(subscription_check(&all(member("*"), json!({"error": "gone"}))).starts_with("All"));
    }

    #[test]
    fn queues_are_read_from_names_that_are_json() {
        let info = json!({"mqTable": {r#"{"brokerName":"b","queueId":3,"topic":"T"}"#: {"commitOffset": 7}}});
        let table = Report::Table(queues(&Map::from_iter([("c".to_owned(), info)])));
        assert!(table.to_json().contains(r#""topic":"T","brokerName":"b","queueId":3,"commitOffset":7"#));
    }
}
