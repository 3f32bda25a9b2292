//! `trireme bench`: measures a broker's throughput and latency, and compares them with the machine's
//! baseline.
//!
//! It speaks RocketMQ's remoting protocol, so it works with any compatible cluster. Each connection has one
//! task, which keeps its sends in flight and reads and writes many frames at a time. That matters on a small
//! machine, where the generator shares its CPUs with the broker.

mod ack;
mod cli;
mod cpu;
mod floor;
mod grpc_floor;
mod read;
mod report;
mod request;
mod send;
mod send_time;
mod signals;
mod stats;
mod target;

use std::ffi::OsString;
use std::process::ExitCode;
use std::time::Duration;

use admin::Tools;
use anyhow::ensure;
use clap::Parser as _;
use platform::{OsDisk, Platform, Sink};
use protocol::FRAME_BYTES_MAX;
use tokio::task::JoinSet;

use cli::{Cli, Command, Options};
use cpu::CpuUsage;
use report::{BaselineComparison, Report};
use signals::{Interrupted, Signals};
use stats::{Phases, Progress};
use target::Target;

/// An upper bound on a message's size in a request, excluding its body.
const MESSAGE_OVERHEAD_BYTES: u64 = 512;

/// Runs `trireme bench` with the given arguments.
pub fn run(args: impl IntoIterator<Item = OsString>) -> ExitCode {
    let cli = match Cli::try_parse_from(std::iter::once("trireme bench".into()).chain(args)) {
        Ok(cli) => cli,
        Err(error) => {
            let _ = error.print();
            return ExitCode::from(u8::try_from(error.exit_code()).unwrap_or(2));
        }
    };
    let result = match &cli.command {
        Some(Command::Floor(options)) => runtime(options.load.threads).and_then(|runtime| {
            let report = runtime.block_on(floor::measure(&options.load, &options.dir))?;
            print(&report, options.load.json);
            Ok(ExitCode::SUCCESS)
        }),
        Some(Command::GrpcFloor { listen }) => {
            let threads = std::thread::available_parallelism().map_or(1, usize::from);
            runtime(threads).and_then(|runtime| runtime.block_on(grpc_floor::serve(*listen)))
        }
        None => runtime(cli.options.load.threads).and_then(|runtime| {
            let report = runtime.block_on(measure(&cli.options))?;
            print(&report, cli.options.load.json);
            let is_unacknowledged =
                cli.options.ack.is_some() && report.reads.as_ref().is_some_and(|reads| reads.messages == 0);
            Ok(if report.is_empty() || is_unacknowledged { ExitCode::FAILURE } else { ExitCode::SUCCESS })
        }),
    };
    result.unwrap_or_else(|error| {
        Sink::stderr().line(&format!("trireme bench: {error:#}"));
        error.downcast_ref::<Interrupted>().map_or(ExitCode::FAILURE, |signal| signal.exit_code.into())
    })
}

fn print(report: &Report, as_json: bool) {
    let out = Sink::stdout();
    out.line(&if as_json { report.to_json().to_string() } else { report.to_text() });
    out.flush(Duration::from_secs(5));
}

fn runtime(threads: usize) -> anyhow::Result<tokio::runtime::Runtime> {
    let mut builder = match threads {
        1 => tokio::runtime::Builder::new_current_thread(),
        _ => tokio::runtime::Builder::new_multi_thread(),
    };
    Ok(builder.worker_threads(threads.max(1)).enable_all().build()?)
}

/// Runs one benchmark against a cluster.
async fn measure(options: &Options) -> anyhow::Result<Report> {
    let (batch, size) = (u64::from(options.batch), u64::from(options.load.size));
    let request_bytes = batch * (size + MESSAGE_OVERHEAD_BYTES);
    ensure!(
        request_bytes <= FRAME_BYTES_MAX as u64,
        "{batch} messages of {size} bytes make a request of {request_bytes} bytes, the limit is {FRAME_BYTES_MAX}"
    );
    let tools = Tools::find(&OsDisk)?;
    let platform = tools.platform()?;
    let options = &Options { default_user: tools.user, ..options.clone() };
    let target = Target::find(options, &platform).await?;
    let groups = ack::group_names(options, platform.clock.wall_ms());
    let mut signals = if options.ack.is_some() { Signals::catch()? } else { Signals::default() };
    let result = signals.race(generate_load(options, &target, &platform, &groups)).await;
    if options.ack.is_some()
        && let Err(error) = signals.race(ack::delete_groups(&target, &groups)).await
    {
        Sink::stderr().line(&format!("trireme bench: failed to delete the group {}: {error:#}", groups[0]));
    }
    let mut report = result?;
    if options.floor {
        let load = cli::Load { rate: None, ..options.load.clone() };
        let floor = signals.race(floor::measure(&load, &options.dir)).await?;
        report.comparison = Some(BaselineComparison::new(&report, &floor));
    }
    Ok(report)
}

async fn generate_load(
    options: &Options,
    target: &Target,
    platform: &Platform,
    groups: &[String],
) -> anyhow::Result<Report> {
    // Do this before the clock starts: it is slow with thousands of queues.
    let queues = read::queues(options, target).await?;
    if options.ack.is_some() {
        ack::create_groups(options, target, groups).await?;
    }
    let mut phases = Phases::from_now(platform, &options.load);
    if options.load.connections == 0 && options.cold {
        phases.measure_from = phases.start; // no warm-up, since each message is read only once
    }
    let progress = Progress::default();
    let mut senders = JoinSet::new();
    for number in 0..options.load.connections {
        let sender = send::Sender::new(number, options, target, platform, &phases, &progress);
        senders.spawn(sender.run());
    }
    let mut readers = JoinSet::new();
    for group in groups {
        for share in read::shares(&queues, options.readers as usize) {
            readers
                .spawn(read::Reader::new(group, share, options, target, platform, &phases, &progress).run());
        }
    }
    let cpu_at_start = tokio::spawn(cpu::sample_at_start(platform.clone(), phases.clone()));
    let progress_task = tokio::spawn(stats::print_progress(platform.clone(), phases.clone(), progress));
    let sends = stats::join_all(senders).await;
    let reads = stats::join_all(readers).await;
    progress_task.abort();
    // A cold read can finish before the measurement would have started.
    let cpu = if cpu_at_start.is_finished() { cpu_at_start.await?.and_then(CpuUsage::since) } else { None };
    Ok(Report::new(&options.load, sends, reads, cpu))
}
