//! Groups below feature level 10, and builds that do not support it.

use harness::{Cluster, ClusterOptions, ClusterView};

use crate::fixture::{REQUEST_TIMEOUT, TestGroup, held_at_level_1, permit, wait_for_alarm};

#[tokio::test]
async fn a_build_below_level_10_is_refused_with_advice() {
    let _permit = permit().await;
    let options = ClusterOptions { old_nodes: vec![(2, 9)], ..ClusterOptions::new("old-build") };
    let cluster = Cluster::prepare(options).await.unwrap();
    for node in 0..3 {
        cluster.start_node(node).await.unwrap();
    }
    wait_for_alarm(&cluster, 0, "n2 runs a release before 0.3.0").await;
    cluster.stop(2).await.unwrap();
    cluster.set_feature_level_max(2, None);
    cluster.start_node(2).await.unwrap();
    cluster.wait_for("the newest level", ClusterView::at_newest_level).await;
    let is_cleared = |view: &ClusterView| (!view.status(0)?.alarms.concat().contains("0.3.0")).then_some(());
    cluster.wait_for("the alarm to clear", is_cleared).await;
    cluster.finish().await.unwrap();
}

#[tokio::test]
#[ignore = "needs the last release"]
async fn the_transfer_that_the_alarm_names_raises_the_level_and_keeps_the_hold() {
    let group = TestGroup::start_with(held_at_level_1(ClusterOptions::new("old-level-transfer"))).await;
    let cluster = &group.cluster;
    let [upgraded, _] = group.followers(group.wait_for_convergence().await);
    let hold = cluster.admin(&["upgrade", "hold", "--wait", "20"]).output().await.unwrap();
    assert!(hold.status.success(), "{hold:?}");
    group.upgrade_held_node(upgraded).await;
    let transfer = format!("transferLeader --to n{upgraded}");
    wait_for_alarm(cluster, upgraded, &transfer).await;
    super::succeed(cluster, &transfer).await;
    cluster.wait_for("the node to serve", |view| view.status(upgraded)?.ready.then_some(())).await;
    assert_eq!(super::state(cluster).await, serde_json::json!([10, true, true]));
    group.send_some().await;
    group.verify().await;
}

#[tokio::test]
#[ignore = "needs the last release"]
async fn an_upgraded_node_serves_only_once_a_leader_has_raised_the_level_without_waiting_for_anyone() {
    let group = TestGroup::start_with(held_at_level_1(ClusterOptions::new("old-level"))).await;
    let cluster = &group.cluster;
    group.send_some().await;
    let leader = group.wait_for_convergence().await;
    let [first, second] = group.followers(leader);

    group.upgrade_held_node(first).await;
    wait_for_alarm(cluster, first, "holdFeatureLevel").await;
    assert!(super::succeed(cluster, "upgrade status --wait 20").await.contains("serve no clients; once"));
    assert!(super::succeed(cluster, "upgrade finalize --plan").await.contains("from feature level 1 to 10"));
    assert!(!cluster.status(first).await.unwrap().ready);
    let addr = cluster.broker_addr(first);
    assert!(group.client.create_topic(&addr, "Early", 1, REQUEST_TIMEOUT).await.is_err());

    cluster.kill(leader).await.unwrap();
    group.upgrade_held_node(second).await;
    let is_serving = |view: &ClusterView| {
        let status = view.status(first)?;
        (status.ready && status.feature_level.group == 10).then_some(())
    };
    cluster.wait_for("level 10", is_serving).await;
    group.client.create_topic(&addr, "Late", 1, REQUEST_TIMEOUT).await.unwrap();

    cluster.start_node(leader).await.unwrap();
    group.wait_for_convergence().await;
    group.send_some().await;
    group.verify().await;
}
