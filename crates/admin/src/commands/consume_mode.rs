//! `setConsumeMode`: switches a consumer group between pull and pop for a topic.

use client::protocol::command::admin::SetMessageRequestMode;

use crate::command::AdminCommand;
use crate::context::{Context, EitherTarget};
use crate::report::Report;

/// Options of `setConsumeMode`.
#[derive(Debug, clap::Args)]
pub(crate) struct SetConsumeMode {
    #[command(flatten)]
    target: EitherTarget,
    /// Topic name
    #[arg(short = 't', long = "topicName", value_name = "TOPIC")]
    topic: String,
    /// Consumer group
    #[arg(short = 'g', long = "groupName", value_name = "GROUP")]
    group: String,
    /// Consume mode; applies to clients that let the broker assign their queues
    #[arg(short = 'm', long = "mode", value_name = "MODE", value_parser = ["PULL", "POP"], ignore_case = true)]
    mode: String,
    /// In POP mode, how many other consumers share each queue
    #[arg(short = 'q', long = "popShareQueueNum", value_name = "N", default_value_t = 0)]
    share: i32,
}

impl AdminCommand for SetConsumeMode {
    const NAME: &'static str = "setConsumeMode";
    const ABOUT: &'static str = "Switch a consumer group between PULL and POP";
    const EXAMPLES: &'static [&'static str] = &["-c RaftCluster -t TopicTest -g my_consumers -m PULL"];

    async fn run(self, context: &Context) -> anyhow::Result<Report> {
        let admin = context.admin().await?;
        let mode = SetMessageRequestMode {
            consumer_group: self.group.clone(),
            mode: self.mode.to_ascii_uppercase(),
            pop_share_queue_num: self.share,
            topic: self.topic.clone(),
        };
        let addrs = context.leaders(&self.target.into()).await?;
        for addr in &addrs {
            admin.set_consume_mode_at(addr, &mode).await?;
        }
        let mut classic: Vec<_> =
            addrs.iter().map(|addr| format!("set consume mode to {addr} success.")).collect();
        classic.push(format!(
            "topic[{}] group[{}] consume mode[{}] popShareQueueNum[{}]",
            self.topic, self.group, mode.mode, self.share
        ));
        let message = format!(
            "group {} now consumes topic {} in {} mode on {}",
            self.group,
            self.topic,
            mode.mode,
            addrs.join(", ")
        );
        Ok(Report::done(message, classic.join("\n")))
    }
}
