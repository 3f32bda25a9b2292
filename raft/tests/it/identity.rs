//! Directories that are new, belong to another group, or were rolled back.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use platform::{Disk, OsDisk};
use raft::{NodeId, Proposal};
use tokio::time::timeout;

use crate::fence::copy_dir;
use crate::group::{Group, wait_for};

/// How long to wait before concluding that nothing happens. It is longer than any election.
const NO_PROGRESS_TIMEOUT: Duration = Duration::from_secs(4);

async fn commands(group: &Group, what: &str, count: usize) {
    for n in 0..count {
        group.command(&format!("{what} {n}")).await;
    }
}

/// Deletes all of a node's files.
pub fn wipe(group: &Group, id: NodeId) {
    for path in OsDisk.list(group.dir(id)).unwrap() {
        if path.is_dir() { OsDisk.remove_dir_all(&path).unwrap() } else { OsDisk.remove_file(&path).unwrap() }
    }
}

async fn assert_no_leader(group: &Group) {
    let elected = wait_for("a leader that must not appear", || {
        let views: Vec<_> = group.running().into_iter().map(|id| group.view(id)).collect();
        if views.iter().any(raft::View::is_ready) { Ok(()) } else { Err(views) }
    });
    assert!(timeout(NO_PROGRESS_TIMEOUT, elected).await.is_err(), "a leader was elected");
}

async fn wait_until_unfenced(group: &Group) {
    wait_for("all fences to be lifted", || {
        let views: Vec<_> = group.running().into_iter().map(|id| group.view(id)).collect();
        if views.iter().all(|view| !view.fenced && view.alarms.is_empty()) { Ok(()) } else { Err(views) }
    })
    .await;
}

/// Two empty directories out of three must not form a group.
#[tokio::test]
async fn two_new_disks_do_not_bootstrap_while_the_third_member_is_down() {
    let mut group = Group::start(3);
    commands(&group, "early", 10).await;
    group.settle().await;
    let first = group.view(1).group_id.expect("the group is bootstrapped");
    for id in group.running() {
        group.crash(id).await;
    }
    wipe(&group, 1);
    wipe(&group, 2);
    group.start_node(1);
    group.start_node(2);
    assert_no_leader(&group).await;
    group.start_node(3);
    group.command("late").await;
    assert_eq!(group.settle().await.commands.len(), 11);
    wait_until_unfenced(&group).await;
    assert!(group.running().into_iter().all(|id| group.view(id).group_id == Some(first)));
}

/// The operator's override replaces the missing member's report.
#[tokio::test]
async fn bootstrapping_without_a_member_needs_an_override() {
    let mut group = Group::start(3);
    for id in group.running() {
        group.crash(id).await;
        wipe(&group, id);
    }
    group.start_node(2);
    group.start_node(3);
    assert_no_leader(&group).await;
    group.node(3).skip_missing_members().unwrap();
    commands(&group, "by two", 3).await;
    let rejected = group.node(3).skip_missing_members().unwrap_err();
    assert!(rejected.to_string().contains("is not waiting for any member"), "{rejected}");
    group.start_node(1);
    commands(&group, "by three", 3).await;
    assert_eq!(group.settle().await.commands.len(), 6);
    wait_until_unfenced(&group).await;
}

/// The group can recover when one member is permanently lost and another has a new disk.
#[tokio::test]
async fn joining_without_a_lost_member_needs_an_override() {
    let mut group = Group::start(3);
    commands(&group, "by three", 10).await;
    group.settle().await;
    for id in group.running() {
        group.crash(id).await;
    }
    wipe(&group, 1);
    group.start_node(1);
    group.start_node(2);
    assert_no_leader(&group).await;
    let rejected = group.node(2).skip_missing_members().unwrap_err();
    assert!(rejected.to_string().contains("is not waiting for any member"), "{rejected}");
    group.node(1).skip_missing_members().unwrap();
    commands(&group, "by two", 3).await;
    assert_eq!(group.settle().await.commands.len(), 13);
    wait_until_unfenced(&group).await;
}

/// A node from another cluster has the same group name and address.
#[tokio::test]
async fn a_disk_from_another_group_with_the_same_name_raises_alarms() {
    let (mut group, mut other) = (Group::start(3), Group::start(3));
    commands(&group, "ours", 5).await;
    commands(&other, "theirs", 9).await;
    other.settle().await;
    group.settle().await;
    group.crash(3).await;
    other.crash(3).await;
    wipe(&group, 3);
    copy_dir(other.dir(3), group.dir(3));
    group.start_node(3);
    wait_for("alarms on both sides", || {
        let views: Vec<_> = group.running().into_iter().map(|id| group.view(id)).collect();
        let with_alarm = views.iter().filter(|view| {
            view.alarms
                .iter()
                .any(|alarm| alarm.contains("belong to different groups") || alarm.contains("two groups"))
        });
        if with_alarm.count() == 3 { Ok(()) } else { Err(views) }
    })
    .await;
    assert_eq!(group.recorder(3).commands().len(), 9, "no entries were accepted");
    group.command("ours again").await;
    assert!(group.view(3).fatal.is_none());
}

