//! Disks that are replaced, rolled back or corrupted. A group of three survives this for one disk at a time,
//! so the next loss happens only after the group has recovered.

use std::path::Path;
use std::time::Duration;

use raft::{NodeId, View};
use rand::Rng;
use simulator::{Machine, NODE_COUNT, Stop, ip};
use store::sim::SimDisk;
use tokio::time::{Instant, sleep};

use super::leadership::{wait_for_successor, wait_until_all_follow};
use super::process::{Cluster, describe, views};
use super::{decay, faults};

/// The minimum age of a backup that is restored. Peers save their records only periodically, so they might
/// not detect a shorter rollback.
const BACKUP_AGE_MIN: Duration = Duration::from_secs(3);
/// How long it may take to detect a rollback, or to recover from one.
const ROLLBACK_TIMEOUT: Duration = Duration::from_secs(30);
/// Rounds per scripted run.
const ROUNDS: u64 = 3;
/// How long a node is left behind.
const LAG: Duration = Duration::from_secs(1);
/// More operations than any disk performs.
const NEVER: u64 = u64::MAX / 2;

/// A copy of a node's disk.
struct Backup {
    id: NodeId,
    disk: SimDisk,
    taken_at: Instant,
}

/// Injects ordinary faults, and sometimes replaces a disk or restores a backup.
pub async fn random_faults(cluster: &mut Cluster) {
    let mut backup = None;
    let inject = async |cluster: &mut Cluster| {
        if cluster.rng.random_ratio(1, 4) {
            lose_disk(cluster, &mut backup).await;
        } else {
            faults::random_fault(cluster).await;
        }
    };
    cluster.inject_faults(inject).await;
}

async fn lose_disk(cluster: &mut Cluster, backup: &mut Option<Backup>) {
    let id = cluster.rng.random_range(1..=NODE_COUNT);
    let seed = cluster.rng.random();
    if backup.is_none() {
        let disk = cluster.machines[&id].disk.crash(seed);
        disk.set_capacity(None);
        *backup = Some(Backup { id, disk, taken_at: Instant::now() });
    }
    if !is_fully_replicated(cluster) {
        return;
    }
    if let Some(backup) = backup.take_if(|backup| backup.taken_at.elapsed() > BACKUP_AGE_MIN) {
        restore(cluster, backup).await;
    } else {
        cluster.stop(id, Stop::PowerLoss).await;
        cluster.replace_disk(id);
        cluster.start(id).await;
    }
}

/// Rolls a disk back while the other nodes are up to detect it, and waits for the node to recover.
async fn restore(cluster: &mut Cluster, Backup { id, disk, .. }: Backup) {
    cluster.log(&format!("roll back the disk of {id}"));
    cluster.end_faults().await;
    for machine in cluster.machines.values() {
        machine.disk.cut_power_after(NEVER);
    }
    cluster.stop(id, Stop::PowerLoss).await;
    cluster.machine(id).disk = disk;
    cluster.start(id).await;
    let has_recovered = |view: &View| view.leader.is_some() && !view.fenced;
    if !wait_for_view(cluster, id, Duration::from_millis(20), has_recovered).await {
        cluster.ledger.violation(format!("node {id} did not recover from a rollback: {}", describe(cluster)));
    }
}

/// Whether every node is running on a healthy disk and is not fenced.
pub fn is_fully_replicated(cluster: &Cluster) -> bool {
    let views = views(cluster);
    views.len() as u64 == NODE_COUNT
        && !cluster.machines.values().any(Machine::is_broken)
        && views.values().all(|view| !view.fenced && view.commit_index > 0)
}

