//! The baseline (`bench floor`): a broker group's I/O without the broker.
//!
//! The same frames arrive over the same connections. One thread batches them into checksummed entries, and
//! writes those to a log and to two followers. Each of the three syncs its log, and a send is acknowledged
//! once two have it. There is no consensus, no consume queue, no validation and no recovery. A broker's rate
//! relative to this can be compared across machines.

mod follower;
mod leader;
mod log;

use std::net::{Ipv4Addr, TcpListener};
use std::path::Path;
use std::sync::Arc;

use anyhow::Context as _;
use clap::Parser as _;
use platform::{Disk as _, OsDisk, Platform};
use tokio::task::JoinSet;

use crate::cli::{Cli, Load};
use crate::cpu::{self, CpuUsage};
use crate::report::Report;
use crate::send::Sender;
use crate::stats::{Phases, Progress, join_all};
use crate::target::Target;
use log::Log;

/// Runs `load` against the baseline, with its logs in a temporary directory under `dir`.
///
/// # Errors
/// If the logs cannot be allocated or a port cannot be bound.
pub(crate) async fn measure(load: &Load, dir: &Path) -> anyhow::Result<Report> {
    let dir = dir.join(format!("trireme-bench-floor-{}", std::process::id()));
    let result = measure_in(load, &dir).await;
    let _ = OsDisk.remove_dir_all(&dir);
    result
}

async fn measure_in(load: &Load, dir: &Path) -> anyhow::Result<Report> {
    OsDisk.create_dir_all(dir).with_context(|| dir.display().to_string())?;
    let log = |name: &str| {
        Log::open(&dir.join(name)).map(Arc::new).with_context(|| dir.join(name).display().to_string())
    };
    let listen = || TcpListener::bind((Ipv4Addr::LOCALHOST, 0));
    let followers = [listen()?, listen()?];
    let addrs = [followers[0].local_addr()?, followers[1].local_addr()?];
    for (listener, name) in followers.into_iter().zip(["follower-1", "follower-2"]) {
        follower::start(listener, log(name)?);
    }
    let listener_for_clients = listen()?;
    let addr = listener_for_clients.local_addr()?.to_string();
    leader::start(listener_for_clients, addrs, log("leader")?)?;

    let mut options = Cli::try_parse_from(["trireme bench"])?.options;
    (options.load, options.addr) = (load.clone(), vec![addr.clone()]);
    let target = Target::direct(&addr);
    let platform = Platform::os();
    let phases = Phases::from_now(&platform, load);
    let mut senders = JoinSet::new();
    for number in 0..load.connections {
        senders.spawn(Sender::new(number, &options, &target, &platform, &phases, &Progress::default()).run());
    }
    let cpu_at_start = cpu::sample_at_start(platform.clone(), phases.clone()).await;
    let sends = join_all(senders).await;
    Ok(Report::new(load, sends, None, cpu_at_start.and_then(CpuUsage::since)))
}
