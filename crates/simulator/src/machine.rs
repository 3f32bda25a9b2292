//! A simulated machine, and the [`System`] trait for the software that runs on it.

use std::fmt::Debug;
use std::net::{IpAddr, Ipv4Addr};
use std::sync::Arc;
use std::time::Duration;

use platform::Platform;
use platform::sim::{SimClock, SimTasks};
use store::sim::SimDisk;

/// Small enough that a few hundred writes fill several segments.
pub const SEGMENT_BYTES: u64 = 64 << 10;
/// The wall-clock time at which a run starts. The value is arbitrary.
pub const WALL_MS: u64 = 1_700_000_000_000;

/// The address of a machine.
pub fn ip(id: u64) -> IpAddr {
    Ipv4Addr::new(10, 0, 0, id as u8).into()
}

/// The software under test.
pub trait System {
    /// A running node.
    type Process;
    /// Where a write is stored, such as a log index.
    type Position: Copy + Debug + Ord;

    /// The directory of the log's segments.
    const LOG_DIR: &str;
    /// The directories in which bytes decay. One that is listed twice is picked twice as often.
    const DECAY_DIRS: &[&str];
    /// How long faults are injected.
    const FAULT_DURATION: Duration;
    /// How long the group may take to recover after the last fault.
    const RECOVERY_TIMEOUT: Duration;
    /// Interval between checks while waiting for the group.
    const POLL_INTERVAL: Duration;

    /// Starts a node.
    ///
    /// # Errors
    /// If the node fails to start.
    async fn start(&self, boot: Boot) -> anyhow::Result<Self::Process>;

    /// Stops a node. For anything but [`Stop::Shutdown`], its disk and workers have already been frozen.
    ///
    /// # Errors
    /// If a clean shutdown fails.
    async fn stop(&self, process: Self::Process, how: Stop) -> anyhow::Result<()>;

    /// The node's current health.
    fn status(process: &Self::Process) -> Status;

    /// Whether a full disk is an acceptable cause for this failure.
    fn may_fail_on_full_disk(process: &Self::Process, reason: &str) -> bool;

    /// Runs the system's own checks on a node, after each [`crate::Cluster::check_nodes`].
    fn inspect(&self, _process: &mut Self::Process) {}
}

/// The resources of one process start.
pub struct Boot {
    /// The machine's id, from 1.
    pub id: u64,
    /// The machine's disk, clock, network, randomness and workers.
    pub platform: Platform,
    /// The clock in `platform`.
    pub clock: Arc<SimClock>,
    /// The workers in `platform`.
    pub tasks: SimTasks,
}

/// A node's health, as its Raft view reports it.
pub struct Status {
    /// Whether it is the leader and may serve.
    pub is_ready: bool,
    /// Why it has stopped, if it has.
    pub fatal: Option<String>,
    /// Why it no longer applies entries, if it does not.
    pub halted: Option<String>,
    /// Its active alarms.
    pub alarms: Vec<String>,
}

/// How a process stops.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Stop {
    /// The machine loses power, so unflushed writes are lost or torn.
    PowerLoss,
    /// The process is killed, but its writes survive in the page cache.
    Kill,
    /// The process shuts down cleanly.
    Shutdown,
}

/// A disk, and the process that is currently running on it.
pub struct Machine<P> {
    /// The disk, which outlives the process.
    pub disk: SimDisk,
    /// The running node, if any.
    pub process: Option<P>,
    /// The number of starts so far.
    pub starts: u64,
    pub(crate) tasks: Option<SimTasks>,
    /// Whether a sync has been set up to fail.
    pub(crate) has_sync_fault: bool,
    /// Whether the disk has been made nearly full.
    pub(crate) is_full: bool,
}

impl<P> Machine<P> {
    pub(crate) fn new() -> Self {
        let disk = SimDisk::new();
        Self { disk, process: None, starts: 0, tasks: None, has_sync_fault: false, is_full: false }
    }

    /// Whether the disk has lost power or has a sync fault, either of which may stop the node.
    pub fn is_broken(&self) -> bool {
        self.has_sync_fault || self.disk.is_powered_off()
    }

    /// Removes the disk's capacity limit.
    pub fn free_space(&mut self) {
        self.is_full = false;
        self.disk.set_capacity(None);
    }
}
