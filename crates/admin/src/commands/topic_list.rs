//! `topicList` and `topicClusterList`: list topics, and the clusters that have them.

use std::collections::BTreeSet;

use client::ClientError;
use client::protocol::{ResponseCode, names};
use serde_json::json;

use crate::command::AdminCommand;
use crate::context::Context;
use crate::report::{Report, Table};

/// Options of `topicList`.
#[derive(Debug, clap::Args)]
pub(crate) struct TopicList {
    /// Also show each topic's clusters and consumer groups
    #[arg(short = 'c', long = "clusterModel")]
    cluster_model: bool,
}

impl AdminCommand for TopicList {
    const NAME: &'static str = "topicList";
    const ABOUT: &'static str = "List all topics";
    const EXAMPLES: &'static [&'static str] = &["", "-c"];

    async fn run(self, context: &Context) -> anyhow::Result<Report> {
        let admin = context.admin().await?;
        let mut topics = admin.topics().await?;
        topics.sort();
        if !self.cluster_model {
            let mut table = Table::new(&[("topic", "Topic")]);
            for topic in topics {
                table.push(vec![json!(topic)]);
            }
            return Ok(Report::Table(table));
        }
        let mut table =
            Table::new(&[("cluster", "Cluster"), ("topic", "Topic"), ("consumerGroup", "Consumer group")]);
        // Skip retry and dead-letter topics: their groups are listed anyway.
        topics
            .retain(|topic| !topic.starts_with(names::RETRY_PREFIX) && !topic.starts_with(names::DLQ_PREFIX));
        for topic in topics {
            let clusters = clusters_of(context, &topic).await?;
            let groups = match admin.groups_of_topic(&topic).await {
                Err(error) if error.code() == Some(ResponseCode::NO_PERMISSION) => return Err(error.into()),
                // List the topic even if its leader is unreachable.
                groups => groups.unwrap_or_default(),
            };
            for cluster in clusters {
                if groups.is_empty() {
                    table.push(vec![json!(cluster), json!(topic), json!(null)]);
                }
                for group in &groups {
                    table.push(vec![json!(cluster), json!(topic), json!(group)]);
                }
            }
        }
        Ok(Report::Table(table))
    }
}

/// Options of `topicClusterList`.
#[derive(Debug, clap::Args)]
pub(crate) struct TopicClusterList {
    /// Topic name
    #[arg(short = 't', long = "topic", value_name = "TOPIC")]
    topic: String,
}

impl AdminCommand for TopicClusterList {
    const NAME: &'static str = "topicClusterList";
    const ABOUT: &'static str = "List the clusters that have a topic";
    const EXAMPLES: &'static [&'static str] = &["-t TopicTest"];

    async fn run(self, context: &Context) -> anyhow::Result<Report> {
        context.admin().await?.topic_route(&self.topic).await?;
        let mut table = Table::new(&[("cluster", "Cluster")]);
        for cluster in clusters_of(context, &self.topic).await? {
            table.push(vec![json!(cluster)]);
        }
        Ok(Report::Table(table))
    }
}

async fn clusters_of(context: &Context, topic: &str) -> anyhow::Result<BTreeSet<String>> {
    match context.admin().await?.topic_route(topic).await {
        Ok(route) => Ok(route.broker_datas.into_iter().map(|group| group.cluster).collect()),
        Err(ClientError::NoRoute { .. }) => Ok(BTreeSet::new()), // deleted in the meantime
        Err(error) => Err(error.into()),
    }
}
