//! `produce`: sends a message for each line of standard input.

mod input;
mod queues;
mod send;

use std::io::IsTerminal as _;
use std::time::Duration;

use anyhow::{Context as _, anyhow, bail, ensure};
use client::protocol::message::properties;
use client::protocol::names;
use client::{BODY_BYTES_MAX, Message, Producer, RetryPolicy};
use serde_json::json;

use self::input::Line;
use self::queues::{SourceQueue, WritableQueues};
use self::send::LineResult;
use super::send_message::GROUP;
use crate::command::AdminCommand;
use crate::context::Context;
use crate::report::Report;
use crate::usage::UsageError;
use crate::{terminal, time};

/// JSON takes up to six bytes for one byte of a body.
const JSON_EXPANSION: usize = 6;
/// Room for the members of a JSON line other than its body.
const JSON_EXTRA_BYTES: usize = 256 << 10;

/// Options of `produce`.
#[derive(Debug, clap::Args)]
pub(crate) struct Produce {
    /// Topic name
    #[arg(short = 't', long = "topic", value_name = "TOPIC")]
    topic: String,
    /// How to read standard input
    #[arg(long, value_name = "FORMAT", default_value = "lines")]
    input: Input,
    /// Tag of every message
    #[arg(long, alias = "tags", value_name = "TAG")]
    tag: Option<String>,
    /// Keys of every message, separated by spaces
    #[arg(short = 'k', long, value_name = "KEYS")]
    keys: Option<String>,
    /// A property of every message; may be repeated
    #[arg(short = 'p', long = "property", value_name = "NAME=VALUE", value_parser = parse_property)]
    properties: Vec<(String, String)>,
    /// Deliver each message this long after it is sent, such as 30s or 2h
    #[arg(long, value_name = "DURATION", value_parser = time::parse_duration)]
    delay: Option<Duration>,
    /// Send everything, in order, to the queue that this key selects
    #[arg(long, value_name = "KEY")]
    sharding_key: Option<String>,
    /// Send everything, in order, to this queue
    #[arg(short = 'i', long = "queueId", value_name = "ID", conflicts_with = "sharding_key")]
    queue: Option<u16>,
    /// The broker group of that queue, if the topic has several
    #[arg(short = 'b', long = "brokerName", value_name = "NAME", requires = "queue")]
    broker: Option<String>,
    /// Send each JSON line, in order, to the queue that its queueId names
    #[arg(long, conflicts_with_all = ["queue", "sharding_key"])]
    keep_queues: bool,
    /// Largest body, in bytes; brokers also apply their maxMessageSize
    #[arg(long, value_name = "BYTES", default_value_t = BODY_BYTES_MAX as u32, value_parser = clap::value_parser!(u32).range(1..=16 << 20))]
    max_bytes: u32,
    /// Print only the lines that were not sent
    #[arg(short = 'q', long)]
    quiet: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
enum Input {
    /// Each line is a body
    Lines,
    /// Each line is a JSON object, as from tail --json or deadLetters export
    Json,
    /// All of it is one body, byte for byte
    Whole,
}

fn parse_property(text: &str) -> anyhow::Result<(String, String)> {
    let pair = text.split_once('=').filter(|(name, value)| !name.is_empty() && !value.is_empty());
    pair.map(|(name, value)| (name.to_owned(), value.to_owned())).context("expected NAME=VALUE")
}

/// The counts for the summary.
#[derive(Default)]
struct Tally {
    sent: u64,
    failed: u64,
    unknown: u64,
    blank: u64,
}

impl std::fmt::Display for Tally {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{} sent, {} failed, {} unknown", self.sent, self.failed, self.unknown)?;
        if self.blank > 0 { write!(f, ", {} blank", self.blank) } else { Ok(()) }
    }
}

impl AdminCommand for Produce {
    const NAME: &'static str = "produce";
    const ABOUT: &'static str = "Send a message for each line of standard input";
    const EXAMPLES: &'static [&'static str] = &[
        "-t TopicTest",
        "-t TopicTest --tag TagA -p region=eu --delay 30s",
        "-t TopicTest --sharding-key order-7 -q",
        "-t TopicTest --input json",
    ];

    async fn run(self, context: &Context) -> anyhow::Result<Report> {
        let invalid = |error| UsageError(format!("invalid topic {:?}: {error}", self.topic));
        names::validate_topic(&self.topic).map_err(invalid)?;
        UsageError::check(
            !self.keep_queues || self.input == Input::Json,
            "--keep-queues requires --input json",
        )?;
        // A slow leader gets all of the time, because a retry would store the message twice.
        let deadline = context.config().call_timeout;
        let producer = Producer::builder(GROUP, context.config())
            .credentials(context.credentials())
            .heartbeats(false)
            .retry_denials(false)
            .retry(RetryPolicy { deadline, attempt_timeout: deadline, retries_max: None })
            .body_bytes_max(self.max_bytes as usize)
            .start()
            .await?;
        let result = self.produce(context, &producer).await;
        producer.shutdown().await;
        let tally = result?;
        ensure!(tally.failed + tally.unknown == 0, "{tally}");
        terminal::print_error(&tally.to_string());
        Ok(Report::Empty)
    }
}

