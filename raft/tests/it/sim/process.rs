//! Runs a Raft node on a simulated machine.

use std::collections::BTreeMap;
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

pub type Cluster = simulator::Cluster<RaftNodes>;

/// The system under test: Raft nodes whose state machine records what it applies.
pub struct RaftNodes {
    pub flush: FlushMode,
    /// Whether every acknowledged entry is on a majority of the disks, so that leaders never conflict.
    pub is_durable: bool,
    pub ledger: Ledger,
    pub nodes: Nodes,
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
        format!(
            "node {id}: term {term}, {role:?}, leader {leader:?}, applied {applied_index}, fenced {fenced}, \
             halted {halted:?}, fatal {fatal:?}, alarms {alarms:?}"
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
        let addr = |id| std::net::SocketAddr::new(ip(id), 10_911);
        let members = (1..=NODE_COUNT).map(|id| (id, addr(id).to_string())).collect();
        let mut config = NodeConfig::new("group", id, members, addr(id), "/node");
        config.segment_bytes = SEGMENT_BYTES;
        config.entry_bytes_max = 16 << 10;
        config.flush = self.flush;

        let recorder = Recorder::default();
        let apply = RecordingApply { node: id, recorder: recorder.clone(), ledger: self.ledger.clone() };
        let starting = Node::start_on_current_runtime(config, platform, apply, Arc::new(Echo));
        let node = timeout(START_TIMEOUT, starting).await.expect("the start does not hang")?;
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
