//! `updateTopicList` and `updateSubGroupList`: create or update topics or groups in bulk, from a file.

use std::path::{Path, PathBuf};

use anyhow::{Context as _, bail};
use client::protocol::ResponseCode;
use client::protocol::command::admin::SubscriptionGroupConfig;
use client::protocol::json::{self, FromJson};
use client::protocol::route::TopicConfig;
use serde_json::Value;

use crate::command::AdminCommand;
use crate::context::{Context, Target};
use crate::file;
use crate::report::Report;

/// Options of `updateTopicList`.
#[derive(Debug, clap::Args)]
pub(crate) struct UpdateTopicList {
    #[command(flatten)]
    target: Target,
    /// JSON array of topics, or a file written by exportMetadata
    #[arg(short = 'f', long = "filename", value_name = "FILE")]
    file: PathBuf,
}

impl AdminCommand for UpdateTopicList {
    const NAME: &'static str = "updateTopicList";
    const ABOUT: &'static str = "Create or update topics from a file";
    const EXAMPLES: &'static [&'static str] =
        &["-c RaftCluster -f topics.json", "-b 127.0.0.1:30911 -f /tmp/rocketmq/export/topic.json"];

    async fn run(self, context: &Context) -> anyhow::Result<Report> {
        let topics: Vec<TopicConfig> = read(context, &self.file, "topicConfigTable")?;
        let admin = context.admin().await?;
        let addrs = context.leaders(&self.target).await?;
        for addr in &addrs {
            match admin.create_topics_at(addr, &topics).await {
                // Brokers before 5.3.2 have no batch request.
                Err(error) if error.code() == Some(ResponseCode::REQUEST_CODE_NOT_SUPPORTED) => {
                    for topic in &topics {
                        admin.create_topic_at(addr, topic).await?;
                    }
                }
                result => result?,
            }
        }
        Ok(confirmation(&format!("{} topics", topics.len()), "topic", &addrs))
    }
}

/// Options of `updateSubGroupList`.
#[derive(Debug, clap::Args)]
pub(crate) struct UpdateSubGroupList {
    #[command(flatten)]
    target: Target,
    /// JSON array of consumer groups, or a file written by exportMetadata
    #[arg(short = 'f', long = "filename", value_name = "FILE")]
    file: PathBuf,
}

impl AdminCommand for UpdateSubGroupList {
    const NAME: &'static str = "updateSubGroupList";
    const ABOUT: &'static str = "Create or update consumer groups from a file";
    const EXAMPLES: &'static [&'static str] = &[
        "-c RaftCluster -f groups.json",
        "-b 127.0.0.1:30911 -f /tmp/rocketmq/export/subscriptionGroup.json",
    ];

    async fn run(self, context: &Context) -> anyhow::Result<Report> {
        let groups: Vec<SubscriptionGroupConfig> = read(context, &self.file, "subscriptionGroupTable")?;
        let admin = context.admin().await?;
        let addrs = context.leaders(&self.target).await?;
        for addr in &addrs {
            match admin.create_groups_at(addr, &groups).await {
                Err(error) if error.code() == Some(ResponseCode::REQUEST_CODE_NOT_SUPPORTED) => {
                    for group in &groups {
                        admin.create_group_at(addr, group).await?;
                    }
                }
                done => done?,
            }
        }
        // RocketMQ's tool words this differently for a broker and for a cluster.
        let kind = if self.target.broker.is_some() { "group" } else { "subscription group" };
        Ok(confirmation(&format!("{} groups", groups.len()), kind, &addrs))
    }
}

/// A confirmation. `mqadmin` prints one line per address.
fn confirmation(description: &str, kind: &str, addrs: &[String]) -> Report {
    let line = |addr: &String| {
        format!("submit batch of {kind} config to {addr} success, please check the result later.")
    };
    let classic: Vec<_> = addrs.iter().map(line).collect();
    Report::done(format!("updated {description} on {}", addrs.join(", ")), classic.join("\n"))
}

/// Reads a file that holds either a JSON array or an object whose `table` key maps names to items.
fn read<T: FromJson>(context: &Context, path: &Path, table: &str) -> anyhow::Result<Vec<T>> {
    let text = file::read(context.disk(), path)?;
    parse(&text, table).with_context(|| format!("in {}", path.display()))
}

fn parse<T: FromJson>(text: &[u8], table: &str) -> anyhow::Result<Vec<T>> {
    let items = match json::parse(text)? {
        Value::Array(items) => items,
        Value::Object(mut members) => match members.remove(table) {
            Some(Value::Object(table)) => table.into_iter().map(|(_, item)| item).collect(),
            _ => bail!("expected a JSON array, or an object with the key {table}"),
        },
        _ => bail!("expected a JSON array, or an object with the key {table}"),
    };
    if items.is_empty() {
        bail!("the list is empty");
    }
    Ok(items.iter().map(T::from_json).collect::<Result<_, _>>()?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lists_and_exports_are_read() {
        let list = br#"[{"topicName":"A","readQueueNums":2,"unknown":1},{topicName:"B"}]"#;
        let topics: Vec<TopicConfig> = parse(list, "topicConfigTable").unwrap();
        assert_eq!((topics[0].topic_name.as_str(), topics[0].read_queue_nums), ("A", 2));
        assert_eq!(topics[1].topic_name, "B");
        let export = br#"{"topicConfigTable":{"A":{"topicName":"A","perm":4}},"exportTime":1}"#;
        let topics: Vec<TopicConfig> = parse(export, "topicConfigTable").unwrap();
        assert_eq!((topics.len(), topics[0].perm), (1, client::protocol::perm::READ));
        for invalid in ["[]", "7", "{}", "nonsense"] {
            assert!(parse::<TopicConfig>(invalid.as_bytes(), "topicConfigTable").is_err(), "{invalid}");
        }
    }
}
