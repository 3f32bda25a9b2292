//! Nodes that are killed with SIGKILL, alone or together.

use std::time::Duration;

use harness::views::{Consistency, ViewError};
use harness::{ClusterOptions, PeerNetwork, SyncFault, WAIT_TIMEOUT, eventually};

use crate::fixture::TestGroup;

const KILLS: usize = 20;

/// Also prints the failover time, from the kill to the next acknowledged send.
#[tokio::test]
#[ignore = "slow"]
async fn the_leader_is_killed_again_and_again_under_load() {
    // No relays, because they would accept connections for a dead node.
    let options = ClusterOptions { network: PeerNetwork::Direct, ..ClusterOptions::new("kill-leader") };
    let group = TestGroup::start_exclusive(options).await;
    let load = group.load();
    let mut kills = Vec::new();
    for _ in 0..KILLS {
        let old = group.wait_for_convergence().await;
        load.wait_for_acks(40).await;
        kills.push(group.run.now_ns());
        group.cluster.kill(old).await.unwrap();
        group.wait_for_new_leader(old).await;
        load.wait_for_acks(20).await;
        group.cluster.start_node(old).await.unwrap();
    }
    group.wait_for_convergence().await;
    let sends = load.stop().await;
    let mut gaps: Vec<Duration> = kills.iter().map(|at| sends.time_to_next_ack(*at).unwrap()).collect();
    gaps.sort();
    println!(
        "kill -9 of the leader to the next acknowledged send, {KILLS} rounds: p50 {} ms, max {} ms; {gaps:?}",
        gaps[KILLS / 2].as_millis(),
        gaps[KILLS - 1].as_millis()
    );
    group.verify().await;
}

/// As under a fast supervisor: followers may see a refused connection, the leader's new process, or both.
#[tokio::test]
#[ignore = "slow"]
async fn a_leader_that_is_killed_and_restarted_immediately_loses_nothing() {
    let options = ClusterOptions { network: PeerNetwork::Direct, ..ClusterOptions::new("kill-start") };
    let group = TestGroup::start_with(options).await;
    let load = group.load();
    for _ in 0..8 {
        let old = group.wait_for_convergence().await;
        let term = group.cluster.view().await.term();
        load.wait_for_acks(40).await;
        group.cluster.kill(old).await.unwrap();
        group.cluster.start_node(old).await.unwrap();
        group
            .cluster
            .wait_for("another term", |view| (view.converged().is_some() && view.term() > term).then_some(()))
            .await;
    }
    group.wait_for_convergence().await;
    load.stop().await;
    group.verify().await;
}

/// Every sync on every node takes an extra half second. That adds latency, but must not change the leader.
#[tokio::test]
#[ignore = "slow"]
async fn stalled_syncs_cause_no_election() {
    let mut options = ClusterOptions::new("sync-stall");
    options.has_clock_shim = true;
    let group = TestGroup::start_exclusive(options).await;
    let leader = group.wait_for_convergence().await;
    let term = group.cluster.view().await.term();
    let load = group.load();
    load.wait_for_acks(50).await;
    for id in 0..3 {
        group.cluster.set_sync_fault(id, SyncFault::Stalls, true).unwrap();
    }
    load.wait_for_acks(40).await;
    for id in 0..3 {
        group.cluster.set_sync_fault(id, SyncFault::Stalls, false).unwrap();
    }
    load.wait_for_acks(50).await;
    assert_eq!((group.wait_for_convergence().await, group.cluster.view().await.term()), (leader, term));
    load.stop().await;
    group.verify().await;
}

/// Votes are synced before they are granted, so an election takes several syncs, which here exceeds any
/// election timeout.
#[tokio::test]
#[ignore = "slow"]
async fn a_leader_that_dies_while_syncs_stall_is_replaced() {
    let mut options = ClusterOptions::new("sync-stall-kill");
    (options.has_clock_shim, options.network) = (true, PeerNetwork::Direct);
    let group = TestGroup::start_with(options).await;
    let leader = group.wait_for_convergence().await;
    let load = group.load();
    load.wait_for_acks(50).await;
    for id in 0..3 {
        group.cluster.set_sync_fault(id, SyncFault::Stalls, true).unwrap();
    }
    let killed_at = group.run.now_ns();
    group.cluster.kill(leader).await.unwrap();
    let next = group.wait_for_new_leader(leader).await;
    println!("n{next} leads {} ms after the kill", (group.run.now_ns() - killed_at) / 1_000_000);
    load.wait_for_acks(8).await;
    for id in 0..3 {
        group.cluster.set_sync_fault(id, SyncFault::Stalls, false).unwrap();
    }
    group.cluster.start_node(leader).await.unwrap();
    group.wait_for_convergence().await;
    load.stop().await;
    group.verify().await;
}

#[tokio::test]
#[ignore = "slow"]
async fn a_killed_follower_costs_no_message_and_catches_up() {
    let group = TestGroup::start_exclusive(ClusterOptions::new("kill-follower")).await;
    let leader = group.wait_for_convergence().await;
    let [follower, _] = group.followers(leader);
    let term = group.cluster.view().await.term();
    let load = group.load_to(vec![group.cluster.broker_addr(leader)]);
    load.wait_for_acks(50).await;
    group.cluster.kill(follower).await.unwrap();
    load.wait_for_acks(300).await;
    group.cluster.start_node(follower).await.unwrap();
    assert_eq!(group.wait_for_convergence().await, leader, "a follower's death changes nothing");
    load.stop().await.assert_all_acked();
    assert_eq!(group.cluster.view().await.term(), term);
    group.verify().await;
}

#[tokio::test]
async fn with_two_nodes_dead_nothing_is_acknowledged_and_one_back_is_enough() {
    let group = TestGroup::start("kill-two").await;
    let leader = group.wait_for_convergence().await;
    group.send_some().await;
    let [one, other] = group.followers(leader);
    group.cluster.kill_together(&[one, other]).await.unwrap();
    let alone = group.load_to(vec![group.cluster.broker_addr(leader)]);
    eventually("the leader without a majority to answer 503", WAIT_TIMEOUT, async || {
        let result = group.cluster.query_leader(leader, Consistency::Quorum).await;
        matches!(result, Err(ViewError::Refused { status: 503, .. })).then_some(())
    })
    .await;
    group.cluster.start_node(one).await.unwrap();
    alone.wait_for_acks(30).await;
    alone.stop().await;
    group.cluster.start_node(other).await.unwrap();
    group.wait_for_convergence().await;
    group.send_some().await;
    group.verify().await;
}
