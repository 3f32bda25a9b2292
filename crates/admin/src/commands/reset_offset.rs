//! `resetOffsetByTime`, `skipAccumulatedMessage` and `cloneGroupOffset`, which move consumer offsets.

use std::collections::BTreeMap;

use anyhow::bail;
use client::protocol::ResponseCode;
use client::{Admin, ClientError, MessageQueue, ResetTo};
use serde_json::json;

use crate::classic;
use crate::command::{AdminCommand, JavaBool};
use crate::context::Context;
use crate::report::{Report, Table};
use crate::time;

/// Options of `resetOffsetByTime`.
#[derive(Debug, clap::Args)]
pub(crate) struct ResetOffsetByTime {
    /// Consumer group
    #[arg(short = 'g', long = "group", value_name = "GROUP")]
    group: String,
    /// Topic name
    #[arg(short = 't', long = "topic", value_name = "TOPIC")]
    topic: String,
    /// Target time: now, -1 for the end, milliseconds since 1970, or yyyy-MM-dd#HH:mm:ss:SSS
    #[arg(short = 's', long = "timestamp", value_name = "TIME", allow_hyphen_values = true)]
    timestamp: String,
    /// Allow offsets to move forward, on brokers that require this
    #[arg(short = 'f', long = "force", value_name = "true|false", num_args = 0..=1, default_missing_value = "true", default_value = "true")]
    force: JavaBool,
    /// Reset only on this broker, as host:port
    #[arg(short = 'b', long = "broker", value_name = "ADDR")]
    broker: Option<String>,
    /// Reset only this queue; requires -b
    #[arg(short = 'q', long = "queue", value_name = "ID", requires = "broker")]
    queue: Option<i32>,
    /// Reset to this queue offset, ignoring the time; requires -q
    #[arg(short = 'o', long = "offset", value_name = "OFFSET", requires = "queue")]
    offset: Option<i64>,
    /// Accepted for compatibility, and ignored. It takes a value in 5.x but not in 4.9
    #[arg(short = 'c', long = "cluster", alias = "cplus", num_args = 0..=1, hide = true)]
    cluster: Option<String>,
}

impl AdminCommand for ResetOffsetByTime {
    const NAME: &'static str = "resetOffsetByTime";
    const ABOUT: &'static str = "Reset a consumer group to a point in time";
    const EXAMPLES: &'static [&'static str] = &[
        "-g my_consumers -t TopicTest -s now",
        "-g my_consumers -t TopicTest -s 2026-11-21#08:00:00:000",
        "-g my_consumers -t TopicTest -s -1 -b 127.0.0.1:30911 -q 3 -o 100",
    ];

    async fn run(self, context: &Context) -> anyhow::Result<Report> {
        let admin = context.admin().await?;
        let to = match self.timestamp.as_str() {
            "-1" => ResetTo::End,
            text => ResetTo::Time(time::parse(text, context.now_ms())?),
        };
        let ms = if let ResetTo::Time(ms) = to { ms } else { -1 };
        let to = match (self.queue, self.offset) {
            (Some(queue_id), Some(offset)) => ResetTo::Offset { queue_id, offset },
            (Some(queue_id), None) => resolve_in_queue(admin, &self.topic, queue_id, to).await?,
            (None, _) => to,
        };
        let offsets = match &self.broker {
            Some(addr) => admin.reset_offset_at(addr, &self.topic, &self.group, to, self.force.0).await?,
            None => reset(admin, &self.topic, &self.group, to, self.force.0).await?,
        };
        let report = table(&offsets);
        let classic = self.classic(ms, &offsets, &classic::render(Self::NAME, &report));
        Ok(Report::Classic(Box::new(report), classic))
    }
}

impl ResetOffsetByTime {
    /// The `mqadmin` output: a sentence for a single queue, and a table otherwise.
    fn classic(&self, ms: i64, offsets: &BTreeMap<MessageQueue, i64>, table: &str) -> String {
        let Self { group, topic, timestamp, .. } = self;
        let times = format!("timestamp(string)[{timestamp}], timestamp(long)[{ms}]");
        let header = format!("start reset consumer offset by specified, group[{group}], topic[{topic}]");
        match (self.queue, &self.broker, offsets.values().next()) {
            (Some(queue), Some(broker), Some(offset)) => {
                format!(
                    "{header}, queueId[{queue}], broker[{broker}], {times}\nreset consumer offset to {offset}"
                )
            }
            _ => format!("{header}, force[{}], {times}\n{table}", self.force.0),
        }
    }
}

/// Resolves a time to an offset in one queue.
async fn resolve_in_queue(admin: &Admin, topic: &str, queue_id: i32, to: ResetTo) -> anyhow::Result<ResetTo> {
    let route = client::TopicRoute::new(&admin.topic_route(topic).await?);
    let queues = route.read_queues(topic);
    let Some(queue) = queues.iter().find(|queue| queue.queue_id == queue_id) else {
        bail!("topic {topic} has no queue {queue_id}");
    };
    let offset = match to {
        ResetTo::Time(ms) => admin.offset_at(queue, ms).await?,
        _ => admin.max_offset(queue).await?,
    };
    Ok(ResetTo::Offset { queue_id, offset })
}

