//! The status monitor, which samples all nodes throughout a run and records every change and crash.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use harness::views::{Role, Status};
use harness::{ClientProxy, ClusterView, NodeView, ProcessState, node_name};
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio::time::{MissedTickBehavior, interval};

use crate::group::{Group, Nodes};
use crate::history::{Actor, Fields, Function, Kind, Process};
use crate::recorder::Recorder;
use crate::workload::PROXY;

const SAMPLE_INTERVAL: Duration = Duration::from_millis(50);

/// Longer, because each sample of a RocketMQ group queries the name server and the brokers' client ports.
const ROCKETMQ_SAMPLE_INTERVAL: Duration = Duration::from_millis(250);

/// The sampling task. Dropping it stops the task.
pub struct StatusMonitor {
    views: watch::Receiver<Option<ClusterView>>,
    task: JoinHandle<()>,
}

impl StatusMonitor {
    /// Starts sampling.
    pub fn start(
        group: Group,
        proxy: Option<Arc<ClientProxy>>,
        nodes: Arc<Nodes>,
        recorder: Recorder,
    ) -> Self {
        let (tx, views) = watch::channel(None);
        let task = tokio::spawn(run(group, proxy, nodes, recorder, tx));
        Self { views, task }
    }

    /// Subscribes to the latest view of the nodes.
    pub fn views(&self) -> watch::Receiver<Option<ClusterView>> {
        self.views.clone()
    }
}

impl StatusMonitor {
    /// Stops the task, and waits until it has dropped its handle to the group.
    pub async fn stop(mut self) {
        self.task.abort();
        // The only possible error is the abort itself.
        let _ = (&mut self.task).await;
    }
}

impl Drop for StatusMonitor {
    fn drop(&mut self) {
        self.task.abort();
    }
}

async fn run(
    group: Group,
    proxy: Option<Arc<ClientProxy>>,
    nodes: Arc<Nodes>,
    recorder: Recorder,
    views: watch::Sender<Option<ClusterView>>,
) {
    let mut seen: HashMap<usize, (u64, Role, Option<String>)> = HashMap::new();
    let is_trireme = !matches!(&group, Group::Attached(group) if !group.is_trireme());
    let mut has_crashed = HashMap::new();
    let mut proxy_exited = false;
    let mut ticks = interval(if is_trireme { SAMPLE_INTERVAL } else { ROCKETMQ_SAMPLE_INTERVAL });
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        ticks.tick().await;
        let view = group.view().await;
        for node in &view.nodes {
            let reason = crash_reason(node);
            let had_crashed = has_crashed.insert(node.id, reason.is_some()) == Some(true);
            if reason.is_some() && !had_crashed {
                let fields =
                    Fields { node: Some(nodes.name(node.id)), error: reason.clone(), ..Fields::default() };
                recorder.record(Process::Named(Actor::Harness), Kind::Info, Function::Exit, fields);
            }
            if let Ok(status) = &node.status {
                let sample = (status.term, status.role, status.leader.clone());
                if seen.get(&node.id) != Some(&sample) {
                    let fields = status_fields(status, &nodes, node.id);
                    recorder.record(Process::Named(Actor::Watch), Kind::Info, Function::Status, fields);
                    seen.insert(node.id, sample);
                }
            }
        }
        let exit = proxy.as_ref().and_then(|proxy| proxy.unexpected_exit());
        if let Some(status) = exit.as_ref().filter(|_| !proxy_exited) {
            let error = Some(format!("exited unexpectedly: {status}"));
            let fields = Fields { node: Some(PROXY.into()), error, ..Fields::default() };
            recorder.record(Process::Named(Actor::Harness), Kind::Info, Function::Exit, fields);
        }
        proxy_exited = exit.is_some();
        views.send_replace(Some(view));
    }
}

/// Why a node exited unexpectedly or stopped applying its log. To clients, the two are equally bad.
fn crash_reason(node: &NodeView) -> Option<String> {
    match (&node.status, node.state) {
        (Ok(status), _) => status.halted.as_ref().map(|reason| format!("stopped applying the log: {reason}")),
        (Err(silence), ProcessState::Crashed) => Some(silence.to_string()),
        (Err(_), _) => None,
    }
}

/// The fields of a status event. Term 0 means that the broker does not report terms.
fn status_fields(status: &Status, nodes: &Nodes, node: usize) -> Fields {
    let leader = status.leader.as_deref();
    let leader = leader.and_then(|name| (0..nodes.size()).find(|node| node_name(*node) == name));
    Fields {
        node: Some(nodes.name(node)),
        term: Some(status.term).filter(|term| *term > 0),
        role: Some(status.role.name().to_owned()),
        leader: leader.map(|leader| nodes.name(leader).to_string()),
        ..Fields::default()
    }
}
