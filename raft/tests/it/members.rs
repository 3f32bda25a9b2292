//! Changing the members over real sockets. The simulation covers the same under faults.

use std::time::Duration;

use raft::{ChangeError, MemberChange, NodeId, PlanStatus, Refusal};

use crate::damage::{corrupt_header, entry_offset, repair, wait_for_memberships};
use crate::group::{Group, wait_for};

/// A spare node whose settings differ from the group's.
const MISFIT: NodeId = 6;

/// Three voters, and spare nodes up to `count` that wait to be added. No voter is configured with a spare.
async fn group_with_spares(count: u64) -> Group {
    let mut group = Group::start_with(count, |config| {
        let own_id = config.node_id;
        config.bootstrap = own_id <= 3;
        config.shared_settings = format!("color={}", if own_id == MISFIT { "red" } else { "blue" });
        config.members.retain(|id, _| *id <= 3 || *id == own_id);
    });
    for spare in 4..=count {
        let is_waiting =
            || group.view(spare).is_waiting_to_be_added.then_some(()).ok_or_else(|| group.view(spare));
        wait_for("the spare node to wait", is_waiting).await;
        assert_eq!(group.view(spare).alarms, [""; 0]);
        group.crash(spare).await;
    }
    let leader = group.leader().await;
    let is_at_level = || (group.view(leader).group_feature_level >= 9).then_some(()).ok_or(());
    wait_for("the feature level", is_at_level).await;
    group.command("first").await;
    let are_caught_up = || (1..=3).all(|id| group.view(id).is_caught_up()).then_some(()).ok_or(());
    wait_for("the voters to catch up", are_caught_up).await;
    group
}

fn addr(group: &Group, id: NodeId) -> String {
    group.config(id).listen.to_string()
}

async fn ready_leader(group: &Group) -> NodeId {
    wait_for("a leader", || group.running().into_iter().find(|id| group.view(*id).is_ready()).ok_or(())).await
}

/// Repeats `change` until it is done.
async fn carry_out(group: &Group, change: &MemberChange) {
    let mut tick = tokio::time::interval(Duration::from_millis(50));
    let mut outcome = None;
    for _ in 0..600 {
        for id in group.running() {
            group.node(id).set_ready_to_leave(group.view(id).is_leaving(id));
        }
        let leader = ready_leader(group).await;
        match group.node(leader).begin_change(change, false).await {
            Ok(plan) if plan.status == PlanStatus::Done => return,
            other => outcome = Some((other, group.view(leader).change_waits_for)),
        }
        tick.tick().await;
    }
    panic!("{change:?} did not finish: {outcome:?}");
}

async fn wait_until_refused(group: &Group, id: NodeId) -> String {
    wait_for("the node to be refused", || group.view(id).removed.ok_or_else(|| group.view(id))).await
}

#[tokio::test]
async fn a_dead_node_and_the_leader_are_replaced_and_their_disks_are_refused() {
    let mut group = group_with_spares(MISFIT).await;
    let leader = group.leader().await;
    group.start_node(MISFIT);
    let misfit = MemberChange::Add { node: MISFIT, addr: addr(&group, MISFIT) };
    let refusal = group.node(leader).begin_change(&misfit, false).await.unwrap_err().to_string();
    assert!(refusal.ends_with("it has color=red, but the group has color=blue"), "{refusal}");
    group.crash(MISFIT).await;
    let dead = leader % 3 + 1;
    group.crash(dead).await;
    let replace = MemberChange::Replace { old: dead, new: 4, addr: addr(&group, 4) };
    let early = group.node(leader).begin_change(&replace, false).await;
    assert!(matches!(early, Err(ChangeError::Refused(Refusal::Unreachable { .. }))), "{early:?}");
    let risky = group.node(leader).begin_change(&MemberChange::Remove { node: leader }, true).await;
    assert!(matches!(risky, Err(ChangeError::Refused(Refusal::LosesMajority { .. }))), "{risky:?}");
    assert!(group.view(leader).roster.is_empty());

    group.start_node(4);
    carry_out(&group, &replace).await;
    group.start_node(5);
    carry_out(&group, &MemberChange::Replace { old: leader, new: 5, addr: addr(&group, 5) }).await;
    group.start_node(dead);
    for gone in [leader, dead] {
        assert!(wait_until_refused(&group, gone).await.contains("was removed from the group"));
        group.crash(gone).await;
    }

    // The files of the remaining nodes list the removed ones, and not each other.
    let remaining = group.running();
    for id in &remaining {
        group.crash(*id).await;
    }
    std::fs::remove_dir_all(group.dir(4)).unwrap();
    for id in &remaining {
        group.start_node(*id);
    }
    group.command("second").await;
    assert_eq!(group.settle().await.commands.len(), 2);
    assert_eq!(group.view(group.leader().await).voters, remaining);
}

#[tokio::test]
async fn a_fenced_node_stops_waiting_for_a_member_that_is_removed() {
    let mut group = group_with_spares(5).await;
    for node in [4, 5] {
        group.start_node(node);
        carry_out(&group, &MemberChange::Add { node, addr: addr(&group, node) }).await;
    }
    group.crash(4).await;
    group.crash(5).await;
    std::fs::remove_dir_all(group.dir(5)).unwrap();
    group.start_node(5);
    let is_waiting = || {
        let view = group.view(5);
        view.alarms.iter().any(|alarm| alarm.starts_with("waiting for n3:")).then_some(()).ok_or(view)
    };
    wait_for("the wiped node to wait for the dead one", is_waiting).await;
    carry_out(&group, &MemberChange::Remove { node: 4 }).await;
    group.command("second").await;
    assert_eq!(group.settle().await.commands.len(), 2);
}