/// Resets the offsets through the brokers. Brokers before 5.2 require a member to be online; if there is
/// none, the offsets are stored the way a consumer would store them.
async fn reset(
    admin: &Admin,
    topic: &str,
    group: &str,
    to: ResetTo,
    is_force: bool,
) -> Result<BTreeMap<MessageQueue, i64>, ClientError> {
    match admin.reset_offset(topic, group, to, is_force).await {
        Err(error) if error.code() == Some(ResponseCode::CONSUMER_NOT_ONLINE) => {}
        other => return other,
    }
    let route = client::TopicRoute::new(&admin.topic_route(topic).await?);
    let mut offsets = BTreeMap::new();
    for queue in route.read_queues(topic) {
        let offset = match to {
            ResetTo::Time(ms) => admin.offset_at(&queue, ms).await?,
            _ => admin.max_offset(&queue).await?,
        };
        admin.store_offset(group, &queue, offset).await?;
        offsets.insert(queue, offset);
    }
    Ok(offsets)
}

fn table(offsets: &BTreeMap<MessageQueue, i64>) -> Report {
    let mut table = Table::new(&[("brokerName", "Broker"), ("queueId", "Queue"), ("offset", "Offset")]);
    for (queue, offset) in offsets {
        table.push(vec![json!(queue.broker_name), json!(queue.queue_id), json!(offset)]);
    }
    Report::Table(table)
}

/// Options of `skipAccumulatedMessage`.
#[derive(Debug, clap::Args)]
pub(crate) struct SkipAccumulatedMessage {
    /// Consumer group
    #[arg(short = 'g', long = "group", value_name = "GROUP")]
    group: String,
    /// Topic name
    #[arg(short = 't', long = "topic", value_name = "TOPIC")]
    topic: String,
    /// Accepted for compatibility
    #[arg(short = 'f', long = "force", value_name = "true|false", num_args = 0..=1, default_missing_value = "true", default_value = "true", hide = true)]
    force: JavaBool,
    /// Accepted for compatibility, and ignored
    #[arg(short = 'c', long = "cluster", hide = true)]
    cluster: Option<String>,
}

impl AdminCommand for SkipAccumulatedMessage {
    const NAME: &'static str = "skipAccumulatedMessage";
    const ABOUT: &'static str = "Skip a consumer group's entire backlog";
    const EXAMPLES: &'static [&'static str] = &["-g my_consumers -t TopicTest"];

    async fn run(self, context: &Context) -> anyhow::Result<Report> {
        let admin = context.admin().await?;
        Ok(table(&reset(admin, &self.topic, &self.group, ResetTo::End, self.force.0).await?))
    }
}

/// Options of `cloneGroupOffset`.
#[derive(Debug, clap::Args)]
pub(crate) struct CloneGroupOffset {
    /// Consumer group to copy from
    #[arg(short = 's', long = "srcGroup", value_name = "GROUP")]
    source: String,
    /// Consumer group to copy to; must already exist
    #[arg(short = 'd', long = "destGroup", value_name = "GROUP")]
    destination: String,
    /// Topic name
    #[arg(short = 't', long = "topic", value_name = "TOPIC")]
    topic: String,
    /// Accepted for compatibility, and ignored
    #[arg(short = 'o', long = "offline", value_name = "true|false", num_args = 0..=1, default_missing_value = "true", default_value = "false", hide = true)]
    offline: JavaBool,
}

impl AdminCommand for CloneGroupOffset {
    const NAME: &'static str = "cloneGroupOffset";
    const ABOUT: &'static str = "Copy offsets from one consumer group to another";
    const EXAMPLES: &'static [&'static str] = &["-s my_consumers -d my_new_consumers -t TopicTest"];

    async fn run(self, context: &Context) -> anyhow::Result<Report> {
        let admin = context.admin().await?;
        let mut offsets = BTreeMap::new();
        for (_, addr) in admin.leaders_of_topic(&self.topic).await? {
            // Brokers report 0 for a group that has no offset or does not exist, and that must not be copied.
            if !admin.topics_of_group_at(&addr, &self.source).await?.contains(&self.topic) {
                continue;
            }
            let stats = admin.consume_stats_at(&addr, &self.source, Some(&self.topic)).await?;
            for (queue, progress) in stats.offset_table {
                let queue = MessageQueue::from(queue);
                admin.store_offset(&self.destination, &queue, progress.consumer_offset).await?;
                offsets.insert(queue, progress.consumer_offset);
            }
        }
        if offsets.is_empty() {
            bail!("consumer group {} has no offsets for topic {}", self.source, self.topic);
        }
        let classic = format!(
            "clone group offset success. srcGroup[{}], destGroup=[{}], topic[{}]",
            self.source, self.destination, self.topic
        );
        Ok(Report::Classic(Box::new(table(&offsets)), classic))
    }
}