/// The worst case for a damaged disk: one follower lags, so only two nodes have the latest entries, and then
/// the leader's disk is rolled back or a byte of those entries decays.
pub async fn damage_leader(cluster: &mut Cluster, decays: bool) {
    for _ in 0..ROUNDS {
        let Some((leader, _)) = wait_until_all_follow(cluster).await else { return };
        let backup = cluster.machines[&leader].disk.crash(cluster.rng.random());
        sleep(BACKUP_AGE_MIN).await;
        let lagging = leader % NODE_COUNT + 1;
        cluster.log(&format!("damage the disk of {leader} while {lagging} lags"));
        cluster.isolate(lagging);
        let flushed = |cluster: &Cluster| cluster.process(leader).node.log().ends().flushed.0;
        let start = flushed(cluster);
        sleep(LAG).await;
        let end = flushed(cluster);
        cluster.stop(leader, Stop::PowerLoss).await;
        let is_rolled_back = !decays || start >= end;
        if is_rolled_back {
            cluster.machine(leader).disk = backup;
        } else {
            let offset = cluster.rng.random_range(start..end);
            decay::corrupt_log(cluster, leader, offset);
        }
        // Let the two nodes that lack the entries connect first.
        cluster.net.heal();
        cluster.isolate(lagging % NODE_COUNT + 1);
        cluster.start(leader).await;
        if is_rolled_back
            && !wait_for_view(cluster, leader, Duration::from_millis(1), |view| view.fenced).await
        {
            return cluster.ledger.violation(format!("node {leader} was rolled back, but is not fenced"));
        }
        sleep(3 * LAG).await;
        cluster.net.heal();
    }
}

/// The worst case for a new disk: only one other node has the entries that it had acknowledged, and the first
/// node it reaches is a deposed leader that knows nothing of them.
pub async fn connect_new_disk_to_deposed_leader(cluster: &mut Cluster) {
    for _ in 0..ROUNDS {
        let Some((old, term)) = wait_until_all_follow(cluster).await else { return };
        cluster.isolate(old);
        let Some(next) = wait_for_successor(cluster, term).await else { return };
        sleep(LAG).await;
        let third = (1..=NODE_COUNT).find(|id| ![old, next].contains(id)).expect("there are three nodes");
        cluster.stop(third, Stop::PowerLoss).await;
        cluster.replace_disk(third);
        cluster.net.heal();
        cluster.isolate(next);
        cluster.start(third).await;
        sleep(LAG).await;
        cluster.net.heal();
    }
}

/// The worst case for a corrupt vote: a node that followed the leader without voting for it has written that
/// term to only one of its vote file's two slots.
pub async fn corrupt_vote(cluster: &mut Cluster) {
    for _ in 0..ROUNDS {
        let Some((old, _)) = wait_until_all_follow(cluster).await else { return };
        let next = old % NODE_COUNT + 1;
        let follower = next % NODE_COUNT + 1;
        cluster.isolate(follower);
        let _ = cluster.process(old).node.transfer_leader(next, LAG).await; // any leader will do
        cluster.net.reset(ip(next), ip(follower)); // the vote request must not arrive late
        cluster.net.heal();
        let Some((_, term)) = wait_until_all_follow(cluster).await else { return };
        sleep(LAG).await;
        cluster.isolate(follower);
        cluster.stop(follower, Stop::PowerLoss).await;
        cluster.decayed.clear(); // later writes have repaired the file
        cluster.decay_in(follower, Path::new("/node/raft/vote"));
        cluster.start(follower).await;
        if views(cluster).get(&follower).is_some_and(|view| view.term < term && !view.fenced) {
            return cluster.ledger.violation(format!("node {follower} lost term {term}, but is not fenced"));
        }
        cluster.net.heal();
    }
}

/// Polls a node's view until `is_met`. Returns `false` after [`ROLLBACK_TIMEOUT`].
async fn wait_for_view(
    cluster: &Cluster,
    id: NodeId,
    interval: Duration,
    is_met: impl Fn(&View) -> bool,
) -> bool {
    let deadline = Instant::now() + ROLLBACK_TIMEOUT;
    while Instant::now() < deadline {
        if views(cluster).get(&id).is_some_and(&is_met) {
            return true;
        }
        sleep(interval).await;
    }
    false
}
