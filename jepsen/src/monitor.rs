//! Looks at all nodes the whole time, and takes down what they say whenever it changes.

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

/// How often.
const SAMPLE_INTERVAL: Duration = Duration::from_millis(50);

/// How often, where each look asks a name server and the brokers' clients' port.
const ROCKETMQ_SAMPLE_INTERVAL: Duration = Duration::from_millis(250);

/// The task that looks. Dropping it ends it.
pub struct StatusMonitor {
    views: watch::Receiver<Option<ClusterView>>,
    task: JoinHandle<()>,
}

impl StatusMonitor {
    /// Starts looking.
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

    /// What was seen last, and what comes.
    pub fn views(&self) -> watch::Receiver<Option<ClusterView>> {
        self.views.clone()
    }
}

impl StatusMonitor {
    /// Ends the task, and returns when it has let go of the group.
    pub async fn stop(mut self) {
        self.task.abort();
        // The error says that it was aborted.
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
    let mut seen: Vec<Option<(u64, Role, Option<String>)>> = vec![None; group.size()];
    let is_trireme = !matches!(&group, Group::Attached(group) if !group.is_trireme());
    let mut has_crashed = vec![false; group.size()];
    let mut proxy_exited = false;
    let mut ticks = interval(if is_trireme { SAMPLE_INTERVAL } else { ROCKETMQ_SAMPLE_INTERVAL });
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        ticks.tick().await;
        let view = group.view().await;
        for node in &view.nodes {
            let reason = crash_reason(node);
            if reason.is_some() && !has_crashed[node.id] {
                let fields =
                    Fields { node: Some(nodes.name(node.id)), error: reason.clone(), ..Fields::default() };
                recorder.record(Process::Named(Actor::Harness), Kind::Info, Function::Exit, fields);
            }
            has_crashed[node.id] = reason.is_some();
            if let Ok(status) = &node.status {
                let sample = (status.term, status.role, status.leader.clone());
                if seen[node.id].as_ref() != Some(&sample) {
                    let fields = status_fields(status, &nodes, node.id);
                    recorder.record(Process::Named(Actor::Watch), Kind::Info, Function::Status, fields);
                    seen[node.id] = Some(sample);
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

/// How a node ended without our doing, or why it applies nothing any more, which is no better for its clients.
fn crash_reason(node: &NodeView) -> Option<String> {
    match (&node.status, node.state) {
        (Ok(status), _) => status.halted.as_ref().map(|reason| format!("applies nothing any more: {reason}")),
        (Err(silence), ProcessState::Crashed) => Some(silence.to_string()),
        (Err(_), _) => None,
    }
}

/// A broker that tells no term is in none.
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
