//! Disk faults: wiped, rolled-back and corrupted stores, full and slow disks, and power loss.
//!
//! Faults that destroy or change data run one at a time, because the group is only guaranteed to survive one.
//! The next one waits until all nodes have the same data again and none is fenced.

use std::time::Duration;

use anyhow::{Context, Result, anyhow, ensure};
use harness::{ClusterView, ProcessState, node_name};
use rand::Rng;
use rand::rngs::StdRng;
use serde_json::Value;
use tokio::time::{Instant, sleep};

use super::Nemesis;
use crate::fault::FaultKind;
use crate::history::FaultState;

/// The read rate of a slow disk. At this rate, a test segment takes 17 s to read.
const SLOW_BYTES_PER_SECOND: u64 = 1 << 20;
/// How long a node may take to catch up with the others.
const CONVERGENCE_TIMEOUT: Duration = Duration::from_secs(60);

impl Nemesis {
    pub(super) async fn wipe(&self, nodes: &[usize], down: Duration) -> Result<()> {
        let _guard = self.disk_lock.lock().await;
        for node in nodes {
            self.wait_for_convergence().await?;
            self.group.started()?.kill(*node).await?;
            self.group.started()?.wipe(*node).await?;
            self.record(FaultKind::Wipe, nodes, FaultState::Installed, None);
            sleep(down).await;
            self.group.started()?.start_node(*node).await?;
            self.wait_for_convergence().await?;
        }
        self.record(FaultKind::Wipe, nodes, FaultState::Healed, None);
        Ok(())
    }

    pub(super) async fn roll_back(&self, nodes: &[usize], age: Duration) -> Result<()> {
        let _guard = self.disk_lock.lock().await;
        for node in nodes {
            self.wait_for_convergence().await?;
            self.group.started()?.kill(*node).await?;
            let copy = self.group.started()?.copy_store(*node).await;
            self.group.started()?.start_node(*node).await?;
            let copy = copy?;
            self.wait_for_convergence().await?;
            sleep(age).await;
            self.group.started()?.kill(*node).await?;
            self.group.started()?.restore_store(*node, &copy).await?;
            self.record(FaultKind::DiskRollback, nodes, FaultState::Installed, None);
            self.group.started()?.start_node(*node).await?;
            self.wait_for_convergence().await?;
        }
        self.record(FaultKind::DiskRollback, nodes, FaultState::Healed, None);
        Ok(())
    }

    pub(super) async fn flip_bit(&self, nodes: &[usize], down: Duration, mut rng: StdRng) -> Result<()> {
        let _guard = self.disk_lock.lock().await;
        for node in nodes {
            self.wait_for_convergence().await?;
            self.group.started()?.kill(*node).await?;
            let (cluster, node, choice) = (self.group.started()?.clone(), *node, rng.random());
            let flipped = tokio::task::spawn_blocking(move || cluster.flip_bit(node, choice)).await?;
            let state = if flipped.is_ok() { FaultState::Installed } else { FaultState::Skipped };
            self.record(
                FaultKind::BitFlip,
                nodes,
                state,
                Some(flipped.unwrap_or_else(|error| format!("{error:#}"))),
            );
            sleep(down).await;
            self.group.started()?.start_node(node).await?;
            self.wait_for_convergence().await?;
        }
        self.record(FaultKind::BitFlip, nodes, FaultState::Healed, None);
        Ok(())
    }

    pub(super) async fn cut_power(&self, nodes: &[usize], down: Duration) -> Result<()> {
        self.group.started()?.cut_power(nodes).await?;
        self.record(FaultKind::PowerCut, nodes, FaultState::Installed, None);
        sleep(down).await;
        for node in nodes {
            self.group.started()?.start_node(*node).await?;
        }
        self.record(FaultKind::PowerCut, nodes, FaultState::Healed, None);
        Ok(())
    }

