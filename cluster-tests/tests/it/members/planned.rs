//! Changes in which the leader stays alive, so that no send may fail, and the changes that are refused.

use harness::outcome::Outcome;
use harness::{ClusterOptions, MovedDisk, WAIT_TIMEOUT, body, eventually, files};

use super::drill::Drill;
use crate::fixture::{REQUEST_TIMEOUT, TestGroup};

#[tokio::test]
#[ignore = "slow"]
async fn no_send_fails_while_members_are_added_removed_replaced_and_moved() {
    let drill = Drill::start(ClusterOptions::new("members-planned")).await;
    for new in [3, 4] {
        change(&drill, &drill.add(new).await, None).await;
    }
    let dead = remove_a_dead_member_that_a_fenced_one_waits_for(&drill).await;
    let (leader, _) = drill.roles().await;
    change(&drill, &format!("removeMember n{leader}"), Some(leader)).await;

    // One of them has seen its own removal, and the other has not.
    for node in [leader, dead] {
        assert_shut_out(&drill, node, "removed").await;
    }
    let again = format!("addMember {}", drill.cluster().member_spec(dead));
    drill.assert_refused(&again, "removed").await;

    replace_a_dead_member(&drill, 5).await;
    let (leader, followers) = drill.roles().await;
    change(&drill, &drill.replace(followers[0], 6).await, Some(followers[0])).await;
    change(&drill, &drill.replace(leader, 17).await, Some(leader)).await;
    for disk in [MovedDisk::Same, MovedDisk::Empty] {
        move_a_follower(&drill, disk).await;
    }

    // Every file lists nodes that are gone, and lacks nodes or addresses that came later.
    let members = drill.cluster().members();
    drill.cluster().kill_together(&members).await.unwrap();
    drill.cluster().heal().await.unwrap();
    drill.settle(None).await;
    rebuild_two_lost_machines_at_new_addresses(&drill).await;
    drill.verify().await;
}

/// Runs a command, and then again, which must succeed without doing anything.
async fn change(drill: &Drill, line: &str, removed: Option<usize>) {
    drill.run(line).await;
    drill.settle(removed).await;
    drill.run(line).await;
    drill.assert_all_acked().await;
}

/// Returns the removed node.
async fn remove_a_dead_member_that_a_fenced_one_waits_for(drill: &Drill) -> usize {
    let (cluster, (_, followers)) = (drill.cluster(), drill.roles().await);
    let (dead, wiped) = (followers[0], followers[1]);
    cluster.kill_together(&[dead, wiped]).await.unwrap();
    cluster.wipe(wiped).await.unwrap();
    cluster.start_node(wiped).await.unwrap();
    eventually("the wiped node to wait only for the dead one", WAIT_TIMEOUT, async || {
        let is_waiting = cluster.log(wiped).unwrap().contains(&format!("waiting for n{dead}:"));
        (is_waiting && cluster.status(wiped).await.ok()?.fenced).then_some(())
    })
    .await;
    change(drill, &format!("removeMember n{dead}"), Some(dead)).await;
    drill.roles().await;
    dead
}

async fn replace_a_dead_member(drill: &Drill, new: usize) {
    let (leader, followers) = drill.roles().await;
    let (dead, alive) = (followers[0], followers[1]);
    drill.cluster().kill(dead).await.unwrap();
    for node in [alive, leader] {
        drill.assert_refused(&format!("removeMember n{node} --confirm n{node}"), "majority").await;
    }
    change(drill, &drill.replace(dead, new).await, Some(dead)).await;
}

async fn move_a_follower(drill: &Drill, disk: MovedDisk) {
    let (cluster, (_, followers)) = (drill.cluster(), drill.roles().await);
    let node = followers[usize::from(disk == MovedDisk::Empty)];
    cluster.stop(node).await.unwrap();
    let old_machine = cluster.move_node(node, disk).await.unwrap();
    cluster.start_node(node).await.unwrap();
    change(drill, &format!("replaceMember n{node} --with {}", cluster.member_spec(node)), None).await;
    assert_shut_out(drill, old_machine, "moved").await;
}

/// The manual's drill for a lost majority. The survivor is the leader, so it has every acknowledged message.
async fn rebuild_two_lost_machines_at_new_addresses(drill: &Drill) {
    let (cluster, (survivor, lost)) = (drill.cluster(), drill.roles().await);
    cluster.kill_together(&lost).await.unwrap();
    for node in lost {
        cluster.move_node(node, MovedDisk::Empty).await.unwrap();
    }
    cluster.kill(survivor).await.unwrap();
    let members = cluster.members();
    let peers: Vec<_> = members.iter().map(|node| format!("n{node}-{}", cluster.raft_addr(*node))).collect();
    for node in members {
        let path = cluster.dir().join(format!("broker-n{node}.conf"));
        let config = format!("{}dLegerPeers = {}\n", files::read(&path).unwrap(), peers.join(";"));
        files::write(&path, &config).unwrap();
    }
    cluster.heal().await.unwrap();
    drill.roles().await;
    drill.settle(None).await;
}

/// Starts a machine that is no longer part of the group. It must say why, and affect nobody.
async fn assert_shut_out(drill: &Drill, machine: usize, reason: &str) {
    let cluster = drill.cluster();
    let term = cluster.view().await.term();
    cluster.start_node(machine).await.unwrap();
    let sentence = eventually(&format!("machine {machine} to be refused"), WAIT_TIMEOUT, async || {
        cluster.status(machine).await.ok()?.removed
    })
    .await;
    assert!(sentence.contains(reason), "{sentence}");
    eventually(&format!("`{sentence}` in the log"), WAIT_TIMEOUT, async || {
        cluster.log(machine).unwrap().contains(&sentence).then_some(())
    })
    .await;

    let (addr, queue) = (cluster.broker_addr(machine), &TestGroup::queues()[0]);
    let body = body::encode("refused", "0", 0);
    let (outcome, _) = drill.group.client.send(&addr, queue, body, REQUEST_TIMEOUT).await;
    assert!(matches!(outcome, Outcome::Failed(_)), "{outcome:?}");
    drill.settle(None).await;
    assert!(!drill.routed_addrs().await.contains(&addr), "{addr} is in the route");
    assert_eq!(cluster.view().await.term(), term, "it caused an election");
    drill.assert_all_acked().await;
    cluster.retire(machine).await.unwrap();
}
