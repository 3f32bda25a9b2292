//! Leader elections never lose acknowledged entries.

use std::time::Duration;

use bytes::Bytes;
use raft::{Proposal, ProposeError, ReadIndexError, Role};

use crate::disk::TestDisk;
use crate::group::{Group, wait_for};

#[tokio::test]
async fn three_nodes_elect_one_leader_and_agree() {
    let group = Group::start(3);
    for n in 0..100 {
        group.command(&format!("command {n}")).await;
    }
    let state = group.settle().await;
    assert_eq!(state.commands.len(), 100);
    let leader = group.leader().await;
    let leaders = group.running().into_iter().filter(|id| group.view(*id).role == Role::Leader);
    assert_eq!(leaders.collect::<Vec<_>>(), [leader]);
    let view = group.view(leader);
    assert_eq!(view.voters, [1, 2, 3]);
    assert!(view.peers.iter().all(|peer| peer.metadata == format!("node {}", peer.id)), "{view:?}");
    let follower = group.running().into_iter().find(|id| *id != leader).unwrap();
    let rejected = group.node(follower).propose(Proposal::command(Bytes::new())).await;
    assert_eq!(rejected, Err(ProposeError::NotLeader { leader: Some(leader) }));
    let rejected = group.node(follower).read_index(Duration::from_secs(1)).await;
    assert_eq!(rejected, Err(ReadIndexError::NotLeader { leader: Some(leader) }));
}

#[tokio::test]
async fn repeated_leader_crashes_lose_nothing_acknowledged() {
    let mut group = Group::start(3);
    let mut sent = Vec::new();
    for round in 0..5 {
        for n in 0..20 {
            let command = format!("round {round} command {n}");
            group.command(&command).await;
            sent.push(command.into_bytes());
        }
        let leader = group.leader().await;
        let term = group.view(leader).term;
        group.crash(leader).await;
        let next = group.leader().await;
        assert!(group.view(next).term > term);
        let command = format!("after round {round}");
        group.command(&command).await;
        sent.push(command.into_bytes());
        group.start_node(leader);
        let state = group.settle().await;
        let applied: Vec<_> = state.commands.into_iter().map(|(_, command)| command).collect();
        assert_eq!(applied, sent);
    }
}

/// Under load, or while files are being deleted, an fsync can outlast a lease.
#[tokio::test]
async fn a_leader_stays_ready_while_the_disks_of_the_others_hang() {
    let disks = [1; 3].map(TestDisk::booted);
    let group = Group::start_on(&disks);
    group.command("before").await;
    group.settle().await;
    let leader = group.leader().await;
    let others = || (1..).zip(&disks).filter(|(id, _)| *id != leader).map(|(_, disk)| disk);
    others().for_each(|disk| disk.hang(true));
    let node = group.node(leader);
    let waiting = tokio::spawn(async move { node.propose(Proposal::command(Bytes::from("hangs"))).await });
    group.stays_ready(leader, Duration::from_secs(2)).await;
    assert!(!waiting.is_finished(), "acknowledged though no other disk has it");
    others().for_each(|disk| disk.hang(false));
    waiting.await.unwrap().unwrap();
    assert_eq!(group.settle().await.commands.len(), 2);
}

#[tokio::test]
async fn without_a_majority_nothing_is_acknowledged_and_the_leader_is_not_ready() {
    let mut group = Group::start(3);
    let leader = group.leader().await;
    let others: Vec<_> = group.running().into_iter().filter(|id| *id != leader).collect();
    for id in &others {
        group.crash(*id).await;
    }
    wait_for("the leader to know that it is alone", || {
        let view = group.view(leader);
        if view.is_ready() { Err(view) } else { Ok(()) }
    })
    .await;
    let node = group.node(leader);
    let read = node.read_index(Duration::from_millis(500)).await;
    assert!(matches!(read, Err(ReadIndexError::NoQuorum(_) | ReadIndexError::NotLeader { .. })), "{read:?}");
    let lost = tokio::time::timeout(Duration::from_secs(5), node.propose(Proposal::command("alone"))).await;
    assert!(!matches!(lost, Ok(Ok(_))), "acknowledged without a majority: {lost:?}");
    group.start_node(others[0]);
    group.command("together").await;
    group.start_node(others[1]);
    let state = group.settle().await;
    assert_eq!(state.commands.last().unwrap().1, b"together");
}

#[tokio::test]
async fn a_crash_of_all_nodes_loses_nothing() {
    let mut group = Group::start(3);
    for n in 0..200 {
        group.command(&format!("command {n}")).await;
    }
    for id in group.running() {
        group.crash(id).await;
    }
    for id in 1..=3 {
        group.start_node(id);
    }
    group.command("again").await;
    let state = group.settle().await;
    assert_eq!(state.commands.len(), 201);
}

#[tokio::test]
async fn the_first_view_after_a_restart_has_no_older_term() {
    let mut group = Group::start(3);
    group.command("before").await;
    for id in group.running() {
        for _ in 0..5 {
            group.settle().await;
            let before = group.view(id);
            group.crash(id).await;
            group.start_node(id);
            let first = group.view(id);
            assert!(first.term >= before.term, "{first:?} after {before:?}");
            assert!(first.last_log_index >= before.last_log_index, "{first:?} after {before:?}");
        }
    }
}
