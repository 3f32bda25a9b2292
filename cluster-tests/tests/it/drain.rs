//! Draining a node before a shutdown.

use std::time::Duration;

use harness::ClusterOptions;
use tokio::time::{Instant, interval};

use crate::fixture::TestGroup;

/// Clients that know only the draining node's address and never retry see no errors. The node does not accept
/// leadership again.
#[tokio::test]
async fn a_draining_node_transfers_leadership_and_keeps_serving() {
    let options = ClusterOptions::new("drain");
    let group = TestGroup::start_exclusive(options).await;
    let old = group.wait_for_convergence().await;
    let load = group.load_to(vec![group.cluster.broker_addr(old)]);
    load.wait_for_acks(100).await;
    assert_eq!(group.cluster.status(old).await.unwrap().drained_in_ms, None);

    group.cluster.drain(old, true).await.unwrap();
    let new = group.wait_for_new_leader(old).await;
    load.wait_for_acks(100).await;
    let left = group.cluster.status(old).await.unwrap().drained_in_ms.unwrap();
    assert!((1..=35_000).contains(&left), "{left} ms");
    assert!(
        group.cluster.transfer_leader(new, old).await.is_err(),
        "a draining node must not accept leadership"
    );

    group.cluster.drain(old, false).await.unwrap();
    assert_eq!(group.cluster.status(old).await.unwrap().drained_in_ms, None);
    let (mut tick, deadline) = (interval(Duration::from_millis(100)), Instant::now() + harness::WAIT_TIMEOUT);
    while group.cluster.transfer_leader(new, old).await.is_err() {
        assert!(Instant::now() < deadline, "the node must accept leadership again");
        tick.tick().await;
    }
    load.wait_for_acks(100).await;
    load.stop().await.assert_all_acked();
    group.verify().await;
}

/// When all nodes stop at once, none waits for its clients to move, since they have nowhere to go.
#[tokio::test]
#[ignore = "slow"]
async fn a_group_that_drains_all_nodes_on_stop_exits_promptly() {
    let group = TestGroup::start_with(ClusterOptions::new("drain-all").with("drainOnStop", true)).await;
    group.wait_for_convergence().await;
    let start = Instant::now();
    let cluster = &group.cluster;
    let (first, second, third) = tokio::join!(cluster.stop(0), cluster.stop(1), cluster.stop(2));
    first.and(second).and(third).unwrap();
    assert!(start.elapsed() < Duration::from_secs(15), "{:?}", start.elapsed());
    group.cluster.finish().await.unwrap();
}
