//! Log damage never stops a node, and blocked work resumes after a repair. Repairs are the application's job,
//! so these tests perform them.

use platform::{Disk, OsDisk};
use raft::NodeId;
use store::EntryKind;

use crate::disk::{TestDisk, change_byte};
use crate::group::{Group, wait_for};

/// Corrupts one byte of the entry at `offset` in a node's log. The node may be running.
fn corrupt(group: &Group, id: NodeId, offset: u64, byte: u64) {
    let path = group.dir(id).join(format!("commitlog/commitlog/{:020}", offset - offset % (1 << 20)));
    change_byte(&path, offset % (1 << 20) + byte);
}

/// Corrupts an entry's magic number and checksum, so that recovery cannot reconstruct its header.
pub fn corrupt_header(group: &Group, id: NodeId, offset: u64) {
    for byte in [1, 9] {
        corrupt(group, id, offset, byte);
    }
}

pub fn entry_offset(group: &Group, id: NodeId, log_index: u64) -> u64 {
    group.node(id).log().position(log_index).unwrap().unwrap().offset.0
}

/// Repairs all known damage on `id` with entries from `from`.
pub fn repair(group: &Group, id: NodeId, from: NodeId) {
    let (log, other) = (group.node(id).log(), group.node(from).log());
    for damage in log.damage() {
        let intact = other.read_intact(damage.range.first_index, damage.range.next_index);
        assert_eq!(log.repair(&damage.range, &intact).unwrap(), [], "{damage:?}");
    }
}

/// Waits until a node's log has at least `count` membership entries, and returns their indexes.
pub async fn wait_for_memberships(group: &Group, id: NodeId, count: usize) -> Vec<u64> {
    let log = group.node(id).log();
    wait_for("the membership entries", || {
        let end = log.last().map_or(0, |last| last.log_index + 1);
        let headers = log.entries(0..end, u64::MAX).unwrap().into_iter().map(|entry| entry.header);
        let memberships = headers.filter(|header| header.kind == EntryKind::Membership);
        let indexes: Vec<_> = memberships.map(|header| header.log_index).collect();
        if indexes.len() >= count { Ok(indexes) } else { Err(indexes) }
    })
    .await
}

async fn write_commands(group: &Group, count: u32) {
    for n in 0..count {
        group.command(&format!("{n} {}", "oar".repeat(300))).await;
    }
}

/// Replication to the follower stalls at a damaged header or body until it is repaired.
#[tokio::test]
async fn a_leader_keeps_serving_while_an_entry_for_a_follower_is_damaged() {
    let (mut bytes, mut spare_attempts) = (vec![60, 1], 3);
    while let Some(byte) = bytes.pop() {
        let mut group = Group::start(3);
        group.command("first").await;
        let leader = group.leader().await;
        let others: Vec<_> = group.running().into_iter().filter(|id| *id != leader).collect();
        let (lagging, witness) = (others[0], others[1]);
        group.crash(lagging).await;
        let from = group.view(leader).last_log_index;
        write_commands(&group, 30).await;
        let damaged = from + 10;
        corrupt(&group, leader, entry_offset(&group, leader, damaged), byte);
        group.start_node(lagging);
        let is_reported = wait_for("the damage to be reported", || {
            let is_reported = group.node(leader).log().first_damaged(0).is_some();
            let view = group.view(lagging);
            if is_reported || view.last_log_index >= damaged { Ok(is_reported) } else { Err(view) }
        })
        .await;
        // The leader reads a request before it connects, so it may have had an intact copy in memory.
        if !is_reported && spare_attempts > 0 {
            // Not `settle`, which would read the leader's damaged copy.
            wait_for("the follower to apply everything", || {
                let count = group.recorder(lagging).commands().len();
                if count == 31 { Ok(()) } else { Err(count) }
            })
            .await;
            group.node(lagging).log().entries(damaged..damaged + 1, 1 << 20).unwrap()[0].verify().unwrap();
            spare_attempts -= 1;
            bytes.push(byte);
            continue;
        }
        // The group keeps serving, and no node stops.
        group.command("meanwhile").await;
        assert!(group.view(leader).fatal.is_none(), "byte {byte}");
        assert!(group.view(lagging).last_log_index < damaged, "byte {byte}: a damaged entry was replicated");
        repair(&group, leader, witness);
        let state = group.settle().await;
        assert_eq!(state.commands.len(), 32, "byte {byte}");
    }
}

