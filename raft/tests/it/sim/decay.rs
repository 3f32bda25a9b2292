//! Bit rot on one disk, and the repairs that a broker would perform.

use std::path::Path;

use raft::NodeId;
use rand::Rng;
use simulator::{NODE_COUNT, SEGMENT_BYTES, System};
use store::LogReader;

use super::faults;
use super::process::{Cluster, RaftNodes};

/// Corrupts a byte, repairs the logs, or injects an ordinary fault.
pub async fn random_fault(cluster: &mut Cluster) {
    if cluster.rng.random_ratio(1, 4) {
        return cluster.decay();
    }
    if cluster.rng.random_ratio(1, 4) {
        return repair(cluster);
    }
    faults::random_fault(cluster).await;
}

/// Corrupts the byte at a commitlog offset.
pub fn corrupt_log(cluster: &mut Cluster, id: NodeId, offset: u64) {
    let base = offset - offset % SEGMENT_BYTES;
    let path = Path::new(RaftNodes::LOG_DIR).join(format!("{base:020}"));
    cluster.log(&format!("corrupt commitlog offset {offset} on {id}"));
    cluster.machines[&id].disk.corrupt(&path, (offset - base) as usize);
    cluster.decayed.insert(path);
}

/// Scrubs every log, and repairs its damage from the other nodes.
pub fn repair(cluster: &Cluster) {
    let logs: Vec<_> = cluster.processes().map(|(_, process)| process.node.log()).collect();
    for log in &logs {
        let mut next = Some(log.ends().min);
        while let Some(from) = next {
            next = log.scrub(from, SEGMENT_BYTES);
        }
        for damage in log.damage() {
            let range = &damage.range;
            let repair_from = |source: &LogReader| {
                let intact = source.read_intact(range.first_index, range.next_index);
                log.repair(range, &intact).is_ok_and(|missing| missing.is_empty())
            };
            let is_lost = !logs.iter().any(repair_from) && logs.len() as u64 == NODE_COUNT;
            log.set_lost(range, is_lost);
        }
    }
}