/// The model's counterexample on real nodes: a leader and a new disk must not form a quorum.
#[tokio::test]
async fn a_new_disk_acknowledges_nothing_until_every_member_has_reported() {
    let mut group = Group::start(3);
    commands(&group, "early", 5).await;
    group.settle().await;
    let leader = group.leader().await;
    let [wiped, down] = [leader % 3 + 1, (leader + 1) % 3 + 1];
    group.crash(down).await;
    group.crash(wiped).await;
    wipe(&group, wiped);
    group.start_node(wiped);
    let node = group.node(leader);
    let proposal = node.propose(Proposal::command(Bytes::from("by one and a new disk")));
    let outcome = timeout(NO_PROGRESS_TIMEOUT, proposal).await;
    assert!(!matches!(outcome, Ok(Ok(_))), "{outcome:?}");
    assert!(group.view(wiped).fenced);
    group.start_node(down);
    group.command("by all").await;
    wait_until_unfenced(&group).await;
    let commands = group.settle().await.commands;
    assert_eq!(commands.last().unwrap().1, b"by all");
}

/// Overwrites a node's files in place, like restoring a virtual machine snapshot, so that the inodes do not
/// reveal it.
fn roll_back(group: &Group, id: NodeId, from: &std::path::Path) {
    for name in ["raft", "commitlog", "checkpoints"] {
        let (from, to) = (from.join(name), group.dir(id).join(name));
        if name != "raft" {
            OsDisk.remove_dir_all(&to).unwrap();
        }
        copy_dir(&from, &to);
    }
}

#[tokio::test]
async fn a_rolled_back_disk_is_detected_fenced_and_refilled() {
    let mut group = Group::start(3);
    commands(&group, "early", 20).await;
    group.settle().await;
    let leader = group.leader().await;
    let [behind, victim] = [leader % 3 + 1, (leader + 1) % 3 + 1];
    group.crash(behind).await;
    group.crash(victim).await;
    let backup = tempfile::tempdir().unwrap();
    copy_dir(group.dir(victim), backup.path());
    group.start_node(victim);
    commands(&group, "late", 20).await;
    group.shut_down(victim).await;
    roll_back(&group, victim, backup.path());
    group.start_node(victim);
    wait_for("the node to detect the rollback", || {
        let view = group.view(victim);
        let has_alarm = view.alarms.iter().any(|alarm| alarm.contains("was rolled back"));
        if has_alarm && view.fenced { Ok(()) } else { Err(view) }
    })
    .await;
    // It does not count toward a quorum until every member has reported.
    let node = group.node(leader);
    let outcome =
        timeout(NO_PROGRESS_TIMEOUT, node.propose(Proposal::command(Bytes::from("by one and an old disk"))))
            .await;
    assert!(!matches!(outcome, Ok(Ok(_))), "{outcome:?}");
    group.start_node(behind);
    group.command("by all").await;
    wait_until_unfenced(&group).await;
    let state = group.settle().await;
    let late = state.commands.iter().filter(|(_, command)| command.starts_with(b"late")).count();
    assert_eq!(late, 20, "acknowledged and lost");
}

/// A directory is restored from a copy while the only node with a newer record is down.
#[tokio::test]
async fn a_copied_directory_and_a_lagging_node_elect_no_leader() {
    let mut group = Group::start(3);
    commands(&group, "early", 20).await;
    group.settle().await;
    let leader = group.leader().await;
    let [behind, victim] = [leader % 3 + 1, (leader + 1) % 3 + 1];
    group.crash(behind).await;
    group.crash(victim).await;
    let backup = tempfile::tempdir().unwrap();
    copy_dir(group.dir(victim), backup.path());
    group.start_node(victim);
    commands(&group, "late", 20).await;
    group.crash(victim).await;
    group.crash(leader).await;
    wipe(&group, victim);
    copy_dir(backup.path(), group.dir(victim));
    group.start_node(victim);
    group.start_node(behind);
    assert_no_leader(&group).await;
    assert!(
        group.view(victim).alarms.iter().any(|alarm| alarm.contains("copied")),
        "{:?}",
        group.view(victim)
    );
    group.start_node(leader);
    group.command("by all").await;
    wait_until_unfenced(&group).await;
    assert_eq!(group.settle().await.commands.len(), 41);
}

/// An operator removes a member from `dLegerPeers` by hand.
#[tokio::test]
async fn a_new_disk_with_a_shortened_list_of_members_does_not_make_the_group_smaller() {
    let is_short = Arc::new(AtomicBool::new(false));
    let short = Arc::clone(&is_short);
    let mut group = Group::start_with(3, move |config| {
        if short.load(Ordering::Relaxed) {
            config.members.remove(&3);
        }
    });
    commands(&group, "by all", 5).await;
    group.settle().await;
    group.crash(2).await;
    commands(&group, "by 1 and 3", 5).await;
    group.crash(1).await;
    group.crash(3).await;
    wipe(&group, 1);
    is_short.store(true, Ordering::Relaxed);
    group.start_node(1);
    group.start_node(2);
    assert_no_leader(&group).await;
    assert!(group.view(1).fenced, "{:?}", group.view(1));
    for id in [1, 2] {
        group.crash(id).await;
    }
    is_short.store(false, Ordering::Relaxed);
    for id in [1, 2, 3] {
        group.start_node(id);
    }
    group.command("by all again").await;
    assert_eq!(group.settle().await.commands.len(), 11);
}