#[tokio::test]
async fn an_unrepairable_log_is_discarded_although_a_peer_prefers_to_follow() {
    let mut group = Group::start(3);
    write_commands(&group, 30).await;
    let (damaged, leader) = (group.settle().await.commands[12].0, group.leader().await);
    let (victim, other) = (leader % 3 + 1, (leader + 1) % 3 + 1);
    let offset = entry_offset(&group, victim, damaged);
    group.node(other).set_prefers_to_follow(Some("it is a partial copy".into()));
    group.crash(victim).await;
    corrupt(&group, victim, offset, 60);
    group.start_node(victim);
    let reason = wait_for("the log to be discarded", || {
        let (log, view) = (group.node(victim).log(), group.view(victim));
        log.damage().iter().for_each(|damage| log.set_lost(&damage.range, true));
        view.fatal.clone().ok_or(view)
    })
    .await;
    assert!(reason.contains("starts with an empty log"), "{reason}");
}

/// Damage above the checkpoint is found at startup. Nothing is truncated, and the node reports why applying
/// is paused.
#[tokio::test]
async fn a_node_that_starts_with_a_hole_resumes_applying_after_the_repair() {
    for byte in [1, 9, 60] {
        let mut group = Group::start(3);
        write_commands(&group, 30).await;
        let state = group.settle().await;
        let damaged = state.commands[12].0;
        let victim = group.leader().await;
        let offset = entry_offset(&group, victim, damaged);
        let last = group.view(victim).last_log_index;
        group.crash(victim).await;
        corrupt(&group, victim, offset, byte);
        group.start_node(victim);
        assert!(
            group.node(victim).log().last().unwrap().log_index >= last,
            "byte {byte}: the log was truncated"
        );
        if byte == 1 {
            // The magic number can be restored in place, and the checksum confirms it.
            assert_eq!(group.node(victim).log().damage(), []);
        } else {
            let message = wait_for("the node to report that it is blocked", || {
                let view = group.view(victim);
                view.blocked_reason.clone().ok_or(view)
            })
            .await;
            assert!(message.contains(&format!("entry {damaged} is damaged")), "{message}");
            group.command("meanwhile").await;
            let view = group.view(victim);
            assert!(view.fatal.is_none() && view.halted.is_none() && !view.is_ready(), "{view:?}");
            assert_eq!(group.recorder(victim).commands().len(), 12, "all before it is applied");
            repair(&group, victim, group.leader().await);
        }
        group.command("after").await;
        group.settle().await;
        wait_for("the node to be unblocked", || {
            let view = group.view(victim);
            if view.blocked_reason.is_none() { Ok(()) } else { Err(view) }
        })
        .await;
        group.shut_down(victim).await;
    }
}

/// Regression test: the intact entries before the hole were taken for damaged, so the node forgot the members
/// and never campaigned again.
#[tokio::test]
async fn a_node_that_starts_with_damaged_headers_remains_a_voter() {
    let mut group = Group::start(3);
    let victim = group.leader().await;
    wait_for_memberships(&group, victim, 2).await;
    write_commands(&group, 10).await;
    let commands = group.settle().await.commands;
    let offsets = [4, 5].map(|n| entry_offset(&group, victim, commands[n].0));
    group.crash(victim).await;
    for offset in offsets {
        corrupt_header(&group, victim, offset);
    }
    group.start_node(victim);
    wait_for("the voters", || {
        let view = group.view(victim);
        if view.voters == [1, 2, 3] { Ok(()) } else { Err(view) }
    })
    .await;
    repair(&group, victim, victim % 3 + 1);
    group.command("after").await;
    assert_eq!(group.settle().await.commands.len(), 11);
}

/// A checkpoint that cannot be written is reported and retried, and the partial file is ignored.
#[tokio::test]
async fn a_failed_checkpoint_is_reported_and_retried_and_never_partly_used() {
    let mut group = Group::start(1);
    group.leader().await;
    group.shut_down(1).await;
    let disk = TestDisk::booted(1);
    group.set_disk(1, disk.clone());
    group.start_node(1);
    disk.refuse_checkpoints(true);
    // Write more than a segment, so that a boundary checkpoint is due.
    for n in 0..30 {
        group.command(&format!("{n} {}", "oar".repeat(20_000))).await;
    }
    let message = wait_for("the checkpoint failure to be reported", || {
        let view = group.view(1);
        view.checkpoint_error.clone().ok_or(view)
    })
    .await;
    assert!(message.contains("checkpoint after"), "{message}");
    group.node(1).checkpoint_now().await.unwrap_err();
    group.command("served all the same").await;
    // A restart uses the previous checkpoint and replays the rest.
    group.crash(1).await;
    group.start_node(1);
    group.command("after a start").await;
    assert_eq!(group.recorder(1).commands().len(), 32);
    disk.refuse_checkpoints(false);
    group.node(1).checkpoint_now().await.unwrap();
    wait_for("the checkpoint error to clear", || {
        let view = group.view(1);
        if view.checkpoint_error.is_none() { Ok(()) } else { Err(view) }
    })
    .await;
    group.crash(1).await;
    group.start_node(1);
    group.leader().await;
    assert_eq!(group.recorder(1).commands().len(), 32);
}

