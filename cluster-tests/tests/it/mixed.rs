//! Groups that mix builds of two feature levels, as during a rolling upgrade.

use harness::ClusterOptions;

use crate::delay::DelayedLoad;
use crate::fixture::TestGroup;

/// The feature level of this build.
const NEWEST: u16 = 11;
/// The feature level of the last release.
const OLDER: u16 = 10;

/// Which of a node's two feature levels to read.
#[derive(Clone, Copy)]
enum LevelKind {
    Build,
    Group,
}

/// A feature level from a node's status.
async fn level(group: &TestGroup, node: usize, kind: LevelKind) -> Option<u16> {
    let level = group.cluster.status(node).await.ok()?.feature_level;
    Some(match kind {
        LevelKind::Build => level.build,
        LevelKind::Group => level.group,
    })
}

/// Waits until every node reports this level for the group.
async fn wait_for_group_level(group: &TestGroup, expected: u16) {
    let mut tick = tokio::time::interval(std::time::Duration::from_millis(100));
    let deadline = tokio::time::Instant::now() + harness::WAIT_TIMEOUT;
    loop {
        tick.tick().await;
        let mut levels = Vec::new();
        for node in 0..3 {
            levels.push(level(group, node, LevelKind::Group).await);
        }
        if levels.iter().all(|level| *level == Some(expected)) {
            return;
        }
        assert!(tokio::time::Instant::now() < deadline, "levels {levels:?}, wanted {expected}");
    }
}

/// The old node can read everything that the group writes. Once it is upgraded the group's level rises, and
/// it cannot be downgraded.
#[tokio::test]
async fn the_level_of_a_group_rises_with_its_last_member_and_never_falls() {
    let mut options = ClusterOptions::new("mixed");
    options.old_nodes = vec![(2, OLDER)];
    let group = TestGroup::start_with(options).await;
    let load = group.load();
    let delayed = DelayedLoad::start(&group).await;
    load.wait_for_acks(100).await;
    assert_eq!(level(&group, 0, LevelKind::Build).await, Some(NEWEST));
    assert_eq!(level(&group, 2, LevelKind::Build).await, Some(OLDER));
    wait_for_group_level(&group, OLDER).await;
    // Run with each node as the leader, including the old one.
    for node in 0..3 {
        let leader = group.wait_for_convergence().await;
        if leader != node {
            group.cluster.transfer_leader(leader, node).await.unwrap();
        }
        load.wait_for_acks(50).await;
    }
    wait_for_group_level(&group, OLDER).await;
    group.cluster.stop(2).await.unwrap();
    group.cluster.set_feature_level_max(2, None);
    group.cluster.start_node(2).await.unwrap();
    group.wait_for_convergence().await;
    wait_for_group_level(&group, NEWEST).await;
    load.wait_for_acks(50).await;
    delayed.verify(&group).await;
    group.cluster.wait_for("every node to apply everything", harness::ClusterView::converged).await;
    // An old build exits with an error, and the other nodes continue.
    group.cluster.stop(2).await.unwrap();
    group.cluster.set_feature_level_max(2, Some(OLDER));
    group.cluster.start_node(2).await.unwrap();
    let cluster = &group.cluster;
    cluster.wait_for("the old build to end", |_| cluster.crashed_nodes().into_iter().next()).await;
    let logs =
        (1..9).filter_map(|start| harness::files::read(&cluster.dir().join(format!("n2.{start}.log"))).ok());
    let message = "a newer build is required";
    assert!(logs.into_iter().any(|log| log.contains(message)), "{message:?} is nowhere");
    group.cluster.set_feature_level_max(2, None);
    group.cluster.start_node(2).await.unwrap();
    group.wait_for_convergence().await;
    load.wait_for_acks(50).await;
    load.stop().await;
    group.verify().await;
}

#[tokio::test]
#[ignore = "slow"]
async fn a_rolling_upgrade_loses_and_duplicates_nothing() {
    let mut options = ClusterOptions::new("upgrade");
    options.old_nodes = (0..3).map(|node| (node, OLDER)).collect();
    let group = TestGroup::start_with(options).await;
    let nodes = (0..3).map(|node| group.cluster.broker_addr(node)).collect();
    let load = group.keyed_load_to(nodes);
    load.wait_for_acks(100).await;
    wait_for_group_level(&group, OLDER).await;
    for node in 0..3 {
        group.cluster.stop(node).await.unwrap();
        group.cluster.set_feature_level_max(node, None);
        group.cluster.start_node(node).await.unwrap();
        group.wait_for_convergence().await;
        load.wait_for_acks(100).await;
    }
    wait_for_group_level(&group, NEWEST).await;
    load.wait_for_acks(100).await;
    load.stop().await;
    group.verify().await;
}
