//! The command line of `trireme bench`.

use std::path::PathBuf;
use std::sync::{Arc, OnceLock};

use anyhow::{Context as _, ensure};
use clap::{Args, Parser, Subcommand, ValueEnum};
use protocol::signature::Credentials;

/// The producer group, and the prefix of the consumer groups.
pub(crate) const GROUP: &str = "trireme-bench";

/// Benchmark a Trireme or RocketMQ broker
#[derive(Debug, Parser)]
#[command(
    name = "trireme bench",
    args_conflicts_with_subcommands = true,
    after_help = "Results cover the requests that complete after the warm-up. Without --rate, each connection sends \
         again as soon as it gets a response. With --rate, messages are sent on a fixed schedule and \
         send latency is measured from the scheduled time, so a stall shows up in every message that it delays. \
         Read latency is measured from the actual send.",
    // clap wraps `after_help`, which breaks commands, but never a template's own text.
    help_template = "\
{about-with-newline}
{usage-heading} {usage}

{all-args}{after-help}

Examples:
  # 8 connections, each with 32 sends of 1 KiB in flight, for 10 s
  trireme bench
  # latency at a fixed rate
  trireme bench --rate 10000 --duration 60
  # batches of 32 messages
  trireme bench --batch 32
  # with consumers that follow the end of the topic
  trireme bench --readers 2
  # a whole pipeline: send, pop and acknowledge
  trireme bench --readers 1 --ack pop --backlog 1000
  # read the stored messages from the start
  trireme bench --connections 0 --readers 1 --cold
  # compare with this machine's baseline, or measure only the baseline
  trireme bench --floor
  trireme bench floor --dir /var/lib/trireme"
)]
pub(crate) struct Cli {
    /// A subcommand, instead of a benchmark run.
    #[command(subcommand)]
    pub command: Option<Command>,
    #[command(flatten)]
    pub options: Options,
}

/// The subcommands of `trireme bench`.
#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Measure this machine's baseline: the same load, replicated to three logs without a broker
    Floor(FloorOptions),
    /// Answer gRPC sends, receives and acknowledgments without a broker
    #[command(hide = true)]
    GrpcFloor { listen: std::net::SocketAddr },
}

/// The shape of the load.
#[derive(Debug, Clone, Args)]
pub(crate) struct Load {
    /// Number of producer connections
    #[arg(short = 'c', long, value_name = "N", default_value_t = 8, value_parser = clap::value_parser!(u32).range(0..=10_000))]
    pub connections: u32,
    /// Sends in flight per connection
    #[arg(short = 'f', long, value_name = "N", default_value_t = 32, value_parser = clap::value_parser!(u32).range(1..=65_536))]
    pub in_flight: u32,
    /// Message body size
    #[arg(short = 's', long, value_name = "BYTES", default_value_t = 1024, value_parser = clap::value_parser!(u32).range(1..=16_000_000))]
    pub size: u32,
    /// Messages per second across all connections; unlimited by default
    #[arg(short = 'r', long, value_name = "N", value_parser = clap::value_parser!(u64).range(1..))]
    pub rate: Option<u64>,
    /// How long to measure
    #[arg(short = 'd', long, value_name = "SECONDS", default_value_t = 10.0, value_parser = seconds)]
    pub duration: f64,
    /// How long to run before measuring
    #[arg(long, value_name = "SECONDS", default_value_t = 2.0, value_parser = seconds)]
    pub warmup: f64,
    /// Load generator threads
    #[arg(long, value_name = "N", default_value_t = 1, value_parser = threads)]
    pub threads: usize,
    /// Print the result as JSON
    #[arg(long)]
    pub json: bool,
}

