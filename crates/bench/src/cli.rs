//! The command line of `trireme bench`.

use std::path::PathBuf;

use anyhow::{Context as _, ensure};
use clap::{Args, Parser, Subcommand};
use protocol::signature::Credentials;

/// The producer and consumer group of every run.
pub(crate) const GROUP: &str = "trireme-bench";

/// Benchmark a Trireme or RocketMQ broker
#[derive(Debug, Parser)]
#[command(
    name = "trireme bench",
    args_conflicts_with_subcommands = true,
    after_help = "\
The numbers are those of requests that were answered between the warm-up and the end. Without --rate each connection sends as
soon as it has an answer, and latency says how long the answers took. With --rate messages are due at fixed times, and one that
had to wait for its turn counts from when it was due: a broker that stands still is seen in every message that it held up.",
    // clap wraps `after_help`, which breaks commands, but never a template's own text.
    help_template = "\
{about-with-newline}
{usage-heading} {usage}

{all-args}{after-help}

Examples:
  # 8 connections with 32 sends of 1 KB in flight each, for 10 s
  trireme bench
  # Latency at a fixed rate
  trireme bench --rate 10000 --duration 60
  # Messages in batches
  trireme bench --batch 32
  # With consumers at the end of the topic
  trireme bench --readers 2
  # Read what is stored, from the beginning
  trireme bench --connections 0 --readers 1 --cold
  # Also measure what this machine allows for the same job, or only that
  trireme bench --floor
  trireme bench floor --dir /var/lib/trireme"
)]
pub(crate) struct Cli {
    /// Something else than a run.
    #[command(subcommand)]
    pub command: Option<Command>,
    #[command(flatten)]
    pub options: Options,
}

/// What there is beside a run.
#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Measure what this machine allows: the same frames into three logs with a majority synced, and no
    /// broker
    Floor(FloorOptions),
}

/// The shape of the load.
#[derive(Debug, Clone, Args)]
pub(crate) struct Load {
    /// Connections that send
    #[arg(short = 'c', long, value_name = "N", default_value_t = 8, value_parser = clap::value_parser!(u32).range(0..=10_000))]
    pub connections: u32,
    /// Sends in flight a connection
    #[arg(short = 'f', long, value_name = "N", default_value_t = 32, value_parser = clap::value_parser!(u32).range(1..=65_536))]
    pub in_flight: u32,
    /// Bytes of a message's body
    #[arg(short = 's', long, value_name = "BYTES", default_value_t = 1024, value_parser = clap::value_parser!(u32).range(1..=16_000_000))]
    pub size: u32,
    /// Messages a second over all connections; as many as there are answers if not given
    #[arg(short = 'r', long, value_name = "N", value_parser = clap::value_parser!(u64).range(1..))]
    pub rate: Option<u64>,
    /// Seconds that are measured
    #[arg(short = 'd', long, value_name = "SECONDS", default_value_t = 10.0, value_parser = seconds)]
    pub duration: f64,
    /// Seconds before that
    #[arg(long, value_name = "SECONDS", default_value_t = 2.0, value_parser = seconds)]
    pub warmup: f64,
    /// Threads of the generator
    #[arg(long, value_name = "N", default_value_t = 1, value_parser = threads)]
    pub threads: usize,
    /// Print one JSON value
    #[arg(long)]
    pub json: bool,
}

/// Flags of a run.
#[derive(Debug, Clone, Args)]
pub(crate) struct Options {
    /// Name servers, host:port;host:port
    #[arg(short = 'n', long, value_name = "ADDRS", env = "NAMESRV_ADDR", default_value = "127.0.0.1:9876")]
    pub namesrv: String,
    /// Connect to these broker addresses only, separated by commas; else to all that the route has for
    /// writing
    #[arg(long, value_name = "HOST:PORT", value_delimiter = ',')]
    pub addr: Vec<String>,
    /// The topic; made if it is missing
    #[arg(short = 't', long, value_name = "TOPIC", default_value = "TriremeBench", value_parser = topic)]
    pub topic: String,
    /// Queues of the topic, if it is made
    #[arg(short = 'q', long, value_name = "N", default_value_t = 8, value_parser = clap::value_parser!(u32).range(1..=65_536))]
    pub queues: u32,
    /// Who signs the requests, if the cluster asks for users [default: the user of tools.yml]
    #[arg(long, value_name = "NAME", env = "TRIREME_USER", requires = "password")]
    pub user: Option<String>,
    /// That user's password. The variable keeps it out of the list of processes
    #[arg(long, value_name = "TEXT", env = "TRIREME_PASSWORD", hide_env_values = true)]
    pub password: Option<String>,
    /// The user of the operator's `tools.yml`.
    #[arg(skip)]
    pub default_user: Option<Credentials>,
    #[command(flatten)]
    pub load: Load,
    /// Messages a request
    #[arg(short = 'b', long, value_name = "N", default_value_t = 1, value_parser = clap::value_parser!(u32).range(1..=10_000))]
    pub batch: u32,
    /// Want no answers: counts what was written to the sockets
    #[arg(long, conflicts_with = "batch")]
    pub oneway: bool,
    /// Connections that consume
    #[arg(long, value_name = "N", default_value_t = 0, value_parser = clap::value_parser!(u32).range(0..=10_000))]
    pub readers: u32,
    /// Consumer groups, each with that many readers: every group gets every message
    #[arg(long, value_name = "N", default_value_t = 1, requires = "readers", value_parser = clap::value_parser!(u32).range(1..=1_000))]
    pub groups: u32,
    /// They begin with the oldest messages, not with the next ones
    #[arg(long)]
    pub cold: bool,
    /// Afterwards measure what this machine allows, and print the share
    #[arg(long)]
    pub floor: bool,
    /// Where the logs of --floor lie: on the disk of the broker
    #[arg(long, value_name = "DIR", default_value = ".")]
    pub dir: PathBuf,
}

impl Options {
    /// Who signs the requests.
    pub fn credentials(&self) -> Option<Credentials> {
        let given = self.user.as_ref().zip(self.password.as_ref());
        given.map(|(user, password)| Credentials::new(user, password)).or_else(|| self.default_user.clone())
    }
}

/// Flags of `floor`.
#[derive(Debug, Args)]
pub(crate) struct FloorOptions {
    #[command(flatten)]
    pub load: Load,
    /// Where its three logs lie, 1 GiB each; removed afterwards
    #[arg(long, value_name = "DIR", default_value = ".")]
    pub dir: PathBuf,
}

fn seconds(text: &str) -> anyhow::Result<f64> {
    let seconds: f64 = text.parse().context("not a number of seconds, such as 10 or 0.5")?;
    ensure!((0.0..=1_000_000.0).contains(&seconds), "the limits are 0 and 1000000 seconds");
    Ok(seconds)
}

fn threads(text: &str) -> anyhow::Result<usize> {
    text.parse().ok().filter(|threads| (1..=256).contains(threads)).context("the limits are 1 and 256")
}

/// Validates a topic name, which is written into frames without escaping.
fn topic(text: &str) -> anyhow::Result<String> {
    let is_legal = |c: char| c.is_ascii_alphanumeric() || "%|-_".contains(c);
    ensure!((1..=127).contains(&text.len()), "a topic has 1 to 127 characters");
    ensure!(text.chars().all(is_legal), "a topic has a-z, A-Z, 0-9, %, |, - and _");
    Ok(text.to_owned())
}
