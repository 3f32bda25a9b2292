//! Name server failures: sends do not depend on it, and it relearns the route after a restart.

use harness::{ClusterOptions, WAIT_TIMEOUT, eventually};

use crate::fixture::{REQUEST_TIMEOUT, TOPIC, TestGroup};

#[tokio::test]
async fn a_name_server_that_comes_back_empty_learns_the_route_again() {
    let group = TestGroup::start_exclusive(ClusterOptions::new("namesrv")).await;
    let leader = group.wait_for_convergence().await;
    wait_for_route(&group, leader).await;
    let load = group.load_to(vec![group.cluster.broker_addr(leader)]);
    load.wait_for_acks(30).await;
    group.cluster.kill_namesrv().await.unwrap();
    load.wait_for_acks(100).await;
    group.cluster.start_namesrv().await.unwrap();
    wait_for_route(&group, leader).await;
    load.stop().await.assert_all_acked();
    group.cluster.kill(leader).await.unwrap();
    let new = group.wait_for_new_leader(leader).await;
    wait_for_route(&group, new).await;
    group.cluster.start_node(leader).await.unwrap();
    group.wait_for_convergence().await;
    wait_for_route(&group, new).await;
    group.send_some().await;
    group.verify().await;
}

/// Waits until the topic's route has `leader` as broker ID 0, which is where clients send.
async fn wait_for_route(group: &TestGroup, leader: usize) {
    let expected = group.cluster.broker_addr(leader);
    let namesrv = group.cluster.namesrv_addr();
    eventually(&format!("the name server to route to {expected}"), WAIT_TIMEOUT, async || {
        let route = group.client.route(&namesrv, TOPIC, REQUEST_TIMEOUT).await.ok()?;
        (route["brokerDatas"][0]["brokerAddrs"]["0"] == expected).then_some(())
    })
    .await;
}