    /// Restarts the nodes with a cold page cache and throttled reads. The restart is needed because pages
    /// that a running node has mapped cannot be evicted.
    pub(super) async fn slow_reads(&self, nodes: &[usize], duration: Duration) -> Result<()> {
        for node in nodes {
            self.group.started()?.kill(*node).await?;
            let (cluster, node) = (self.group.started()?.clone(), *node);
            tokio::task::spawn_blocking(move || cluster.evict_store(node)).await??;
            self.group.started()?.start_node(node).await?;
            if let Err(error) = self.group.started()?.slow_reads(node, SLOW_BYTES_PER_SECOND) {
                self.record(FaultKind::SlowRead, nodes, FaultState::Skipped, Some(format!("{error:#}")));
                return Ok(());
            }
        }
        self.record(FaultKind::SlowRead, nodes, FaultState::Installed, None);
        sleep(duration).await;
        for node in nodes {
            self.group.started()?.end_slow_reads(*node);
        }
        self.record(FaultKind::SlowRead, nodes, FaultState::Healed, None);
        Ok(())
    }

    /// Waits until all nodes have the same data and may vote.
    pub(super) async fn wait_for_convergence(&self) -> Result<()> {
        let deadline = Instant::now() + CONVERGENCE_TIMEOUT;
        loop {
            let (from, upto) = self.wait_for_catch_up(deadline).await?;
            match self.digests(from, upto).await {
                Ok(digests) => return check_digests(&digests, from, upto),
                // Another fault may have hit a node in the meantime.
                Err(error) if Instant::now() > deadline => return Err(error),
                Err(_) => {}
            }
        }
    }

    /// Waits until all nodes are running, follow one leader, are unfenced, and have applied the commit index
    /// that was first observed. Returns a range of log indexes that all of them have.
    async fn wait_for_catch_up(&self, deadline: Instant) -> Result<(u64, u64)> {
        let mut target_index = None;
        let what = "every node to catch up and be unfenced";
        let timeout = deadline.saturating_duration_since(Instant::now());
        let cluster = self.group.started()?;
        cluster
            .try_wait_for(what, timeout, |view| {
                // A crashed node is not restarted until the final healing, so waiting is pointless.
                if let Some(exited) = view.nodes.iter().find(|node| node.state == ProcessState::Crashed) {
                    return Some(Err(anyhow!("{} exited unexpectedly", node_name(exited.id))));
                }
                let leader = view.converged()?;
                let target_index = *target_index.get_or_insert(view.status(leader)?.commit_index);
                let has_caught_up =
                    |status: &harness::views::Status| !status.fenced && status.applied_index >= target_index;
                view.statuses()
                    .all(|(_, status)| has_caught_up(status))
                    .then(|| common_range(view))
                    .flatten()
                    .map(Ok)
            })
            .await?
    }

    async fn digests(&self, from: u64, upto: u64) -> Result<Vec<Value>> {
        let cluster = self.group.started()?;
        let mut digests = Vec::new();
        for node in cluster.members() {
            let mut digest = cluster.digest(node, from, upto).await?;
            ensure!(digest["from"] == from, "{} has deleted entry {from} meanwhile", node_name(node));
            digests.push(digest["digest"].take());
        }
        Ok(digests)
    }
}

fn check_digests(digests: &[Value], from: u64, upto: u64) -> Result<()> {
    ensure!(
        digests.iter().all(|digest| *digest == digests[0]),
        "entries {from} to {upto} differ between the members: {digests:?}"
    );
    Ok(())
}

/// The inclusive range of log indexes that every node has retained and applied.
fn common_range(view: &ClusterView) -> Option<(u64, u64)> {
    let from = view.statuses().map(|(_, status)| status.purged_index + 1).max()?;
    let upto = view.statuses().map(|(_, status)| status.applied_index).min()?;
    (from <= upto).then_some((from, upto))
}

impl Nemesis {
    pub(super) async fn fill_disk(&self, nodes: &[usize], duration: Duration) -> Result<()> {
        for node in nodes {
            let (cluster, node) = (self.group.started()?.clone(), *node);
            let filled = tokio::task::spawn_blocking(move || cluster.fill_disk(node)).await?;
            if let Err(error) = filled {
                self.record(FaultKind::FullDisk, nodes, FaultState::Skipped, Some(format!("{error:#}")));
                return Ok(());
            }
        }
        self.record(FaultKind::FullDisk, nodes, FaultState::Installed, None);
        sleep(duration).await;
        for node in nodes {
            self.group
                .started()?
                .unfill_disk(*node)
                .with_context(|| format!("failed to free the disk of {}", node_name(*node)))?;
        }
        self.record(FaultKind::FullDisk, nodes, FaultState::Healed, None);
        Ok(())
    }
}
