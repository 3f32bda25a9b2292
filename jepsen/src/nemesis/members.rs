//! Changes of members, made with `trireme admin` as an operator would, and optionally interrupted by a kill.
//!
//! Changes run one at a time, and never together with a fault that destroys data. The command is repeated
//! until it succeeds. A change that does not finish is recorded as indeterminate, which fails the liveness
//! check.

use std::process::Stdio;
use std::time::Duration;

use anyhow::{Context, Result, anyhow, ensure};
use harness::views::ChangeStage;
use harness::{Cluster, ClusterView, MovedDisk, node_name};
use rand::Rng;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use serde_json::json;
use tokio::sync::Notify;
use tokio::time::{MissedTickBehavior, interval, sleep, timeout};

use super::{Nemesis, running_leader};
use crate::fault::FaultKind;
use crate::group::NodeAddrs;
use crate::history::{Actor, FaultState, Fields, Function, Kind, Process};
use crate::scenario::plan::{FaultParams, PlannedFault};

/// Longer than the two minutes for which a leader waits for a leaving node.
const CHANGE_TIMEOUT: Duration = Duration::from_secs(180);
const RETRY_INTERVAL: Duration = Duration::from_millis(500);
/// A kill follows its step by up to this long, so that it also hits the moments between the visible steps.
const KILL_DELAY_MS_MAX: u64 = 150;
const VOTERS_MIN: usize = 3;
const VOTERS_MAX: usize = 7;

/// The node that joins and the node that leaves. In a move, they are the same.
#[derive(Clone, Copy)]
struct Change {
    new: Option<usize>,
    old: Option<usize>,
}

impl Change {
    /// The arguments of `trireme admin`. They confirm the risk, since other faults may have nodes down.
    fn args(self, cluster: &Cluster) -> Vec<String> {
        let (new, old) = (self.new.map(|new| cluster.member_spec(new)), self.old.map(node_name));
        let mut args = match (new, old.clone()) {
            (Some(new), Some(old)) => vec!["replaceMember".to_owned(), old, "--with".to_owned(), new],
            (Some(new), None) => vec!["addMember".to_owned(), new],
            (None, old) => ["removeMember".to_owned()].into_iter().chain(old).collect(),
        };
        args.push("--confirm".to_owned());
        args.extend(old.or(self.new.map(node_name)));
        args
    }
}

/// A point in a change at which something is killed.
#[derive(Clone, Copy, Debug)]
enum Step {
    Requested,
    Stage(ChangeStage),
    /// The voters have changed.
    Finished,
}

#[derive(Clone, Copy)]
enum Victim {
    Command,
    Leader,
    Node(usize),
}

impl Nemesis {
    /// Runs a fault that changes the members. Its target is resolved once the previous change has finished.
    pub(super) async fn change_members(self, fault: PlannedFault, mut rng: StdRng) {
        let _guard = self.disk_lock.lock().await;
        let (cluster, change) = match self.prepare(&fault, &mut rng).await {
            Ok(prepared) => prepared,
            Err(error) => {
                return self.record(fault.kind, &[], FaultState::Skipped, Some(format!("{error:#}")));
            }
        };
        let (nodes, args) = (Vec::from_iter(change.old), change.args(cluster));
        let leader = self.views.borrow().as_ref().and_then(running_leader);
        let detail = change.new.map(|new| cluster.member_spec(new));
        Self { leader, ..self.clone() }.record(fault.kind, &nodes, FaultState::Installed, detail);

        let (kill_command, mut last_error) = (Notify::new(), String::new());
        let interruption = async {
            if fault.interrupts {
                self.interrupt(change, fault.duration, &kill_command, rng).await;
            }
        };
        let command = timeout(CHANGE_TIMEOUT, self.repeat(cluster, &args, &kill_command, &mut last_error));
        let result = match tokio::join!(command, interruption).0 {
            Ok(()) => self.complete(cluster, change).await,
            Err(_) => Err(anyhow!("`{}` kept failing or waiting: {last_error}", args.join(" "))),
        };
        match result {
            Ok(()) => self.record(fault.kind, &nodes, FaultState::Healed, None),
            Err(error) => {
                self.record(fault.kind, &nodes, FaultState::Indeterminate, Some(format!("{error:#}")));
            }
        }
    }

