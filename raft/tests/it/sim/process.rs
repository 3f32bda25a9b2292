//! Runs a Raft node on a simulated machine.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use raft::{Node, NodeConfig, NodeId, View};
use simulator::{Boot, NODE_COUNT, SEGMENT_BYTES, Status, Stop, System, WALL_MS, ip};
use store::FlushMode;
use tokio::task::JoinHandle;
use tokio::time::timeout;

use super::clients::Nodes;
use super::ledger::{Ledger, RecordingApply};
use crate::group::{Echo, Recorder};

const START_TIMEOUT: Duration = Duration::from_secs(60);
const PORT: u16 = 10_911;

pub type Cluster = simulator::Cluster<RaftNodes>;

/// The system under test: Raft nodes whose state machine records what it applies.
pub struct RaftNodes {
    pub flush: FlushMode,
    /// Whether every acknowledged entry is on a majority of the disks, so that leaders never conflict.
    pub is_durable: bool,
    pub ledger: Ledger,
    pub nodes: Nodes,
    /// The configuration files that differ from the default, by machine.
    pub files: BTreeMap<NodeId, ConfigFile>,
}

/// The part of a node's configuration that depends on the members.
#[derive(Clone)]
pub struct ConfigFile {
    pub members: BTreeMap<NodeId, SocketAddr>,
    pub joins_group: bool,
}

impl Default for ConfigFile {
    /// The file of the initial members.
    fn default() -> Self {
        let members = (1..=NODE_COUNT).map(|id| (id, SocketAddr::new(ip(id), PORT))).collect();
        Self { members, joins_group: false }
    }
}

impl RaftNodes {
    pub fn file(&self, id: NodeId) -> ConfigFile {
        self.files.get(&id).cloned().unwrap_or_default()
    }

    /// The address on which a node listens, or would if it were set up now.
    pub fn addr(&self, id: NodeId) -> SocketAddr {
        self.file(id).members.get(&id).copied().unwrap_or(SocketAddr::new(ip(id), PORT))
    }
}

/// A running node.
pub struct Process {
    pub node: Node,
    pub recorder: Recorder,
    watcher: JoinHandle<()>,
    /// Whether the node knew at the last check that it cannot allocate another segment.
    knows_disk_is_full: bool,
}

/// The views of all running nodes.
pub fn views(cluster: &Cluster) -> BTreeMap<NodeId, View> {
    cluster.processes().map(|(id, process)| (id, process.node.view())).collect()
}

/// Describes the nodes for a violation. It leaves out timestamps, which would differ between two runs.
pub fn describe(cluster: &Cluster) -> String {
    let describe_node = |(id, view): (NodeId, View)| {
        let View { term, role, leader, applied_index, fenced, halted, fatal, alarms, .. } = view;
        let (voters, version, waits_for) = (view.voters, view.roster.version, view.change_waits_for);
        format!(
            "node {id}: term {term}, {role:?}, leader {leader:?}, applied {applied_index}, fenced {fenced}, \
             halted {halted:?}, fatal {fatal:?}, alarms {alarms:?}, voters {voters:?}, roster {version}, \
             waiting for {waits_for:?}"
        )
    };
    views(cluster).into_iter().map(describe_node).collect::<Vec<_>>().join("; ")
}

impl System for RaftNodes {
    type Process = Process;
    type Position = u64;

    const LOG_DIR: &str = "/node/commitlog/commitlog";
    const DECAY_DIRS: &[&str] = &[Self::LOG_DIR, Self::LOG_DIR, "/node/raft", "/node"];
    const FAULT_DURATION: Duration = Duration::from_secs(20);
    const RECOVERY_TIMEOUT: Duration = Duration::from_secs(90);
    const POLL_INTERVAL: Duration = Duration::from_millis(50);

    async fn start(&self, Boot { id, platform, clock, .. }: Boot) -> anyhow::Result<Process> {
        // Nothing in this crate may depend on the wall clock, so every restart sets it back.
        clock.set_wall_ms(WALL_MS + id);
        let file = self.file(id);
        let members = file.members.iter().map(|(id, addr)| (*id, addr.to_string())).collect();
        let mut config = NodeConfig::new("group", id, members, self.addr(id), "/node");
        config.bootstrap = !file.joins_group;
        config.segment_bytes = SEGMENT_BYTES;
        config.entry_bytes_max = 16 << 10;
        config.flush = self.flush;

        let recorder = Recorder::default();
        let apply = RecordingApply { node: id, recorder: recorder.clone(), ledger: self.ledger.clone() };
        let starting = Node::start_on_current_runtime(config, platform, apply, Arc::new(Echo));
        let node = timeout(START_TIMEOUT, starting).await.expect("the start does not hang")?;
        node.set_ready_to_leave(true); // it has no clients to hand over
        let (ledger, mut views) = (self.ledger.clone(), node.views());
        let watcher = tokio::spawn(async move {
            while views.changed().await.is_ok() {
                ledger.observe_view(id, &views.borrow_and_update());
            }
        });
        self.nodes.lock().insert(id, node.clone());
        Ok(Process { node, recorder, watcher, knows_disk_is_full: false })
    }

    async fn stop(&self, process: Process, how: Stop) -> anyhow::Result<()> {
        self.nodes.lock().remove(&process.node.id());
        let result = if how == Stop::Shutdown {
            process.node.shutdown().await
        } else {
            process.node.crash().await;
            Ok(())
        };
        process.watcher.abort();
        Ok(result?)
    }

    fn status(process: &Process) -> Status {
        let view = process.node.view();
        Status { is_ready: view.is_ready(), fatal: view.fatal, halted: view.halted, alarms: view.alarms }
    }

    /// Segments are so small here that one can fill up before the node learns that the next does not fit.
    fn may_fail_on_full_disk(process: &Process, reason: &str) -> bool {
        !process.knows_disk_is_full && reason.contains("failed to create the segment")
    }

    fn inspect(&self, process: &mut Process) {
        process.knows_disk_is_full = process.node.log().remaining_capacity().is_some();
        // A deposed leader's uncommitted entries can arrive late, and must not be mistaken for a conflict.
        let alarms = process.node.view().alarms;
        for alarm in alarms.iter().filter(|alarm| self.is_durable && alarm.contains("bootstrapped twice")) {
            self.ledger.violation(format!("false alarm on node {}: {alarm}", process.node.id()));
        }
    }
}
