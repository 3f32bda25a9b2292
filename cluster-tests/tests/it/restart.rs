//! Restarts, after a clean shutdown or with a torn write at the end of the log.

use std::io::IoSlice;
use std::path::{Path, PathBuf};

use platform::{Disk, OpenMode, OsDisk};

use crate::fixture::TestGroup;

#[tokio::test]
#[ignore = "slow"]
async fn a_rolling_restart_under_load_loses_nothing() {
    let group = TestGroup::start("rolling").await;
    let load = group.load();
    for node in 0..3 {
        load.wait_for_acks(50).await;
        group.cluster.stop(node).await.unwrap();
        load.wait_for_acks(50).await;
        group.cluster.start_node(node).await.unwrap();
        group.wait_for_convergence().await;
    }
    load.wait_for_acks(50).await;
    load.stop().await;
    group.verify().await;
}

/// A crash during an append leaves a partial entry after the last complete one. The node never acknowledged
/// it, so recovery truncates it.
#[tokio::test]
async fn a_torn_entry_at_the_end_of_the_log_is_truncated() {
    let group = TestGroup::start("torn-tail").await;
    let leader = group.wait_for_convergence().await;
    let [victim, _] = group.followers(leader);
    group.send_some().await;
    group.cluster.wait_until_idle().await;
    for torn_bytes in [40, 100, 1_000] {
        let end = group.cluster.status(victim).await.unwrap().commitlog.appended;
        group.cluster.kill(victim).await.unwrap();
        tear(&group, victim, end, torn_bytes);
        group.cluster.start_node(victim).await.unwrap();
        group.wait_for_convergence().await;
        group.send_some().await;
        group.cluster.wait_until_idle().await;
    }
    group.verify().await;
}

/// Copies the start of the log's first entry to its end: a valid header, followed by less data than it
/// announces.
fn tear(group: &TestGroup, node: usize, end: u64, torn_bytes: usize) {
    let segment = first_segment(&group.cluster.store_dir(node).join("commitlog"));
    let file = OsDisk.open(&segment, OpenMode::ReadWrite).unwrap();
    let mut entry = vec![0; torn_bytes];
    file.read_exact_at(&mut entry, 0).unwrap();
    file.write_all_at(&[IoSlice::new(&entry)], end).unwrap();
}

/// Finds the log's first segment anywhere below `dir`.
fn first_segment(dir: &Path) -> PathBuf {
    let mut dirs = vec![dir.to_owned()];
    while let Some(dir) = dirs.pop() {
        for path in OsDisk.list(&dir).unwrap() {
            if path.is_dir() {
                dirs.push(path);
            } else if path.ends_with("00000000000000000000") {
                return path;
            }
        }
    }
    panic!("no segment below {}", dir.display());
}
