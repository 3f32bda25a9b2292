//! The nemesis, which injects the planned faults of a phase and records their outcomes.

mod bucket;
mod disk;
mod members;
mod network;
mod proxy;

use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result, bail};
use harness::{ClientProxy, ClusterView, ProcessState};
use platform::RngSource;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use serde_json::json;
use tokio::sync::{Mutex, watch};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, sleep_until, timeout};

use crate::bucket::BucketDir;
use crate::fault::FaultKind;
use crate::group::{Group, Nodes};
use crate::history::{Actor, FaultState, Fields, Function, Kind, Process};
use crate::progress::Progress;
use crate::recorder::Recorder;
use crate::scenario::Target;
use crate::scenario::plan::{FaultParams, PlannedFault};

/// How long a fault that targets the leader waits for there to be one.
const LEADER_TIMEOUT: Duration = Duration::from_secs(5);
/// The longest interval between two transfers of a storm.
const TRANSFER_INTERVAL: Duration = Duration::from_millis(300);
/// How long a node may take to rejoin during a rolling restart.
const REJOIN_TIMEOUT: Duration = Duration::from_secs(30);

/// Installs and heals faults. Each fault runs on its own clone.
#[derive(Clone)]
pub struct Nemesis {
    /// The group under test.
    pub group: Group,
    /// The proxy in front of the group, if the run has one.
    pub proxy: Option<Arc<ClientProxy>>,
    /// The group's object storage, if the run provides it.
    pub bucket: Option<Arc<BucketDir>>,
    /// The nodes' names and addresses.
    pub nodes: Arc<Nodes>,
    /// Records each change in a fault's state.
    pub recorder: Recorder,
    /// The latest status of the nodes.
    pub views: watch::Receiver<Option<ClusterView>>,
    /// The source of random choices.
    pub rng: Arc<dyn RngSource>,
    /// Held by a fault that destroys or changes data, or changes the members.
    pub disk_lock: Arc<Mutex<()>>,
    /// The progress output.
    pub progress: Progress,
    /// The parameters of the current fault.
    pub params: FaultParams,
    /// The leader when the current fault started.
    pub leader: Option<usize>,
}

impl Nemesis {
    /// Injects the faults of a phase that starts now, and returns once the last one is healed.
    pub async fn run(&self, phase: &str, faults: &[PlannedFault]) {
        let start = Instant::now();
        let mut running = JoinSet::new();
        for (number, fault) in faults.iter().cloned().enumerate() {
            let params = FaultParams {
                nodes: Vec::new(),
                lasts_ms: fault.duration.as_millis() as u64,
                by_ms: fault.by_ms,
                shape: fault.shape,
            };
            let nemesis = Self { params, ..self.clone() };
            let name = format!("target {phase} {number}");
            running.spawn(async move {
                sleep_until(start + fault.at).await;
                let rng = nemesis.rng.rng(&name);
                if fault.kind.changes_members() {
                    // Healing cannot undo half a change, so it continues even if the phase is interrupted.
                    let _ = tokio::spawn(nemesis.change_members(fault, rng)).await;
                } else {
                    nemesis.fault(fault, rng).await;
                }
            });
        }
        while running.join_next().await.is_some() {}
    }

    async fn fault(&self, fault: PlannedFault, rng: StdRng) {
        let kind = fault.kind;
        let nodes = match self.resolve(&fault, rng.clone()).await {
            Ok(nodes) => nodes,
            Err(error) => {
                self.record(kind, &[], FaultState::Skipped, Some(format!("{error:#}")));
                return;
            }
        };
        let leader = self.views.borrow().as_ref().and_then(running_leader);
        Self { leader, ..self.clone() }.install(fault, nodes, rng).await;
    }