#[tokio::test]
async fn steady_checkpoints_do_not_postpone_the_retry_of_a_failed_one() {
    let mut group = Group::start(1);
    group.leader().await;
    group.shut_down(1).await;
    let disk = TestDisk::booted(1);
    group.set_disk(1, disk.clone());
    group.start_node(1);
    disk.refuse_checkpoints(true);
    for n in 0..30 {
        group.command(&format!("{n} {}", "oar".repeat(20_000))).await;
    }
    wait_for("the failure", || group.view(1).checkpoint_error.ok_or("none")).await;
    disk.refuse_checkpoints(false);
    let retried = async {
        while group.view(1).checkpoint_error.is_some() {
            group.command("more").await;
            group.node(1).checkpoint_now().await.unwrap();
        }
    };
    tokio::time::timeout(std::time::Duration::from_secs(30), retried).await.unwrap();
}

/// openraft reads the first entries at startup. The node must also shut down cleanly while applying is
/// blocked.
#[tokio::test]
async fn a_node_whose_first_entries_are_damaged_starts_and_stops() {
    let mut group = Group::start(3);
    write_commands(&group, 10).await;
    group.settle().await;
    let victim = group.leader().await;
    let log = group.node(victim).log();
    let first = log.first_index().unwrap();
    let offsets: Vec<_> = (first..first + 4).map(|n| entry_offset(&group, victim, n)).collect();
    group.shut_down(victim).await;
    for offset in &offsets {
        corrupt(&group, victim, *offset, 9);
    }
    // Let the others elect a leader first. Nothing repairs the log here, so this node could not serve as one.
    group.command("without it").await;
    group.start_node(victim);
    group.command("meanwhile").await;
    group.settle_without_digests().await;
    let log = group.node(victim).log();
    log.verify(store::CommitlogOffset(offsets[0]), log.ends().committed).unwrap_err();
    group.shut_down(victim).await;
    group.start_node(victim);
    let other = group.running().into_iter().find(|id| *id != victim).unwrap();
    wait_for("the damage to be known again", || {
        let log = group.node(victim).log();
        let _ = log.verify(log.ends().min, log.ends().committed); // stops at the first damage
        repair(&group, victim, other);
        let is_intact = log.verify(log.ends().min, log.ends().committed).is_ok();
        if is_intact { Ok(()) } else { Err(log.damage()) }
    })
    .await;
    group.command("after").await;
    group.settle().await;
}

/// Crashes a group after ten commands, and corrupts an earlier membership entry on `victims`. Recovery cannot
/// keep such a hole, so it truncates the commands too. The victims also forget their commit points, as they may
/// in a power loss.
async fn group_with_truncated_logs(victims: &[NodeId]) -> Group {
    let mut group = Group::start(3);
    let leader = group.leader().await;
    // The second one records the members' addresses.
    let membership = wait_for_memberships(&group, leader, 2).await[1];
    write_commands(&group, 10).await;
    group.settle().await;
    let offset = entry_offset(&group, leader, membership);
    // The leader crashes last, so that no successor appends an entry.
    for id in (1..=3).filter(|id| *id != leader).chain([leader]) {
        group.crash(id).await;
    }
    for id in victims {
        corrupt(&group, *id, offset, 60);
        OsDisk.remove_file(&group.dir(*id).join("commitlog/ends")).unwrap();
    }
    (1..=3).for_each(|id| group.start_node(id));
    group
}

#[tokio::test]
async fn truncated_logs_are_refilled_from_the_only_intact_one() {
    let group = group_with_truncated_logs(&[1, 2]).await;
    group.command("after").await;
    assert_eq!(group.settle().await.commands.len(), 11);
}

#[tokio::test]
#[ignore = "slow"]
async fn a_group_whose_logs_were_all_truncated_waits_until_the_loss_is_accepted() {
    let mut group = group_with_truncated_logs(&[1, 2, 3]).await;
    let file = |group: &Group, id| group.dir(id).join("commitlog/truncated");
    let has_alarm = |id| {
        let view = group.view(id);
        assert!(!view.is_leader(), "a leader was elected without the commands");
        view.alarms.iter().any(|alarm| alarm.contains("run `trireme salvage`"))
    };
    let is_stuck = || (1..=3).map(has_alarm).eq([true; 3]).then_some(()).ok_or_else(|| group.view(1));
    wait_for("the alarm", is_stuck).await;

    for id in 1..=3 {
        group.crash(id).await;
        OsDisk.remove_file(&file(&group, id)).unwrap();
    }
    (1..=3).for_each(|id| group.start_node(id));
    group.command("after").await;
    group.settle().await;
    assert_eq!(group.recorder(1).commands(), [b"after"]);
}
