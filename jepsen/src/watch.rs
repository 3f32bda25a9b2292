//! Looks at all nodes the whole time, and takes down what they say whenever it changes.

use std::sync::Arc;
use std::time::Duration;

use harness::views::{Role, Status};
use harness::{ClientProxy, NodeView, Run, View, node_name};
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio::time::{MissedTickBehavior, interval};

use crate::group::{Group, Nodes};
use crate::history::{Facts, Function, Kind, Named, Process};
use crate::recorder::Recorder;
use crate::workload::PROXY;

/// How often.
const LOOK_EVERY: Duration = Duration::from_millis(50);

/// How often, where each look asks a name server and the brokers' clients' port.
const LOOK_OUTSIDE_EVERY: Duration = Duration::from_millis(250);

/// The task that looks. Dropping it ends it.
pub struct Watch {
    views: watch::Receiver<Option<View>>,
    task: JoinHandle<()>,
}

impl Watch {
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
    pub fn views(&self) -> watch::Receiver<Option<View>> {
        self.views.clone()
    }
}

impl Watch {
    /// Ends the task, and returns when it has let go of the group.
    pub async fn stop(mut self) {
        self.task.abort();
        // The error says that it was aborted.
        let _ = (&mut self.task).await;
    }
}

impl Drop for Watch {
    fn drop(&mut self) {
        self.task.abort();
    }
}

async fn run(
    group: Group,
    proxy: Option<Arc<ClientProxy>>,
    nodes: Arc<Nodes>,
    recorder: Recorder,
    views: watch::Sender<Option<View>>,
) {
    let mut seen: Vec<Option<(u64, Role, Option<String>)>> = vec![None; group.size()];
    let is_ours = !matches!(&group, Group::Attached(group) if !group.is_ours());
    let mut ended = vec![false; group.size()];
    let mut proxy_exited = false;
    let mut ticks = interval(if is_ours { LOOK_EVERY } else { LOOK_OUTSIDE_EVERY });
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        ticks.tick().await;
        let view = group.view().await;
        for node in &view.nodes {
            let why = gave_up(node);
            if why.is_some() && !ended[node.id] {
                let facts = Facts { node: Some(nodes.name(node.id)), error: why.clone(), ..Facts::default() };
                recorder.record(Process::Named(Named::Harness), Kind::Info, Function::Exit, facts);
            }
            ended[node.id] = why.is_some();
            if let Ok(status) = &node.status {
                let word = (status.term, status.role, status.leader.clone());
                if seen[node.id].as_ref() != Some(&word) {
                    let facts = sighting(status, &nodes, node.id);
                    recorder.record(Process::Named(Named::Watch), Kind::Info, Function::Status, facts);
                    seen[node.id] = Some(word);
                }
            }
        }
        let exit = proxy.as_ref().and_then(|proxy| proxy.unexpected_exit());
        if let Some(status) = exit.as_ref().filter(|_| !proxy_exited) {
            let error = Some(format!("exited unexpectedly: {status}"));
            let facts = Facts { node: Some(PROXY.into()), error, ..Facts::default() };
            recorder.record(Process::Named(Named::Harness), Kind::Info, Function::Exit, facts);
        }
        proxy_exited = exit.is_some();
        views.send_replace(Some(view));
    }
}

/// How a node ended without our doing, or why it applies nothing any more, which is no better for its clients.
fn gave_up(node: &NodeView) -> Option<String> {
    match (&node.status, node.run) {
        (Ok(status), _) => status.halted.as_ref().map(|why| format!("applies nothing any more: {why}")),
        (Err(silence), Run::Ended) => Some(silence.to_string()),
        (Err(_), _) => None,
    }
}

/// A broker that tells no term is in none.
fn sighting(status: &Status, nodes: &Nodes, node: usize) -> Facts {
    let leader = status.leader.as_deref();
    let leader = leader.and_then(|name| (0..nodes.size()).find(|node| node_name(*node) == name));
    Facts {
        node: Some(nodes.name(node)),
        term: Some(status.term).filter(|term| *term > 0),
        role: Some(status.role.name().to_owned()),
        leader: leader.map(|leader| nodes.name(leader).to_string()),
        ..Facts::default()
    }
}