#[tokio::test]
#[ignore = "slow"]
async fn a_group_whose_learner_has_the_only_copy_waits_until_that_copy_is_given_up() {
    let mut group = group_with_spares(4).await;
    let leader = group.leader().await;
    group.start_node(4);
    group.node(4).set_unfit(Some("it must remain a learner".into()));
    let add = MemberChange::Add { node: 4, addr: addr(&group, 4) };
    group.node(leader).begin_change(&add, false).await.unwrap();
    group.settle().await;
    let lagging = leader % 3 + 1;
    group.crash(lagging).await;
    group.command("second").await;
    group.settle().await;
    let wiped: Vec<_> = (1..=3).filter(|id| *id != lagging).collect();
    for id in &wiped {
        group.crash(*id).await;
        std::fs::remove_dir_all(group.dir(*id)).unwrap();
    }
    let restarted_at = tokio::time::Instant::now();
    (1..=3).for_each(|id| group.start_node(id));

    let is_stuck = || {
        assert!(
            (1..=4).all(|id| !group.view(id).is_ready()),
            "a leader was elected without the second command"
        );
        let view = group.view(leader);
        let has_alarm =
            view.alarms.iter().any(|alarm| alarm.starts_with("only the learner n3 has the latest"));
        has_alarm.then_some(()).ok_or(view)
    };
    wait_for("the alarm", is_stuck).await;
    // Checks are ten seconds apart, and the first cannot know whether the logs still move.
    assert!(restarted_at.elapsed() > Duration::from_secs(15), "the alarm came at the first check");

    for id in 1..=4 {
        group.crash(id).await;
    }
    std::fs::remove_dir_all(group.dir(4)).unwrap();
    (1..=4).for_each(|id| group.start_node(id));
    carry_out(&group, &add).await;
    group.command("third").await;
    group.settle().await;
    assert_eq!(group.recorder(4).commands(), [b"first", b"third"]);
}

/// Raft reads the membership from the log only at startup, and cannot see into a hole.
#[tokio::test]
async fn a_node_halts_until_its_restart_if_a_hole_hid_a_change_of_members() {
    for _ in 0..3 {
        if damage_a_change_of_members().await {
            return;
        }
    }
    panic!("recovery never kept the hole, so the halt was not tested");
}

/// Returns whether recovery kept the hole, which it does only if the leader has not changed within it.
async fn damage_a_change_of_members() -> bool {
    let mut group = group_with_spares(4).await;
    let leader = group.leader().await;
    let victim = leader % 3 + 1;
    let before = wait_for_memberships(&group, leader, 2).await.len();
    group.start_node(4);
    carry_out(&group, &MemberChange::Add { node: 4, addr: addr(&group, 4) }).await;
    // One entry adds the learner, two promote it, and one records its address.
    let memberships = wait_for_memberships(&group, victim, before + 4).await;
    group.command("second").await;
    group.settle().await;
    let hole = memberships[before]..=*memberships.last().unwrap();
    let offsets: Vec<_> = hole.map(|log_index| entry_offset(&group, victim, log_index)).collect();
    group.crash(victim).await;
    for offset in offsets {
        corrupt_header(&group, victim, offset);
    }
    group.start_node(victim);
    let is_kept = !group.node(victim).log().damage().is_empty();
    if is_kept {
        repair(&group, victim, group.leader().await);
        let halted =
            wait_for("the halt", || group.view(victim).halted.ok_or_else(|| group.view(victim))).await;
        assert!(halted.contains("restart this node"), "{halted}");
        group.crash(victim).await;
        group.start_node(victim);
    }
    group.command("third").await;
    assert_eq!(group.settle().await.commands.len(), 3);
    assert_eq!(group.view(victim).voters, [1, 2, 3, 4]);
    is_kept
}

/// Only the damaged node's log is long enough to win, so the group waits for the repair and for nothing else.
#[tokio::test]
async fn a_node_with_a_hole_campaigns_during_a_change_of_members_only_after_the_repair() {
    let mut group = group_with_spares(4).await;
    let leader = group.leader().await;
    let (lagging, other) = (leader % 3 + 1, (leader + 1) % 3 + 1);
    let before = wait_for_memberships(&group, leader, 2).await.len();
    group.start_node(4);
    group.node(4).set_unfit(Some("it must remain a learner".into()));
    let add = MemberChange::Add { node: 4, addr: addr(&group, 4) };
    group.node(leader).begin_change(&add, false).await.unwrap();
    // One entry adds the learner, and one records its address.
    wait_for_memberships(&group, leader, before + 2).await;
    for command in ["damaged", "damaged too", "intact"] {
        group.command(command).await;
    }
    let commands = group.settle().await.commands;
    let offsets = [1, 2].map(|n| entry_offset(&group, other, commands[n].0));
    group.crash(lagging).await;
    group.command("last").await;
    for id in [4, leader, other] {
        group.crash(id).await;
    }
    for offset in offsets {
        corrupt_header(&group, other, offset);
    }
    for id in [other, lagging] {
        group.start_node(id);
    }
    let term = group.view(other).term;
    let is_elected = wait_for("an election", || (group.view(other).term > term).then_some(()).ok_or(()));
    assert!(tokio::time::timeout(Duration::from_secs(2), is_elected).await.is_err(), "it campaigned");
    repair(&group, other, lagging);
    group.command("after").await;
    assert_eq!(group.recorder(other).commands().len(), 6);
}
