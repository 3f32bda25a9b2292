//! The operator, who sets up machines, changes the members, and repeats each command until it is done.

use std::sync::Arc;
use std::time::Duration;

use raft::{MemberChange, NodeId, PlanStatus, Roster, View};
use simulator::{NODE_COUNT, Stop, System};
use tokio::time::{Instant, sleep, timeout};

use super::process::{Cluster, ConfigFile, RaftNodes, describe, views};

/// The operator interrupts a command after this long.
const COMMAND_TIMEOUT: Duration = Duration::from_secs(2);
/// How long a removed node may take to find out.
const REFUSAL_TIMEOUT: Duration = Duration::from_secs(10);

/// Makes one change at a time, and never updates the configuration file of an existing node.
#[derive(Default)]
pub struct Operator {
    /// The command that is not done yet.
    pub command: Option<MemberChange>,
}

/// The newest roster that any node has published.
pub fn roster(cluster: &Cluster) -> Arc<Roster> {
    cluster.system.ledger.newest_roster()
}

/// The members, including one that is being added.
pub fn members(cluster: &Cluster) -> Vec<NodeId> {
    let roster = roster(cluster);
    if roster.is_empty() { (1..=NODE_COUNT).collect() } else { roster.members.keys().copied().collect() }
}

/// The ready leader and its view.
pub fn leader(cluster: &Cluster) -> Option<(NodeId, View)> {
    views(cluster).into_iter().find(|(_, view)| view.is_ready())
}

/// Waits until `is_met`, while restarting failed nodes. Records a violation if that takes too long.
pub async fn wait_until(cluster: &mut Cluster, what: &str, is_met: impl Fn(&Cluster) -> bool) -> Option<()> {
    let deadline = Instant::now() + RaftNodes::RECOVERY_TIMEOUT;
    while !is_met(cluster) {
        pause(cluster, deadline, what).await?;
    }
    Some(())
}

/// One round of a wait. Returns `None` once there is a violation, such as the missed deadline.
async fn pause(cluster: &mut Cluster, deadline: Instant, what: &str) -> Option<()> {
    sleep(RaftNodes::POLL_INTERVAL).await;
    cluster.restart_failed().await;
    if Instant::now() > deadline {
        cluster.ledger.violation(format!("timed out waiting for {what}: {}", describe(cluster)));
    }
    cluster.ledger.is_clean().then_some(())
}

/// Starts a spare machine whose file lists the current members and itself. Returns its id and address.
async fn start_spare(cluster: &mut Cluster) -> (NodeId, String) {
    let id = cluster.add_machine();
    let members = members(cluster).into_iter().chain([id]).map(|id| (id, cluster.system.addr(id))).collect();
    cluster.system.files.insert(id, ConfigFile { members, joins_group: true });
    cluster.start(id).await;
    (id, cluster.system.addr(id).to_string())
}

impl Operator {
    /// Starts a spare machine in order to add it, and returns its id.
    pub async fn add(&mut self, cluster: &mut Cluster) -> NodeId {
        let (node, addr) = start_spare(cluster).await;
        self.decide(cluster, MemberChange::Add { node, addr });
        node
    }

    /// Starts a spare machine in order to replace `old` with it.
    pub async fn replace(&mut self, cluster: &mut Cluster, old: NodeId) {
        let (new, addr) = start_spare(cluster).await;
        self.decide(cluster, MemberChange::Replace { old, new, addr });
    }

    /// Restarts a member on another port, with its own disk or an empty one, in order to move it there.
    pub async fn relocate(&mut self, cluster: &mut Cluster, id: NodeId, keeps_disk: bool) {
        cluster.stop(id, Stop::PowerLoss).await;
        if !keeps_disk {
            cluster.replace_disk(id);
        }
        let mut addr = cluster.system.addr(id);
        addr.set_port(addr.port() + 1);
        cluster.system.files.entry(id).or_default().members.insert(id, addr);
        cluster.start(id).await;
        self.decide(cluster, MemberChange::Replace { old: id, new: id, addr: addr.to_string() });
    }

