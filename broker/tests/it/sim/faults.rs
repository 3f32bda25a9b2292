//! The fault schedules, and the random faults.

use std::ops::Range;
use std::time::Duration;

use rand::Rng;
use simulator::Stop;
use tokio::time::{sleep, timeout};

use super::full_disks::Fill;
use super::process::Cluster;

/// Length of a pause in milliseconds. The range spans both the election timeout and the clients' timeout.
const PAUSE_MS: Range<u64> = 50..6_000;

/// The faults of a run. The first three schedules are random, and the others are scripted.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Faults {
    /// Failures of machines, disks and links.
    #[default]
    Random,
    /// The same, and the bytes of one disk decay.
    RandomWithDecay,
    /// The same, and processes are paused or machines suspended.
    RandomWithPauses,
    /// This machine loses power at this disk operation, and later all machines do.
    PowerCut(u64, u64),
    /// A follower gets a snapshot instead of the entries that contain its clients' sends.
    SnapshotGap,
    /// The disks fill up while waiting messages pin the oldest segment.
    FullDisks(Fill),
    /// A broker loses its disk while access control is enforced.
    Wipe,
    /// A broker is replaced with a spare machine, among random faults.
    Replacement,
}

/// Injects one fault of a machine, disk or link, or takes a checkpoint.
pub async fn random_fault(cluster: &mut Cluster, faults: Faults) {
    if faults == Faults::RandomWithDecay && cluster.rng.random_ratio(1, 4) {
        return cluster.decay();
    }
    if faults == Faults::RandomWithPauses && cluster.rng.random_ratio(1, 3) {
        return pause(cluster).await;
    }
    cluster.maybe_restart().await;
    let target = cluster.pick_running();
    match (cluster.rng.random_range(0..15), target) {
        (0 | 1, Some(id)) => cluster.stop(id, Stop::PowerLoss).await,
        (2 | 3, Some(id)) => {
            let steps = cluster.rng.random_range(1..60);
            cluster.schedule_power_cut(id, steps);
        }
        (4 | 5, Some(id)) => cluster.stop(id, Stop::Kill).await,
        (6, Some(id)) => cluster.stop(id, Stop::Shutdown).await,
        (7, _) => cluster.cut_all_power().await,
        (8, _) => cluster.partition_randomly(),
        (9..=11, _) => cluster.heal(),
        (12, _) => cluster.reset_connections(),
        (13, Some(id)) => cluster.disturb_disk(id),
        (14, Some(id)) => {
            cluster.log(&format!("checkpoint {id}"));
            // It may fail or time out.
            let _ =
                timeout(Duration::from_secs(1), cluster.process(id).node.group.raft.checkpoint_now()).await;
        }
        _ => {}
    }
}

/// Pauses a broker's process, or suspends its machine, which also stops its monotonic clock. Incoming data
/// waits in its sockets.
async fn pause(cluster: &mut Cluster) {
    let Some(id) = cluster.pick_running() else { return };
    let duration = Duration::from_millis(cluster.rng.random_range(PAUSE_MS));
    let is_suspended: bool = cluster.rng.random();
    cluster.log(&format!("pause {id} for {duration:?}, suspended: {is_suspended}"));
    let process = cluster.process(id);
    process.group.pause();
    sleep(duration).await;
    if is_suspended {
        process.clock.record_suspension(duration);
    }
    process.group.resume();
}