    /// Does the operator's work on the machines.
    async fn prepare(&self, fault: &PlannedFault, rng: &mut StdRng) -> Result<(&Cluster, Change)> {
        let (cluster, kind) = (self.group.started()?, fault.kind);
        let size = cluster.members().len();
        ensure!(kind != FaultKind::AddMember || size < VOTERS_MAX, "the group already has {size} members");
        ensure!(kind != FaultKind::RemoveMember || size > VOTERS_MIN, "the group has only {size} members");
        self.wait_for_convergence().await?;
        let old = match kind {
            FaultKind::AddMember => None,
            _ => self.resolve(fault, rng.clone()).await?.first().copied(),
        };
        ensure!(old.is_none_or(|old| cluster.members().contains(&old)), "the target is no longer a member");
        let new = match (kind, old) {
            (FaultKind::RemoveMember, _) => None,
            (FaultKind::MoveMember, Some(node)) => {
                let disks = [MovedDisk::Same, MovedDisk::Copy, MovedDisk::Empty];
                cluster.stop(node).await?;
                cluster.move_node(node, disks[rng.random_range(0..disks.len())]).await?;
                cluster.start_node(node).await?;
                Some(node)
            }
            _ => {
                // The status monitor must know the name before it sees the process.
                let node = self.nodes.push();
                cluster.add_node(node).await?;
                Some(node)
            }
        };
        if let Some(node) = new {
            self.nodes.set_addrs(node, NodeAddrs::of(cluster, node));
        }
        Ok((cluster, Change { new, old }))
    }

    /// Runs the command until it succeeds.
    async fn repeat(&self, cluster: &Cluster, args: &[String], kill: &Notify, last_error: &mut String) {
        let args: Vec<&str> = args.iter().map(String::as_str).collect();
        let mut ticks = interval(RETRY_INTERVAL);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            ticks.tick().await;
            let mut command = cluster.admin(&args);
            tokio::select! {
                output = command.stdout(Stdio::null()).output() => match output {
                    Ok(output) if output.status.success() => return,
                    Ok(output) => String::from_utf8_lossy(&output.stderr).trim().clone_into(last_error),
                    Err(error) => *last_error = error.to_string(),
                },
                () = kill.notified() => self.progress.log(&format!("killed `trireme admin {}`", args[0])),
            }
        }
    }

    /// Kills a random participant at a random step. A node's kill is recorded as a fault of its own, which is
    /// also how a replay repeats it.
    async fn interrupt(&self, change: Change, down: Duration, kill_command: &Notify, mut rng: StdRng) {
        let mut steps = vec![Step::Requested];
        if change.new != change.old {
            steps.extend(change.new.map(|_| Step::Stage(ChangeStage::Copying)));
            steps.extend(change.old.map(|_| Step::Stage(ChangeStage::Leaving)));
            steps.push(Step::Finished);
        }
        let mut victims = vec![Victim::Command, Victim::Leader, Victim::Leader];
        victims.extend(change.new.into_iter().chain(change.old).map(Victim::Node));
        let (Some(&step), Some(&victim)) = (steps.choose(&mut rng), victims.choose(&mut rng)) else { return };
        let Ok(leader) = self.wait_for_step(change, step).await else { return };
        sleep(Duration::from_millis(rng.random_range(0..=KILL_DELAY_MS_MAX))).await;
        let node = match victim {
            Victim::Command => return kill_command.notify_one(),
            Victim::Leader => leader,
            Victim::Node(node) => node,
        };
        let params = FaultParams { lasts_ms: down.as_millis() as u64, ..FaultParams::default() };
        let nemesis = Self { params, leader: Some(leader), ..self.clone() };
        if let Err(error) = nemesis.kill(FaultKind::Kill, &[node], down).await {
            self.record(FaultKind::Kill, &[node], FaultState::Indeterminate, Some(format!("{error:#}")));
        }
    }

    /// Waits until the change has reached or passed `step`, and returns the leader.
    async fn wait_for_step(&self, change: Change, step: Step) -> Result<usize> {
        let (new, old) = (change.new.map(node_name), change.old.map(node_name));
        let has_reached = |view: &ClusterView| {
            let leader = running_leader(view)?;
            let status = view.status(leader)?;
            let is_finished = new.as_ref().is_none_or(|new| status.voters.contains(new))
                && old.as_ref().is_none_or(|old| !status.voters.contains(old));
            let stage = status.change.as_ref().map(|change| change.stage);
            let has_reached = match step {
                Step::Requested => true,
                Step::Stage(ChangeStage::Copying) => stage.is_some(),
                Step::Stage(wanted) => stage == Some(wanted),
                Step::Finished => false,
            };
            (has_reached || is_finished).then_some(leader)
        };
        Ok(self.group.try_wait_for("a step of the change", CHANGE_TIMEOUT, has_reached).await?)
    }

    /// Moves the clients to the new members, and shuts the removed node down.
    async fn complete(&self, cluster: &Cluster, change: Change) -> Result<()> {
        if change.new == change.old {
            return Ok(());
        }
        if let Some(new) = change.new {
            self.nodes.set_member(new, true);
        }
        if let Some(old) = change.old {
            self.nodes.set_member(old, false);
            cluster.retire(old).await.context("failed to shut the removed node down")?;
        }
        let names: Vec<_> = self.nodes.members().into_iter().map(|node| self.nodes.name(node)).collect();
        let fields = Fields { value: Some(json!(names)), ..Fields::default() };
        self.recorder.record(Process::Named(Actor::Harness), Kind::Info, Function::Members, fields);
        Ok(())
    }
}