    async fn install(&self, fault: PlannedFault, nodes: Vec<usize>, rng: StdRng) {
        let kind = fault.kind;
        let result = match kind {
            FaultKind::Kill | FaultKind::KillAll => self.kill(kind, &nodes, fault.duration).await,
            FaultKind::Pause => self.pause(&nodes, fault.duration).await,
            FaultKind::RollingRestart => self.rolling_restart(&nodes, fault.duration).await,
            FaultKind::TransferStorm => self.transfer_storm(&nodes, fault.duration, rng).await,
            FaultKind::Wipe => self.wipe(&nodes, fault.duration).await,
            FaultKind::DiskRollback => self.roll_back(&nodes, fault.duration).await,
            FaultKind::BitFlip => self.flip_bit(&nodes, fault.duration, rng).await,
            FaultKind::ClockJump => self.jump_clock(&nodes, fault.duration, fault.by_ms).await,
            FaultKind::StuckLog => self.block_log(&nodes, fault.duration).await,
            FaultKind::FullDisk => self.fill_disk(&nodes, fault.duration).await,
            FaultKind::PowerCut => self.cut_power(&nodes, fault.duration).await,
            FaultKind::SlowRead => self.slow_reads(&nodes, fault.duration).await,
            FaultKind::BucketOutage | FaultKind::DamageObject => {
                self.damage_bucket(kind, fault.duration, rng).await
            }
            FaultKind::Partition => self.partition(&nodes, fault.shape, fault.duration).await,
            FaultKind::Flap => self.flap(&nodes, fault.duration, rng).await,
            FaultKind::ResetLinks => self.reset_links(&nodes, fault.duration, rng).await,
            FaultKind::Swizzle => self.swizzle(&nodes, fault.duration, rng).await,
            FaultKind::SlowLink => self.slow_links(&nodes, fault.duration, fault.by_ms).await,
            FaultKind::KillNamesrv => self.kill_namesrv(fault.duration).await,
            FaultKind::KillProxy | FaultKind::StopProxy => self.restart_proxy(kind, fault.duration).await,
            FaultKind::AddMember
            | FaultKind::RemoveMember
            | FaultKind::ReplaceMember
            | FaultKind::MoveMember => {
                unreachable!("`change_members` runs these faults")
            }
        };
        if let Err(error) = result {
            self.record(kind, &nodes, FaultState::Indeterminate, Some(format!("{error:#}")));
        }
    }

    async fn kill(&self, kind: FaultKind, nodes: &[usize], down: Duration) -> Result<()> {
        if let Err(error) = self.group.kill_together(nodes).await {
            self.group.undo(nodes).await?;
            return Err(error);
        }
        self.record(kind, nodes, FaultState::Installed, None);
        sleep(down).await;
        for node in nodes {
            self.group.start_node(*node).await?;
        }
        self.record(kind, nodes, FaultState::Healed, None);
        Ok(())
    }

    async fn pause(&self, nodes: &[usize], duration: Duration) -> Result<()> {
        for node in nodes {
            if let Err(error) = self.group.pause(*node).await {
                self.group.undo(nodes).await?;
                return Err(error);
            }
        }
        self.record(FaultKind::Pause, nodes, FaultState::Installed, None);
        sleep(duration).await;
        for node in nodes {
            self.group.resume(*node).await?;
        }
        self.record(FaultKind::Pause, nodes, FaultState::Healed, None);
        Ok(())
    }

    async fn transfer_storm(&self, nodes: &[usize], duration: Duration, mut rng: StdRng) -> Result<()> {
        let end = Instant::now() + duration;
        let mut views = self.views.clone();
        let mut transfers = 0_u32;
        self.record(FaultKind::TransferStorm, nodes, FaultState::Installed, None);
        while Instant::now() < end {
            let leader = views.borrow_and_update().as_ref().and_then(running_leader);
            let to = self.nodes.members().choose(&mut rng).copied().unwrap_or_default();
            // A node that has just lost leadership rejects the request; keep going.
            if let Some(from) = leader.filter(|from| *from != to)
                && self.group.transfer_leader(from, to).await.is_ok()
            {
                transfers += 1;
            }
            let _ = timeout(TRANSFER_INTERVAL, views.changed()).await; // a timeout is expected
        }
        let detail = Some(format!("{transfers} times"));
        self.record(FaultKind::TransferStorm, nodes, FaultState::Healed, detail);
        Ok(())
    }

    async fn jump_clock(&self, nodes: &[usize], duration: Duration, by_ms: i64) -> Result<()> {
        for node in nodes {
            if let Err(error) = self.group.started()?.shift_clock(*node, by_ms) {
                self.record(FaultKind::ClockJump, nodes, FaultState::Skipped, Some(format!("{error:#}")));
                return Ok(());
            }
        }
        self.record(FaultKind::ClockJump, nodes, FaultState::Installed, Some(format!("by {by_ms} ms")));
        // The clock keeps running from the shifted time, so the jump excuses nothing once it is undone.
        sleep(duration).await;
        for node in nodes {
            self.group.started()?.shift_clock(*node, 0)?;
        }
        self.record(FaultKind::ClockJump, nodes, FaultState::Healed, None);
        Ok(())
    }

