//! `updateTopicList` and `updateSubGroupList`: create or update topics or groups in bulk, from a file.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, bail};
use client::protocol::ResponseCode;
use client::protocol::command::admin::SubscriptionGroupConfig;
use client::protocol::json::{self, FromJson};
use client::protocol::route::TopicConfig;
use serde::Serialize;
use serde_json::{Map, Value};

use super::sub_group::changed_settings;
use super::update_topic::{check_update, layout};
use crate::command::AdminCommand;
use crate::commands::changes;
use crate::context::{Context, Target};
use crate::file;
use crate::report::Report;
use crate::terminal::print_error;

/// The similarity from which an unknown member counts as a misspelling; 1 means identical.
const SIMILARITY_MIN: f64 = 0.65;

/// Options of `updateTopicList`.
#[derive(Debug, clap::Args)]
pub(crate) struct UpdateTopicList {
    #[command(flatten)]
    target: Target,
    /// JSON array of topics, or a file written by exportMetadata
    #[arg(short = 'f', long = "filename", value_name = "FILE")]
    file: PathBuf,
    /// Allow messages in queues that consumers do not read
    #[arg(long)]
    force: bool,
    /// Print what would happen, and change nothing
    #[arg(long)]
    plan: bool,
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
        let mut changes = Vec::new();
        for addr in &addrs {
            for new in &topics {
                let (old, name) = (check_update(admin, addr, new, self.force).await?, &new.topic_name);
                let old = old.as_ref().map(layout).filter(|old| *old != layout(new));
                changes.extend(old.map(|old| format!("{name} on {addr}: from {old} to {}", layout(new))));
            }
        }
        let subject = describe(topics.len(), "topic", &addrs, changes);
        let request = changes::update_topics(&topics, self.force);
        if self.plan {
            changes::validate(admin, &addrs, request).await?;
            return Ok(Report::planned(&format!("update {subject}")));
        }
        for addr in &addrs {
            if self.force && changes::try_send(admin, addr, request.clone()).await? {
                continue;
            }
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
        Ok(confirmation(&subject, "topic", &addrs))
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
    /// Print what would happen, and change nothing
    #[arg(long)]
    plan: bool,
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
        let subject = describe(groups.len(), "group", &addrs, changed_settings(admin, &addrs, &groups).await);
        if self.plan {
            changes::validate(admin, &addrs, changes::update_groups(&groups)).await?;
            return Ok(Report::planned(&format!("update {subject}")));
        }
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
        Ok(confirmation(&subject, kind, &addrs))
    }
}

fn describe(count: usize, noun: &str, addrs: &[String], mut changes: Vec<String>) -> String {
    changes.insert(0, format!("{count} {noun}{} on {}", if count == 1 { "" } else { "s" }, addrs.join(", ")));
    changes.join("\n")
}

/// A confirmation. `mqadmin` prints one line per address.
fn confirmation(description: &str, kind: &str, addrs: &[String]) -> Report {
    let line = |addr: &String| {
        format!("submit batch of {kind} config to {addr} success, please check the result later.")
    };
    let classic: Vec<_> = addrs.iter().map(line).collect();
    Report::done(format!("updated {description}"), classic.join("\n"))
}

/// Reads a file that holds either a JSON array or an object whose `table` key maps names to items.
fn read<T: FromJson + Serialize + Default>(
    context: &Context,
    path: &Path,
    table: &str,
) -> anyhow::Result<Vec<T>> {
    let text = file::read(context.disk(), path)?;
    parse(&text, table).with_context(|| format!("in {}", path.display()))
}

fn parse<T: FromJson + Serialize + Default>(text: &[u8], table: &str) -> anyhow::Result<Vec<T>> {
    let text = platform::decode_text(text);
    for (line, content) in (1..).zip(text.lines()) {
        platform::check_decoded(content).with_context(|| format!("line {line}"))?;
    }
    let items = match json::parse(text.as_bytes())? {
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
    check_members(&items, &serde_json::to_value(T::default())?)?;
    Ok(items.iter().map(T::from_json).collect::<Result<_, _>>()?)
}

/// Refuses a misspelled member, whose setting would silently get its default. Other members that `sample` lacks only
/// cause a warning, because a newer RocketMQ may have exported them.
fn check_members(items: &[Value], sample: &Value) -> anyhow::Result<()> {
    let names =
        |item: &Value| item.as_object().into_iter().flat_map(Map::keys).cloned().collect::<BTreeSet<_>>();
    let (known, used) = (names(sample), items.iter().flat_map(names).collect::<BTreeSet<_>>());
    for name in used.difference(&known).filter(|name| *name != "subscriptionDataSet") {
        let similarity = |known: &String| strsim::sorensen_dice(&known.to_lowercase(), &name.to_lowercase());
        let nearest = known.iter().max_by(|one, other| similarity(one).total_cmp(&similarity(other)));
        match nearest.filter(|nearest| similarity(nearest) >= SIMILARITY_MIN) {
            Some(nearest) => bail!("unknown member {name:?}; did you mean {nearest}?"),
            None => print_error(&format!("warning: ignoring the unknown member {name:?}")),
        }
    }
    Ok(())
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

    #[test]
    fn a_byte_order_mark_is_dropped_and_a_misspelled_member_is_refused() {
        let groups = |text: &str| parse::<SubscriptionGroupConfig>(text.as_bytes(), "table");
        assert_eq!(
            groups("\u{feff}[{\"groupName\":\"G\",\"liteBindTopic\":null}]").unwrap()[0].group_name,
            "G"
        );
        for typo in ["retryMaxTime", "maxRetryTimes", "retry_max_times"] {
            let error = groups(&format!("[{{\"{typo}\":3}}]")).unwrap_err().to_string();
            assert!(error.contains("did you mean retryMaxTimes"), "{error}");
        }
        assert!(format!("{:#}", groups("[\0]\0").unwrap_err()).contains("UTF-16"));
    }
}