impl Produce {
    async fn produce(&self, context: &Context, producer: &Producer) -> anyhow::Result<Tally> {
        let queues = WritableQueues::of(producer, &self.topic).await?;
        let queue = self.queue.map(|id| queues.find(id.into(), self.broker.as_deref())).transpose()?;
        let mut may_scatter =
            self.input == Input::Json && !self.keep_queues && queue.is_none() && self.sharding_key.is_none();
        if std::io::stdin().is_terminal() {
            terminal::print_error("Reading messages from the terminal; end with Ctrl-D.");
        }
        let mut tally = Tally::default();
        let mut chunks = input::read_stdin(self.line_bytes_max(), self.input == Input::Whole);
        // A signal takes effect between chunks, so that every line that was sent has a result.
        let mut signals = platform::StopSignals::new()?;
        let mut last = 0;
        loop {
            let chunk = tokio::select! {
                biased;
                signal = signals.recv() => {
                    let ended = if signal == platform::StopSignal::Interrupt { "interrupted" } else { "terminated" };
                    bail!("{tally}; {ended} after line {last}")
                }
                chunk = chunks.recv() => chunk,
            };
            let Some(chunk) = chunk else { return Ok(tally) };
            let lines = chunk.map_err(|error| anyhow!("{tally}; {error}"))?;
            last = lines.last().map_or(0, |line| line.number);
            let (mut messages, mut results) = (Vec::new(), Vec::new());
            for line in lines {
                let number = line.number;
                let source = line
                    .content
                    .as_deref()
                    .filter(|_| self.keep_queues || may_scatter)
                    .and_then(SourceQueue::of);
                if source.is_some() && std::mem::take(&mut may_scatter) {
                    terminal::print_error(
                        "warning: the messages will not keep their queues and order; see --keep-queues",
                    );
                }
                let queue = if self.keep_queues { queues.matching(source).map(Some) } else { Ok(queue) };
                match (self.to_message(line), queue) {
                    (Ok(None), _) => tally.blank += 1,
                    (Ok(Some(message)), Ok(queue)) => messages.push((queue, (number, message))),
                    (Err(error), _) | (_, Err(error)) => {
                        results.push((number, LineResult::Invalid(error.to_string())));
                    }
                }
            }
            results.extend(send::send_all(producer, messages).await);
            results.sort_by_key(|(number, _)| *number);
            let stopped = match self.report(context, &results, &mut tally) {
                // Unlike in other commands, a closed output is a failure, because work remains.
                Err(error) => format!(": {error}"),
                Ok(()) if results.iter().any(|(_, result)| result.ends_the_run()) => String::new(),
                Ok(()) => continue,
            };
            bail!("{tally}; stopped after line {last}{stopped}");
        }
    }

    fn line_bytes_max(&self) -> usize {
        let body_bytes = self.max_bytes as usize;
        if self.input == Input::Json { body_bytes * JSON_EXPANSION + JSON_EXTRA_BYTES } else { body_bytes }
    }

    /// Returns `None` for a blank line.
    fn to_message(&self, line: Line) -> anyhow::Result<Option<Message>> {
        let too_long =
            || format!("longer than the limit of {} bytes; see --max-bytes", self.line_bytes_max());
        let content = line.content.with_context(too_long)?;
        let mut message = match self.input {
            Input::Lines | Input::Json if content.trim_ascii().is_empty() => return Ok(None),
            Input::Json => Message::from_json_line(&self.topic, &content)?,
            Input::Lines | Input::Whole => Message::new(&self.topic, content),
        };
        message.properties.extend(self.properties.iter().cloned());
        let named = [
            (properties::TAGS, &self.tag),
            (properties::KEYS, &self.keys),
            (properties::SHARDING_KEY, &self.sharding_key),
        ];
        for (name, value) in named {
            if let Some(value) = value {
                message = message.with_property(name, value);
            }
        }
        Ok(Some(match self.delay {
            Some(delay) => message.with_delay(delay),
            None => message,
        }))
    }

    fn report(
        &self,
        context: &Context,
        results: &[(u64, LineResult)],
        tally: &mut Tally,
    ) -> anyhow::Result<()> {
        let mut lines = Vec::new();
        for (line, result) in results {
            let (count, text, value) = match result {
                LineResult::Sent { .. } if self.quiet => {
                    tally.sent += 1;
                    continue;
                }
                LineResult::Sent { msg_id, queue, queue_offset } => {
                    // A delayed message gets its offset when it is delivered.
                    let offset = Some(queue_offset).filter(|_| self.delay.is_none());
                    let value = json!({"line": line, "status": "sent", "msgId": msg_id,
                        "brokerName": queue.broker_name, "queueId": queue.queue_id, "queueOffset": offset});
                    (&mut tally.sent, format!("sent  {msg_id}"), value)
                }
                LineResult::Invalid(error) | LineResult::Failed(error) => {
                    let value = json!({"line": line, "status": "failed", "error": error});
                    (&mut tally.failed, format!("failed  {error}"), value)
                }
                LineResult::Unknown { msg_id, error } => {
                    let value = json!({"line": line, "status": "unknown", "msgId": msg_id, "error": error});
                    (&mut tally.unknown, format!("unknown  {msg_id}  {error}"), value)
                }
            };
            *count += 1;
            lines.push(if context.is_json() {
                value.to_string()
            } else {
                terminal::one_line(&format!("{line}  {text}"))
            });
        }
        if lines.is_empty() { Ok(()) } else { Context::print_line(&lines.join("\n")) }
    }
}
