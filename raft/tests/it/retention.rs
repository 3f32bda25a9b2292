//! Purging old segments, and sending a snapshot to a follower that needs them.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use platform::{Disk, OpenMode, OsDisk, Platform};
use raft::{Node, StartError};
use store::CommitlogOffset;

use crate::disk::{TestDisk, change_byte};
use crate::group::{Echo, Group, Recorder, wait_for};

/// Appends `count` commands of about 100 KiB each.
async fn fill(group: &Group, name: &str, count: usize) {
    for n in 0..count {
        group.command(&format!("{name} {n} {}", "x".repeat(100 << 10))).await;
    }
}

async fn purge_two_segments(group: &Group, id: u64) {
    wait_for("a checkpoint at a boundary", || {
        let segments = group.node(id).log().segments();
        if segments.len() > 3 { Ok(()) } else { Err(segments) }
    })
    .await;
    let boundary = CommitlogOffset(2 << 20);
    // The checkpoint may not be written yet.
    let mut min = group.node(id).log().ends().min;
    let mut tick = tokio::time::interval(Duration::from_millis(10));
    while min < boundary {
        tick.tick().await;
        min = group.node(id).purge_before(boundary).await.unwrap();
    }
    assert_eq!(min, boundary);
    assert!(group.view(id).purged_index > 0 || group.node(id).log().purged().is_some());
}

#[tokio::test]
async fn a_follower_beyond_the_purge_point_gets_a_snapshot_and_then_the_log() {
    let mut group = Group::start(3);
    let leader = group.leader().await;
    let lagging = group.running().into_iter().find(|id| *id != leader).unwrap();
    fill(&group, "before", 3).await;
    group.settle().await;
    group.crash(lagging).await;
    fill(&group, "during", 40).await;
    for id in group.running() {
        purge_two_segments(&group, id).await;
    }
    group.start_node(lagging);
    let state = group.settle().await;
    assert_eq!(state.commands.len(), 43);
    assert_eq!(group.recorder(lagging).state().installs, 1);
    assert_eq!(group.node(lagging).log().ends().min, CommitlogOffset(2 << 20));
    // The installed snapshot survives a restart.
    group.crash(lagging).await;
    fill(&group, "after", 2).await;
    group.start_node(lagging);
    assert_eq!(group.settle().await.commands.len(), 45);
}

/// A boundary checkpoint is first read by the purge. A damaged one must neither stop the node nor block
/// purging.
#[tokio::test]
async fn a_purge_skips_a_damaged_checkpoint() {
    let group = Group::start(1);
    fill(&group, "some", 45).await;
    let node = group.node(1);
    node.checkpoint_now().await.unwrap(); // also waits for the earlier boundary checkpoints
    let (kept, wanted) = (CommitlogOffset(1 << 20), CommitlogOffset(2 << 20));
    let mut files =
        std::fs::read_dir(group.dir(1).join("checkpoints")).unwrap().map(|entry| entry.unwrap().path());
    let damaged =
        files.find(|path| path.to_string_lossy().ends_with(&format!("-{wanted}.boundary"))).unwrap();
    damage(&damaged);
    assert_eq!(node.purge_before(wanted).await.unwrap(), kept, "the boundary before it");
    assert!(!damaged.exists());
    group.command("after").await;
}

/// An fsync can outlast a lease while large files are being deleted, so the Raft thread must not wait for any
/// during a purge.
#[tokio::test]
async fn a_leader_that_purges_stays_ready_while_its_disk_hangs() {
    let disks = [1; 3].map(TestDisk::booted);
    let group = Group::start_on(&disks);
    fill(&group, "some", 45).await;
    let leader = group.leader().await;
    let node = group.node(leader);
    node.checkpoint_now().await.unwrap(); // also waits for the earlier boundary checkpoints
    let disk = &disks[leader as usize - 1];
    disk.hang(true);
    let boundary = CommitlogOffset(2 << 20);
    let purging = tokio::spawn(async move { node.purge_before(boundary).await });
    group.stays_ready(leader, Duration::from_secs(1)).await;
    assert!(!purging.is_finished(), "it waits for the disk");
    disk.hang(false);
    assert_eq!(purging.await.unwrap().unwrap(), boundary);
}

#[tokio::test]
async fn a_purged_log_restarts_where_it_was() {
    let mut group = Group::start(1);
    fill(&group, "some", 45).await;
    let before = group.recorder(1).state();
    purge_two_segments(&group, 1).await;
    group.node(1).checkpoint_now().await.unwrap();
    group.crash(1).await;
    group.start_node(1);
    group.leader().await;
    let after = group.recorder(1).state();
    assert_eq!(before.commands, after.commands);
    assert_eq!(group.node(1).log().ends().min, CommitlogOffset(2 << 20));
    group.command("more").await;
    let unchanged = group.node(1).purge_before(CommitlogOffset(1 << 20)).await.unwrap();
    assert_eq!(unchanged, CommitlogOffset(2 << 20));
    assert_eq!(Bytes::from(group.recorder(1).commands().pop().unwrap()), "more");
}

/// The effects of purged entries exist only in checkpoints, so the node must not start without one. It keeps
/// its log, because the other nodes may be no better off.
#[tokio::test]
async fn a_purged_log_without_an_intact_checkpoint_fails_to_start_and_is_kept() {
    for count in [1, 3] {
        let mut group = Group::start(count);
        fill(&group, "some", 45).await;
        let victim = group.leader().await;
        purge_two_segments(&group, victim).await;
        group.shut_down(victim).await;
        damage_checkpoints(&group, victim);
        let segments = group.dir(victim).join("commitlog/commitlog");
        let before = OsDisk.list(&segments).unwrap();
        for _ in 0..2 {
            let started =
                Node::start(group.config(victim), Platform::os(), Recorder::default(), Arc::new(Echo));
            assert!(matches!(started, Err(StartError::NoCheckpoint { .. })));
        }
        assert_eq!(OsDisk.list(&segments).unwrap(), before);
    }
}

fn damage_checkpoints(group: &Group, id: u64) {
    for entry in std::fs::read_dir(group.dir(id).join("checkpoints")).unwrap() {
        damage(&entry.unwrap().path());
    }
}

/// Flips a bit in the middle of a file.
fn damage(path: &Path) {
    let bytes = OsDisk.open(path, OpenMode::Read).unwrap().len().unwrap();
    change_byte(path, bytes / 2);
}