    async fn block_log(&self, nodes: &[usize], duration: Duration) -> Result<()> {
        for node in nodes {
            if let Err(error) = self.group.started()?.block_log(*node).await {
                self.record(FaultKind::StuckLog, nodes, FaultState::Skipped, Some(format!("{error:#}")));
                return Ok(());
            }
        }
        self.record(FaultKind::StuckLog, nodes, FaultState::Installed, None);
        sleep(duration).await;
        for node in nodes {
            self.group.started()?.unblock_log(*node).await?;
        }
        self.record(FaultKind::StuckLog, nodes, FaultState::Healed, None);
        Ok(())
    }

    async fn rolling_restart(&self, nodes: &[usize], down: Duration) -> Result<()> {
        self.record(FaultKind::RollingRestart, nodes, FaultState::Installed, None);
        for node in nodes {
            self.group.stop(*node).await?;
            sleep(down).await;
            self.group.start_node(*node).await?;
            let what = format!("all nodes to be serving after {} restarted", self.nodes.name(*node));
            self.group.try_wait_for(&what, REJOIN_TIMEOUT, ClusterView::converged).await?;
        }
        self.record(FaultKind::RollingRestart, nodes, FaultState::Healed, None);
        Ok(())
    }

    /// Resolves the fault's target to nodes, using their current roles.
    async fn resolve(&self, fault: &PlannedFault, mut rng: StdRng) -> Result<Vec<usize>> {
        if !fault.nodes.is_empty() {
            let named = fault
                .nodes
                .iter()
                .map(|name| self.nodes.find_by_name(name).with_context(|| format!("no node {name}")));
            return named.collect();
        }
        let target = fault.target.unwrap_or(Target::All);
        let mut views = self.views.clone();
        let seen = views.wait_for(|view| {
            let leader = view.as_ref().and_then(running_leader);
            view.is_some() && (leader.is_some() || !target.needs_leader())
        });
        let view = match timeout(LEADER_TIMEOUT, seen).await {
            Ok(view) => view
                .context("the status monitor has stopped")?
                .clone()
                .context("no status has been sampled")?,
            Err(_) => bail!("no leader for {LEADER_TIMEOUT:?}"),
        };
        let members: Vec<_> =
            view.nodes.iter().map(|node| (node.id, node.state == ProcessState::Up)).collect();
        let mut nodes = target.resolve(&members, running_leader(&view), &mut rng)?;
        if fault.kind == FaultKind::RollingRestart {
            nodes.sort_unstable();
        }
        Ok(nodes)
    }

    fn record(&self, kind: FaultKind, nodes: &[usize], state: FaultState, error: Option<String>) {
        let names: Vec<_> = nodes.iter().map(|node| self.nodes.name(*node)).collect();
        self.show_progress(
            &format!("{} {}", kind.as_str(), names.join(", ")),
            nodes,
            state,
            error.as_deref(),
        );
        let value = match state {
            FaultState::Installed => json!(FaultParams { nodes: names, ..self.params.clone() }),
            _ => json!({ "nodes": names }),
        };
        let fields = Fields { value: Some(value), state: Some(state), error, ..Fields::default() };
        self.recorder.record(Process::Named(Actor::Nemesis), Kind::Info, Function::Fault(kind), fields);
    }

    fn show_progress(&self, label: &str, nodes: &[usize], state: FaultState, error: Option<&str>) {
        let label = label.trim_end();
        let detail = error.map_or_else(String::new, |error| format!(": {error}"));
        match state {
            FaultState::Installed => {
                let role = self
                    .leader
                    .filter(|leader| nodes.contains(leader) && nodes.len() < self.nodes.members().len());
                let role = if role.is_some() { ", the leader" } else { "" };
                self.progress.fault(label);
                self.progress.log(&format!("{label}{role}{detail}"));
            }
            FaultState::Healed => {
                self.progress.healed(label);
                self.progress.log(&format!("{label}: healed{detail}"));
            }
            FaultState::Skipped => self.progress.log(&format!("{label}: SKIPPED{detail}")),
            FaultState::Indeterminate => {
                self.progress.healed(label);
                self.progress.log(&format!("{label}: state unknown{detail}"));
            }
        }
    }
}

/// The leader, unless the view is stale and that node has since been paused or killed.
fn running_leader(view: &ClusterView) -> Option<usize> {
    view.leader().filter(|leader| view.is_up(*leader))
}