/// Options of a benchmark run.
#[derive(Debug, Clone, Args)]
pub(crate) struct Options {
    /// Name servers as host:port, separated by semicolons
    #[arg(short = 'n', long, value_name = "ADDRS", env = "NAMESRV_ADDR", default_value = "127.0.0.1:9876")]
    pub namesrv: String,
    /// Broker addresses, separated by commas; by default, every writable broker in the route
    #[arg(long, value_name = "HOST:PORT", value_delimiter = ',')]
    pub addr: Vec<String>,
    /// Topic name; created if missing
    #[arg(short = 't', long, value_name = "TOPIC", default_value = "TriremeBench", value_parser = topic)]
    pub topic: String,
    /// Number of queues, if the topic is created
    #[arg(short = 'q', long, value_name = "N", default_value_t = 8, value_parser = clap::value_parser!(u32).range(1..=65_536))]
    pub queues: u32,
    /// User that signs the requests [default: the user in tools.yml]
    #[arg(long, value_name = "NAME", env = "TRIREME_USER", requires = "password")]
    pub user: Option<String>,
    /// The user's password; prefer the variable, which stays out of the process list
    #[arg(long, value_name = "TEXT", env = "TRIREME_PASSWORD", hide_env_values = true)]
    pub password: Option<String>,
    /// The user from the operator's `tools.yml`.
    #[arg(skip)]
    pub default_user: Option<Credentials>,
    #[command(flatten)]
    pub load: Load,
    /// Messages per request
    #[arg(short = 'b', long, value_name = "N", default_value_t = 1, value_parser = clap::value_parser!(u32).range(1..=10_000))]
    pub batch: u32,
    /// Send one-way, counting what was written to the sockets
    #[arg(long, conflicts_with = "batch")]
    pub oneway: bool,
    /// Send timer messages with this delay; read latency is then measured from their due time
    #[arg(long, value_name = "SECONDS", conflicts_with = "batch", value_parser = clap::value_parser!(u32).range(1..))]
    pub delay: Option<u32>,
    /// Number of consumer connections per group and broker
    #[arg(long, value_name = "N", default_value_t = 0, value_parser = clap::value_parser!(u32).range(0..=10_000))]
    pub readers: u32,
    /// Filling a large body for each connection would take seconds of the run.
    #[arg(skip)]
    pub body: Arc<OnceLock<bytes::Bytes>>,
    /// Number of consumer groups; each one reads every message
    #[arg(long, value_name = "N", default_value_t = 1, requires = "readers", value_parser = clap::value_parser!(u32).range(1..=1_000))]
    pub groups: u32,
    /// Start consumers at the oldest message instead of the end
    #[arg(long)]
    pub cold: bool,
    /// Acknowledge what is read; a read then counts once its acknowledgment is confirmed
    #[arg(long, value_name = "MODE", requires = "readers", conflicts_with = "cold")]
    pub ack: Option<AckMode>,
    /// Pause the sends while the consumers are this many messages behind
    #[arg(long, value_name = "N", requires = "readers", conflicts_with = "cold", value_parser = clap::value_parser!(u64).range(1..))]
    pub backlog: Option<u64>,
    /// Then measure this machine's baseline, and compare
    #[arg(long)]
    pub floor: bool,
    /// Directory for the logs of --floor; put it on the broker's disk
    #[arg(long, value_name = "DIR", default_value = ".")]
    pub dir: PathBuf,
}

/// How consumers receive and acknowledge, 32 messages at a time.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum AckMode {
    /// Pull, and commit the offset after each batch
    Pull,
    /// Pop, and acknowledge each message
    Pop,
    /// The same in order: a queue's next batch waits for the acknowledgments
    Fifo,
}

impl Options {
    /// The credentials that sign the requests, if any.
    pub fn credentials(&self) -> Option<Credentials> {
        let given = self.user.as_ref().zip(self.password.as_ref());
        given.map(|(user, password)| Credentials::new(user, password)).or_else(|| self.default_user.clone())
    }
}

/// Options of `floor`.
#[derive(Debug, Args)]
pub(crate) struct FloorOptions {
    #[command(flatten)]
    pub load: Load,
    /// Directory for the three 1 GiB logs, which are deleted afterwards
    #[arg(long, value_name = "DIR", default_value = ".")]
    pub dir: PathBuf,
}

fn seconds(text: &str) -> anyhow::Result<f64> {
    let seconds: f64 = text.parse().context("expected a number of seconds, such as 10 or 0.5")?;
    ensure!((0.0..=1_000_000.0).contains(&seconds), "expected 0 to 1000000 seconds");
    Ok(seconds)
}

fn threads(text: &str) -> anyhow::Result<usize> {
    text.parse().ok().filter(|threads| (1..=256).contains(threads)).context("expected 1 to 256")
}

/// Validates a topic name, which is written into frames without escaping.
fn topic(text: &str) -> anyhow::Result<String> {
    let is_legal = |c: char| c.is_ascii_alphanumeric() || "%|-_".contains(c);
    ensure!((1..=127).contains(&text.len()), "expected 1 to 127 characters");
    ensure!(text.chars().all(is_legal), "expected only a-z, A-Z, 0-9, %, |, - and _");
    Ok(text.to_owned())
}
