//! `brokerConsumeStats`: the progress of every consumer group on a broker.

use std::time::Duration;

use serde_json::json;

use crate::command::{AdminCommand, JavaBool};
use crate::context::Context;
use crate::report::{Report, Table};
use crate::time;

/// Options of `brokerConsumeStats`.
#[derive(Debug, clap::Args)]
pub(crate) struct BrokerConsumeStats {
    /// Broker address, as host:port
    #[arg(short = 'b', long = "brokerAddr", value_name = "ADDR")]
    broker: String,
    /// Timeout in milliseconds; the broker has to scan every queue
    #[arg(short = 't', long = "timeoutMillis", value_name = "MS", default_value_t = 50_000, value_parser = clap::value_parser!(u64).range(1..))]
    timeout_ms: u64,
    /// Show only queues with a lag of at least N messages
    #[arg(short = 'l', long = "level", value_name = "N", default_value_t = 0)]
    level: i64,
    /// Show only ordered topics
    #[arg(short = 'o', long = "order", value_name = "true|false", num_args = 0..=1, default_missing_value = "true", default_value = "false")]
    order: JavaBool,
}

impl AdminCommand for BrokerConsumeStats {
    const NAME: &'static str = "brokerConsumeStats";
    const ABOUT: &'static str = "Show the lag of every consumer group on a broker";
    const EXAMPLES: &'static [&'static str] = &["-b 127.0.0.1:30911", "-b 127.0.0.1:30911 -l 1000"];

    async fn run(self, context: &Context) -> anyhow::Result<Report> {
        let mut config = context.config();
        config.call_timeout = Duration::from_millis(self.timeout_ms);
        let admin = context.start_admin(&config).await?;
        let stats = admin.broker_consume_stats_at(&self.broker, self.order.0).await;
        admin.shutdown().await;
        let stats = stats?;
        let mut table = Table::new(&[
            ("topic", "Topic"),
            ("group", "Group"),
            ("brokerName", "Broker"),
            ("queueId", "Queue"),
            ("brokerOffset", "Broker offset"),
            ("consumerOffset", "Consumer offset"),
            ("diff", "Waiting"),
            ("lastTime", "Last consumed"),
        ]);
        for (group, topics) in stats.consume_stats_list.iter().flatten() {
            for (queue, offsets) in topics.iter().flat_map(|topic| &topic.offset_table) {
                let diff = offsets.broker_offset - offsets.consumer_offset;
                if diff < self.level {
                    continue;
                }
                table.push(vec![
                    json!(queue.topic),
                    json!(group),
                    json!(queue.broker_name),
                    json!(queue.queue_id),
                    json!(offsets.broker_offset),
                    json!(offsets.consumer_offset),
                    json!(diff),
                    json!(time::format_or_empty(offsets.last_timestamp)),
                ]);
            }
        }
        let total = json!({"diffTotal": stats.total_diff});
        Ok(Report::Sections(vec![("queues", Report::Table(table)), ("total", Report::fields(total))]))
    }
}
