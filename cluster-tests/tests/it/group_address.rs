//! `groupAddress`: topic routes show one address, while cluster views keep the nodes.

use std::time::Duration;

use client::Admin;
use harness::{Cluster, ClusterOptions, WAIT_TIMEOUT, eventually};
use platform::{Net as _, TokioNet};
use protocol::ResponseCode;
use serde_json::{Value, json};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::time::timeout;

use crate::fixture::{REQUEST_TIMEOUT, TOPIC, TestGroup};

/// No test connects to it.
const ADDRESS: &str = "localhost:1";

/// The addresses of each broker name in the topic's route.
async fn route(group: &TestGroup) -> Vec<Value> {
    let route =
        group.client.route(&group.cluster.namesrv_addr(), TOPIC, REQUEST_TIMEOUT).await.unwrap_or_default();
    route["brokerDatas"]
        .as_array()
        .into_iter()
        .flatten()
        .map(|broker| broker["brokerAddrs"].clone())
        .collect()
}

async fn wait_for_route(group: &TestGroup, address: &str) {
    eventually(address, WAIT_TIMEOUT, async || (route(group).await == [json!({"0": address})]).then_some(()))
        .await;
}

async fn is_leader(cluster: &Cluster, node: usize) -> u16 {
    web::client::get(&TokioNet, &cluster.http_addr(node), "/is-leader", REQUEST_TIMEOUT).await.unwrap().status
}

#[tokio::test]
#[ignore = "slow"]
async fn routes_show_the_address_through_an_election_and_cluster_views_show_the_nodes() {
    let options = ClusterOptions::new("address");
    let group = TestGroup::start_with(options).await;
    let leader = group.wait_for_convergence().await;
    let [follower, last] = group.followers(leader);
    let cluster = &group.cluster;
    eventually("/is-leader", WAIT_TIMEOUT, async || {
        ([is_leader(cluster, leader).await, is_leader(cluster, follower).await] == [200, 503]).then_some(())
    })
    .await;

    let admin = Admin::start(cluster.namesrv_addr().as_str()).await.unwrap();
    let at_follower = cluster.broker_addr(follower);
    let set = async |text: &str| admin.update_broker_config_at(&at_follower, text).await;
    let rejection = set("brokerIP1=127.0.0.1").await.unwrap_err().to_string();
    assert!(rejection.contains("would tie all clients to one node"), "{rejection}");
    set(&format!("groupAddress={ADDRESS}")).await.unwrap();
    wait_for_route(&group, ADDRESS).await;
    let info = admin.cluster_info().await.unwrap();
    let nodes = &info.broker_addr_table[harness::GROUP_NAME];
    assert_eq!((nodes.leader_addr(), nodes.broker_addrs.len()), (Some(&*cluster.broker_addr(leader)), 3));
    let page =
        group.client.pull(&cluster.broker_addr(leader), &TestGroup::queues()[0], 0, 1, REQUEST_TIMEOUT).await;
    assert_eq!(page.unwrap().next_node, 0, "consumers cannot find a follower");

    // Without a majority the election never ends.
    cluster.kill_together(&[leader, follower]).await.unwrap();
    eventually("the nodes to leave the cluster view", WAIT_TIMEOUT, async || {
        let info = admin.cluster_info().await.unwrap();
        (info.broker_addr_table[harness::GROUP_NAME].broker_addrs.len() == 1).then_some(())
    })
    .await;
    assert_eq!(route(&group).await, [json!({"0": ADDRESS})]);
    assert_eq!(is_leader(cluster, last).await, 503);

    cluster.start_node(follower).await.unwrap();
    eventually("the address to be cleared", WAIT_TIMEOUT, async || set("groupAddress=none").await.ok()).await;
    eventually("the nodes in the route", WAIT_TIMEOUT, async || {
        (route(&group).await.first()?.as_object()?.len() == 2).then_some(())
    })
    .await;
    group.cluster.finish().await.unwrap();
}

