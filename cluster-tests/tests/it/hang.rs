//! A broker runtime that hangs while Raft, on its own thread, keeps sending heartbeats.

use harness::views::Role;

use harness::ClusterOptions;

use crate::fixture::TestGroup;

/// No follower would start an election, so the leader has to step down on its own.
#[tokio::test]
async fn a_leader_whose_broker_hangs_steps_down_and_later_follows() {
    let group = TestGroup::start("hang-leader").await;
    let old = group.wait_for_convergence().await;
    let load = group.load();
    load.wait_for_acks(50).await;
    group.cluster.hang_broker(old).unwrap();
    let new = group.wait_for_new_leader(old).await;
    assert_ne!(new, old);
    load.wait_for_acks(100).await;
    assert!(group.cluster.crashed_nodes().is_empty(), "{:?}", group.cluster.crashed_nodes());
    group.cluster.end_hang(old);
    group
        .cluster
        .wait_for("the one that hung to follow", |view| {
            view.status(old)
                .filter(|status| status.role == Role::Follower && status.leader.is_some())
                .map(|_| ())
        })
        .await;
    load.wait_for_acks(50).await;
    load.stop().await;
    group.wait_for_convergence().await;
    group.verify().await;
}

#[tokio::test]
#[ignore = "slow"]
async fn a_follower_whose_broker_hangs_fails_no_send() {
    let group = TestGroup::start_exclusive(ClusterOptions::new("hang-follower")).await;
    let leader = group.wait_for_convergence().await;
    let [follower, _] = group.followers(leader);
    let load = group.load_to(vec![group.cluster.broker_addr(leader)]);
    load.wait_for_acks(50).await;
    group.cluster.hang_broker(follower).unwrap();
    load.wait_for_acks(400).await;
    group.cluster.end_hang(follower);
    assert_eq!(group.wait_for_convergence().await, leader);
    load.stop().await.assert_all_acked();
    group.verify().await;
}