    /// Makes `command` the one to run.
    pub fn decide(&mut self, cluster: &Cluster, command: MemberChange) {
        cluster.log(&format!("decide on {command:?}"));
        self.command = Some(command);
    }

    /// The node that the command adds.
    pub fn newcomer(&self) -> Option<NodeId> {
        match self.command {
            Some(MemberChange::Add { node, .. }) => Some(node),
            Some(MemberChange::Replace { old, new, .. }) if old != new => Some(new),
            _ => None,
        }
    }

    /// The node that the command moves to another address.
    pub fn moving(&self) -> Option<NodeId> {
        match self.command {
            Some(MemberChange::Replace { old, new, .. }) if old == new => Some(new),
            _ => None,
        }
    }

    /// Runs the command once. It may fail for any reason, and is forgotten only when the leader calls it done.
    pub async fn attempt(&mut self, cluster: &Cluster) {
        let Some((command, (id, _))) = self.command.as_ref().zip(leader(cluster)) else { return };
        let outcome = timeout(COMMAND_TIMEOUT, cluster.process(id).node.begin_change(command, true)).await;
        let status = outcome.map(|result| result.map(|plan| plan.status));
        if !matches!(status, Ok(Ok(PlanStatus::InProgress))) {
            cluster.log(&format!("{command:?} on {id}: {status:?}"));
        }
        if matches!(status, Ok(Ok(PlanStatus::Done))) {
            self.command = None;
        }
    }

    /// Repeats the command until it is done or `is_met`.
    pub async fn repeat_until(
        &mut self,
        cluster: &mut Cluster,
        is_met: impl Fn(&Cluster) -> bool,
    ) -> Option<()> {
        let deadline = Instant::now() + RaftNodes::RECOVERY_TIMEOUT;
        while let Some(command) = self.command.clone().filter(|_| !is_met(cluster)) {
            self.attempt(cluster).await;
            pause(cluster, deadline, &format!("{command:?}")).await?;
        }
        Some(())
    }

    /// Completes the command, and switches off the nodes that have been removed.
    pub async fn complete(&mut self, cluster: &mut Cluster) -> Option<()> {
        self.repeat_until(cluster, |_| false).await?;
        retire_removed(cluster).await;
        Some(())
    }
}

/// Switches off the nodes that have been removed.
pub async fn retire_removed(cluster: &mut Cluster) {
    let roster = roster(cluster);
    for id in cluster.ids().into_iter().filter(|id| roster.removed.contains(id)) {
        cluster.retire(id).await;
    }
}

/// Starts each removed node on its old disk. It must get no entries, and must learn that it was removed,
/// unless all the members that it knows have left or moved as well.
pub async fn check_removed_are_refused(cluster: &mut Cluster) -> Option<()> {
    let roster = roster(cluster);
    for id in roster.removed.iter().copied() {
        cluster.revive(id).await;
        let Some(view) = views(cluster).remove(&id) else {
            cluster.retire(id).await;
            continue;
        };
        let last = cluster.process(id).node.log().last();
        let is_known = |member: &NodeId| {
            let is_listed = cluster.system.file(id).members.contains_key(member) && view.roster.is_empty();
            is_listed || view.roster.members.contains_key(member)
        };
        let can_ask = roster.members.iter().any(|(member, addr)| !addr.is_moved && is_known(member));
        let deadline = Instant::now() + REFUSAL_TIMEOUT;
        while can_ask && views(cluster).get(&id).is_none_or(|view| view.removed.is_none()) {
            pause(cluster, deadline, &format!("the refusal of node {id}")).await?;
        }
        if cluster.is_running(id) && cluster.process(id).node.log().last() > last {
            cluster.ledger.violation(format!("node {id} received entries after its removal"));
        }
        cluster.retire(id).await;
    }
    Some(())
}
