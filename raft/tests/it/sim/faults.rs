//! The ordinary faults, which the random schedules share.

use std::time::Duration;

use raft::NodeId;
use rand::Rng;
use simulator::{SEGMENT_BYTES, Stop};
use store::CommitlogOffset;
use tokio::time::timeout;

use super::process::Cluster;

/// Injects one fault of a machine, disk or link, or purges a log.
pub async fn random_fault(cluster: &mut Cluster) {
    if cluster.rng.random()
        && let Some(id) = cluster.pick_stopped()
    {
        // Sometimes the power fails again during recovery.
        if cluster.rng.random_ratio(1, 5) {
            let steps = cluster.rng.random_range(1..60);
            cluster.machine(id).disk.cut_power_after(steps);
        }
        cluster.start(id).await;
    }
    match cluster.rng.random_range(0..16) {
        2 | 3 => {
            let steps = cluster.rng.random_range(1..60);
            // Scheduling a later cut would restore the power of a disk that has just lost it.
            if let Some(id) = cluster.pick_running().filter(|id| !cluster.machines[id].disk.is_powered_off())
            {
                cluster.schedule_power_cut(id, steps);
            }
        }
        6 => cluster.cut_all_power().await,
        7 | 8 => cluster.partition_randomly(),
        9..=11 => cluster.heal(),
        12 => cluster.reset_connections(),
        fault => {
            let Some(id) = cluster.pick_running() else { return };
            match fault {
                0 | 1 => cluster.stop(id, Stop::PowerLoss).await,
                4 => cluster.stop(id, Stop::Kill).await,
                5 => cluster.stop(id, Stop::Shutdown).await,
                13 => cluster.disturb_disk(id),
                _ => purge(cluster, id).await,
            }
        }
    }
}

/// Takes a checkpoint and purges all but the last two segments. Either step may fail.
pub async fn purge(cluster: &Cluster, id: NodeId) {
    cluster.log(&format!("purge {id}"));
    let node = &cluster.process(id).node;
    let end = node.log().ends().committed.0.saturating_sub(SEGMENT_BYTES);
    let before = CommitlogOffset(end - end % SEGMENT_BYTES);
    let purging = async { (node.checkpoint_now().await, node.purge_before(before).await) };
    let result = timeout(Duration::from_secs(1), purging).await;
    cluster.log(&format!("purged {result:?}"));
}
