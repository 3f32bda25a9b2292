//! `tail`: prints the last messages of a topic and follows it, without joining a consumer group.

mod follow;
mod start;

use std::io;

use client::{PullConsumer, ReceivedMessage, Selector};
use futures_util::FutureExt as _;

use self::follow::{Event, Follower};
use self::start::{Position, Start};
use super::scan;
use crate::charset::Charset;
use crate::command::AdminCommand;
use crate::context::{Context, OutputClosed, check_output};
use crate::report::Report;
use crate::terminal::BufferedLines;
use crate::usage::UsageError;
use crate::{partial, terminal, time};

/// Options of `tail`.
#[derive(Debug, clap::Args)]
#[expect(clippy::struct_excessive_bools, reason = "they are command line flags")]
pub(crate) struct Tail {
    /// Topic name
    #[arg(short = 't', long = "topic", value_name = "TOPIC")]
    topic: String,
    /// Start with the topic's last N messages, or the last N that match the filter
    #[arg(long, value_name = "N", default_value_t = 10, group = "start")]
    last: usize,
    /// Start at this store time, such as 2026-11-21#08:00, or this long ago, such as 15m
    #[arg(long, value_name = "TIME", group = "start")]
    since: Option<String>,
    /// Start with the oldest retained message
    #[arg(long, group = "start")]
    from_beginning: bool,
    /// Exit after printing N messages
    #[arg(short = 'c', long, value_name = "N", value_parser = clap::value_parser!(u64).range(1..))]
    count: Option<u64>,
    /// Exit at the current end of the topic instead of following it
    #[arg(short = 'e', long)]
    to_end: bool,
    /// Only messages with one of these tags, separated by ||
    #[arg(long, value_name = "TAGS")]
    tags: Option<String>,
    /// Only messages whose properties match this SQL92 expression
    #[arg(long, value_name = "EXPRESSION", conflicts_with = "tags")]
    sql: Option<String>,
    /// Print only the bodies, each followed by a newline
    #[arg(long)]
    raw: bool,
    /// Print the properties too
    #[arg(short = 'p', long, conflicts_with = "raw")]
    properties: bool,
}

impl AdminCommand for Tail {
    const NAME: &'static str = "tail";
    const ABOUT: &'static str = "Print a topic's last messages and follow it";
    const EXAMPLES: &'static [&'static str] = &[
        "-t TopicTest",
        "-t TopicTest --since 15m --tags 'TagA || TagB'",
        "-t TopicTest --last 0 --sql 'amount > 100' -c 1",
        "-t TopicTest --from-beginning --to-end --json",
    ];

    async fn run(self, context: &Context) -> anyhow::Result<Report> {
        UsageError::check(!(self.raw && context.is_json()), "--raw cannot be used with --json")?;
        let start = match &self.since {
            Some(text) => Start::Time(time::parse(text, context.now_ms()).map_err(UsageError::from)?),
            None if self.from_beginning => Start::Beginning,
            None => Start::Last(self.last),
        };
        let selector = match (&self.sql, &self.tags) {
            (Some(sql), _) => Selector::sql(sql),
            (None, tags) => tags.as_deref().unwrap_or("*").into(),
        };
        let builder = PullConsumer::builder(scan::GROUP, context.config()).credentials(context.credentials());
        let mut consumer = builder.wanted(selector.clone()).start().await?;
        let result = tokio::select! {
            result = self.follow(context, &consumer, start, selector) => result,
            () = terminal::output_closed() => Err(OutputClosed.into()),
        };
        consumer.shutdown().await;
        result.map(|()| Report::Empty)
    }
}

impl Tail {
    async fn follow(
        &self,
        context: &Context,
        consumer: &PullConsumer,
        start: Start,
        selector: Selector,
    ) -> anyhow::Result<()> {
        // Only this client can name a missing group that has the topic.
        context.admin().await?.topic_route(&self.topic).await?;
        let new_queues_from_ms = start.new_queues_from_ms(context.now_ms());
        let filter = (self.tags.is_some() || self.sql.is_some()).then_some(&selector);
        let Position { ranges, notices } =
            start.resolve(context.admin().await?, consumer, &self.topic, filter).await?;
        let is_partial = partial::warn(context, None).await;
        for text in notices {
            terminal::print_error(&format!("tail: {text}"));
        }
        let mut follower =
            Follower::new(consumer, &self.topic, selector, ranges, self.to_end, new_queues_from_ms);
        let (mut printed, mut lines) = (0, BufferedLines::new());
        while self.count != Some(printed) {
            let event = match follower.next().now_or_never() {
                Some(event) => event?,
                None => {
                    check_output(lines.flush())?;
                    follower.next().await?
                }
            };
            match event {
                Some(Event::Message(message)) => {
                    check_output(self.print(context, &mut lines, &(*message).into()))?;
                    printed += 1;
                }
                Some(Event::Notice(text)) => check_output(print_notice(&mut lines, &text))?,
                None => break,
            }
        }
        check_output(lines.flush())?;
        anyhow::ensure!(
            !(is_partial && self.to_end),
            "the output lacks the messages of a missing broker group"
        );
        Ok(())
    }

    fn print(
        &self,
        context: &Context,
        lines: &mut BufferedLines,
        message: &ReceivedMessage,
    ) -> io::Result<()> {
        if let Some(error) = &message.body_error {
            print_notice(lines, &format!("printing the stored bytes of {}: {error}", message.msg_id()))?;
        }
        if context.is_json() {
            lines.print(message.to_json_line().as_bytes())
        } else if self.raw {
            lines.print(&message.body)
        } else {
            lines.print(describe(message, self.properties).as_bytes())
        }
    }
}

/// Writes to standard error, after the lines that precede it.
fn print_notice(lines: &mut BufferedLines, text: &str) -> io::Result<()> {
    lines.flush()?;
    terminal::print_error(&format!("tail: {text}"));
    Ok(())
}

/// One line of text: the store time, place, id, tag, keys and body. Line breaks are escaped, so that no body
/// can pass for another message.
fn describe(message: &ReceivedMessage, with_properties: bool) -> String {
    let queue = &message.queue;
    let mut parts = vec![
        time::format(message.store_timestamp_ms),
        format!("{}/{}@{}", queue.broker_name, queue.queue_id, message.queue_offset),
        message.msg_id(),
    ];
    let shown =
        message.properties.iter().filter(|(name, _)| with_properties || *name == "TAGS" || *name == "KEYS");
    parts.extend(shown.map(|(name, value)| format!("{name}={value}")));
    parts.push(Charset::default().decode(&message.body));
    terminal::one_line(&parts.join("  "))
}
