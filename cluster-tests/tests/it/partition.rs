//! Network partitions between the nodes. Clients can still reach every node.

use std::time::Duration;

use harness::{ClusterOptions, ClusterView, ProcessState, WAIT_TIMEOUT, eventually};
use jepsen::history::Outcome;
use platform::TokioNet;
use web::views::Events;

use crate::fixture::{REQUEST_TIMEOUT, TestGroup};

#[tokio::test]
async fn an_isolated_leader_acknowledges_nothing_and_is_replaced() {
    let group = TestGroup::start("leader-alone").await;
    let old = group.wait_for_convergence().await;
    group.send_some().await;
    group.cluster.links().isolate(old);
    let to_old = group.load_to(vec![group.cluster.broker_addr(old)]);
    let new = group.wait_for_new_leader(old).await;
    let to_others = group
        .load_to((0..3).filter(|node| *node != old).map(|node| group.cluster.broker_addr(node)).collect());
    to_others.wait_for_acks(100).await;
    let partitioned_at = group.run.now_ns();
    to_others.wait_for_acks(100).await;
    group.cluster.links().heal();
    let healed = group.run.now_ns();
    assert_ne!(group.wait_for_convergence().await, old);
    to_old.wait_for_acks(20).await;
    to_others.stop().await;
    let sends = to_old.stop().await;
    let acked_in_partition =
        sends.ack_times().filter(|(invoked, acked)| *invoked >= partitioned_at && *acked < healed);
    assert_eq!(acked_in_partition.count(), 0, "the old leader has no majority to acknowledge with");
    assert_ne!(new, old);
    group.verify().await;
}

/// The leader drops its silent connections after 2 s, which must not look like a recovery.
#[tokio::test]
#[ignore = "slow"]
async fn an_isolated_leader_keeps_reporting_that_it_has_no_quorum() {
    let group = TestGroup::start("no-quorum").await;
    let leader = group.wait_for_convergence().await;
    group.cluster.links().isolate(leader);
    eventually("4 s without a quorum", WAIT_TIMEOUT, async || {
        group.cluster.status(leader).await.ok()?.quorum_ack_age_ms.filter(|ms| *ms > 4_000)
    })
    .await;
    let events = Events::fetch(&TokioNet, &group.cluster.http_addr(leader), 0, REQUEST_TIMEOUT).await;
    let last = events.unwrap().events.into_iter().rfind(|event| event.kind == "quorum").unwrap();
    assert_eq!(last.fields["lost"], true, "{}", last.text);
    assert_eq!(last.fields["silent"].as_array().unwrap().len(), 2, "{}", last.text);
    group.cluster.links().heal();
    group.wait_for_convergence().await;
    group.cluster.finish().await.unwrap();
}

/// Entries that only the isolated leader has are truncated when it rejoins.
#[tokio::test]
#[ignore = "slow"]
async fn a_conflicting_tail_is_truncated() {
    let group = TestGroup::start("conflict").await;
    let old = group.wait_for_convergence().await;
    group.send_some().await;
    let before = group.cluster.view().await.status(old).unwrap().last_log_index;
    group.cluster.links().isolate(old);
    let to_old = group.load_to(vec![group.cluster.broker_addr(old)]);
    group
        .cluster
        .wait_for("the cut-off leader to take entries that it cannot commit", |view| {
            view.status(old)
                .filter(|status| {
                    status.last_log_index > before && status.last_log_index > status.commit_index
                })
                .map(|_| ())
        })
        .await;
    group.wait_for_new_leader(old).await;
    let others = (0..3).filter(|node| *node != old).map(|node| group.cluster.broker_addr(node)).collect();
    let to_others = group.load_to(others);
    to_others.wait_for_acks(200).await;
    to_others.stop().await;
    let isolated = to_old.stop().await;
    group.cluster.links().heal();
    group.wait_for_convergence().await;
    let unknown = isolated.all.iter().filter(|send| send.outcome == Outcome::Unknown);
    assert!(unknown.count() > 0, "sends to the isolated leader must have an unknown outcome: {isolated:?}");
    group.send_some().await;
    group.verify().await;
}

#[tokio::test]
#[ignore = "slow"]
async fn a_leader_that_cannot_send_is_replaced() {
    one_way("leader-not-heard", |group, leader, other| group.cluster.links().cut_one_way(leader, other))
        .await;
}

#[tokio::test]
#[ignore = "slow"]
async fn a_leader_that_cannot_receive_is_replaced() {
    one_way("leader-does-not-hear", |group, leader, other| group.cluster.links().cut_one_way(other, leader))
        .await;
}

#[tokio::test]
async fn an_idle_leader_whose_heartbeats_are_answered_late_is_replaced() {
    let group = TestGroup::start("leader-far-away").await;
    group.cluster.wait_for("the feature level", ClusterView::at_newest_level).await;
    let old = group.cluster.wait_until_idle().await;
    for follower in group.followers(old) {
        group.cluster.links().delay_one_way(follower, old, Duration::from_millis(150));
    }
    group.cluster.wait_for("another leader", |view| view.leader().filter(|leader| *leader != old)).await;
    group.send_some().await;
    group.cluster.links().heal();
    group.verify().await;
}

async fn one_way(name: &str, cut: impl Fn(&TestGroup, usize, usize)) {
    let group = TestGroup::start(name).await;
    let old = group.wait_for_convergence().await;
    let load = group.load();
    load.wait_for_acks(50).await;
    for other in (0..3).filter(|node| *node != old) {
        cut(&group, old, other);
    }
    let term = group.cluster.view().await.term();
    group
        .cluster
        .wait_for("another leader, or the same one of a later term", |view| {
            view.leader().filter(|leader| *leader != old || view.term() > term)
        })
        .await;
    load.wait_for_acks(50).await;
    group.cluster.links().heal();
    group.wait_for_convergence().await;
    load.wait_for_acks(50).await;
    load.stop().await;
    group.verify().await;
}

#[tokio::test]
#[ignore = "slow"]
async fn an_isolated_follower_rejoins_without_an_election() {
    let group = TestGroup::start_exclusive(ClusterOptions::new("follower-alone")).await;
    let leader = group.wait_for_convergence().await;
    let term = group.cluster.view().await.term();
    let [follower, _] = group.followers(leader);
    let load = group.load_to(vec![group.cluster.broker_addr(leader)]);
    load.wait_for_acks(50).await;
    group.cluster.links().isolate(follower);
    group
        .cluster
        .wait_for("the follower to miss its leader", |view| {
            view.status(follower).filter(|status| status.leader.is_none()).map(|_| ())
        })
        .await;
    load.wait_for_acks(200).await;
    group.cluster.links().heal();
    assert_eq!(group.wait_for_convergence().await, leader, "it must not unseat a leader that works");
    load.stop().await.assert_all_acked();
    assert_eq!(group.cluster.view().await.term(), term, "and must not have raised the term");
    group.verify().await;
}

/// Connections are reset, but no link is cut.
#[tokio::test]
#[ignore = "slow"]
async fn broken_connections_are_reestablished() {
    let group = TestGroup::start("resets").await;
    let leader = group.wait_for_convergence().await;
    let load = group.load();
    for _ in 0..5 {
        load.wait_for_acks(30).await;
        for other in (0..3).filter(|node| *node != leader) {
            group.cluster.links().reset(leader, other);
        }
    }
    load.wait_for_acks(50).await;
    load.stop().await;
    let view: ClusterView = group.cluster.view().await;
    assert!(view.nodes.iter().all(|node| node.state == ProcessState::Up), "{view}");
    group.wait_for_convergence().await;
    group.verify().await;
}