#[tokio::test]
#[ignore = "slow"]
async fn a_draining_node_routes_clients_to_its_drain_address_and_waits_for_them() {
    const DRAIN_ADDRESS: &str = "localhost:2";
    let options = ClusterOptions::new("redirect")
        .with("groupAddress", ADDRESS)
        .with("drainAddress", DRAIN_ADDRESS)
        .with("probeGroupAddress", false);
    let group = TestGroup::start_with(options).await;
    let [node, _] = group.followers(group.wait_for_convergence().await);
    let cluster = &group.cluster;
    let readiness = async || {
        web::client::get(&TokioNet, &cluster.http_addr(node), "/readyz", REQUEST_TIMEOUT)
            .await
            .unwrap()
            .status
    };
    let left_ms = async || cluster.status(node).await.unwrap().drained_in_ms;
    // The first byte of a frame completes the accept.
    let mut client = TokioNet.connect(&cluster.broker_addr(node)).await.unwrap();
    client.writer.write_all(&[0]).await.unwrap();
    wait_for_route(&group, ADDRESS).await;

    eventually("the drain to start", WAIT_TIMEOUT, async || cluster.drain(node, true).await.ok()).await;
    assert_eq!(readiness().await, 503);
    wait_for_route(&group, DRAIN_ADDRESS).await;
    assert!(left_ms().await.is_some_and(|ms| ms > 10_000), "a client is still connected");
    drop(client);
    eventually("the drain to end with the last connection", Duration::from_secs(10), async || {
        (left_ms().await == Some(0)).then_some(())
    })
    .await;
    let alarms = cluster.status(node).await.unwrap().alarms;
    assert!(alarms.iter().any(|alarm| alarm.starts_with("drained")), "{alarms:?}");

    cluster.drain(node, false).await.unwrap();
    wait_for_route(&group, ADDRESS).await;
    eventually("readiness", WAIT_TIMEOUT, async || (readiness().await == 200).then_some(())).await;
    group.cluster.finish().await.unwrap();
}

#[tokio::test]
async fn a_test_container_sets_its_mapped_port_and_host_one_at_a_time() {
    let options = ClusterOptions { nodes: 1, ..ClusterOptions::new("mapped") };
    let group = TestGroup::start_with(options).await;
    let admin = Admin::start(group.cluster.namesrv_addr().as_str()).await.unwrap();
    let node = group.cluster.broker_addr(0);
    for (update, address) in [
        ("listenPort=3", "127.0.0.1:3"),
        ("brokerIP1=localhost", "localhost:3"),
        ("brokerIP1=::1", "[::1]:3"),
    ] {
        admin.update_broker_config_at(&node, update).await.unwrap();
        wait_for_route(&group, address).await;
    }
    for update in ["listenPort=70000", "listenPort=x", "brokerIP1=a:1", "brokerIP1="] {
        let rejection = admin.update_broker_config_at(&node, update).await.unwrap_err().to_string();
        assert!(rejection.contains("expected one host:port"), "{update}: {rejection}");
    }
    wait_for_route(&group, "[::1]:3").await;
    group.cluster.finish().await.unwrap();
}

#[tokio::test]
#[ignore = "slow"]
async fn a_node_that_is_cut_off_rejects_pulls_and_closes_connections_but_an_election_closes_none() {
    let group = TestGroup::start_with(ClusterOptions::new("displace").with("groupAddress", ADDRESS)).await;
    let old = group.wait_for_convergence().await;
    let [node, _] = group.followers(old);
    let (cluster, addr) = (&group.cluster, group.cluster.broker_addr(node));
    // The first byte of a frame completes the accept.
    let mut idle = TokioNet.connect(&addr).await.unwrap();
    idle.writer.write_all(&[0]).await.unwrap();
    cluster.kill(old).await.unwrap();
    group.wait_for_new_leader(old).await;
    cluster.start_node(old).await.unwrap();
    group.wait_for_convergence().await;
    assert!(timeout(Duration::from_secs(1), idle.reader.read_u8()).await.is_err(), "it is still open");

    cluster.links().isolate(node);
    assert!(timeout(WAIT_TIMEOUT, idle.reader.read_u8()).await.unwrap().is_err());
    let rejection = eventually("a rejected pull", WAIT_TIMEOUT, async || {
        let pull = group.client.pull_request(&TestGroup::queues()[0], 0, 1);
        group.client.call(&addr, pull, REQUEST_TIMEOUT).await.ok()
    })
    .await;
    assert_eq!(
        rejection.code,
        ResponseCode::SERVICE_NOT_AVAILABLE,
        "the client must back off: {rejection:?}"
    );
    cluster.links().heal();
    group.verify().await;
}
