//! The group's second name: whichever node dies, producers that know both names still have one that works.

mod migration;

use std::time::Duration;

use harness::{ClusterOptions, WAIT_TIMEOUT, eventually};
use platform::TokioNet;
use protocol::command::admin::{BrokerStatsData, ConsumeStats};
use protocol::command::pull::sys_flag::{SUBSCRIPTION, SUSPEND};
use protocol::{Command, RequestCode, ResponseCode, perm};
use serde_json::Value;
use tokio::time::{Instant, interval};

use crate::fixture::{GROUP, REQUEST_TIMEOUT, TOPIC, TestGroup};

const ROUTE_TIMEOUT: Duration = Duration::from_secs(5);

/// A pull from the start of the first queue.
fn pull(sys_flag: i32) -> Command {
    Command::request(RequestCode::PULL_MESSAGE)
        .with("consumerGroup", GROUP)
        .with("topic", TOPIC)
        .with("queueId", 0)
        .with("queueOffset", 0)
        .with("maxMsgNums", 32)
        .with("sysFlag", sys_flag)
        .with("commitOffset", 0)
        .with("suspendTimeoutMillis", 15_000)
        .with("subscription", "*")
        .with("subVersion", 0)
}

fn update_topic(permission: i32) -> Command {
    Command::request(RequestCode::UPDATE_AND_CREATE_TOPIC)
        .with("topic", TOPIC)
        .with("defaultTopic", "TBW102")
        .with("readQueueNums", 3)
        .with("writeQueueNums", 3)
        .with("perm", permission)
        .with("order", false)
}

/// The address and the queue data of the second name in the topic's route.
async fn second_name_route(group: &TestGroup) -> Option<(String, Value)> {
    let queues = TestGroup::queues();
    let route =
        group.client.route(&group.cluster.namesrv_addr(), &queues[0].topic, ROUTE_TIMEOUT).await.ok()?;
    let named = |of: &&Value| of["brokerName"].as_str().is_some_and(|name| name.starts_with("zz-"));
    let broker = route["brokerDatas"].as_array()?.iter().find(named)?;
    let addr = broker["brokerAddrs"]["0"].as_str()?.to_owned();
    Some((addr, route["queueDatas"].as_array()?.iter().find(named)?.clone()))
}

/// Waits until the second name moves to an address other than `old`.
async fn wait_for_move(group: &TestGroup, old: &str) -> (String, Value) {
    let (mut tick, deadline) = (interval(Duration::from_millis(100)), Instant::now() + WAIT_TIMEOUT);
    loop {
        if let Some(found) = second_name_route(group).await.filter(|(addr, _)| addr != old) {
            return found;
        }
        assert!(Instant::now() < deadline, "the second name stays at {old:?}");
        tick.tick().await;
    }
}

#[tokio::test]
async fn the_second_name_is_at_a_follower_and_moves_when_that_dies_or_leads() {
    let group = TestGroup::start_exclusive(ClusterOptions::new("second").with("secondName", true)).await;
    let leader = group.wait_for_convergence().await;
    group.send_some().await;
    let (addr, queues) = wait_for_move(&group, "").await;
    let seconds: Vec<_> = (0..3).map(|node| group.cluster.second_addr(node)).collect();
    let node_at = |addr: &str| seconds.iter().position(|second| second == addr);
    let holder = node_at(&addr).unwrap();
    assert_ne!(holder, leader);
    assert_eq!((queues["perm"].as_i64(), queues["writeQueueNums"].as_i64()), (Some(2), Some(3)));
    assert_eq!(queues["readQueueNums"], queues["writeQueueNums"], "else clients cut the template to none");
    // Our own tools count each node once.
    let health = group.cluster.admin(&["health"]).output().await.unwrap();
    let health = String::from_utf8(health.stdout).unwrap();
    assert!(health.contains("3 nodes"), "{health}");
    // A consumer gets nothing there.
    let long_poll = pull(SUBSCRIPTION | SUSPEND);
    let response = group.client.call(&addr, long_poll, Duration::from_secs(20)).await.unwrap();
    assert_eq!(response.code, ResponseCode::PULL_NOT_FOUND);

    // Tools change everything once for each name, in any order.
    let first = group.cluster.broker_addr(leader);
    for (topic, addrs) in [("FirstBefore", [&first, &addr]), ("SecondBefore", [&addr, &first])] {
        for attributes in ["+message.type=FIFO", "-message.type"] {
            for addr in addrs {
                group.client.create_topic_with(addr, topic, 1, attributes, REQUEST_TIMEOUT).await.unwrap();
            }
        }
    }

    // The holder of the second name accepts sends while the leader is dead, even if it is elected itself.
    let load = group.load_to(vec![addr.clone()]);
    load.wait_for_acks(50).await;
    group.cluster.kill(leader).await.unwrap();
    group.wait_for_new_leader(leader).await;
    load.wait_for_acks(50).await;
    group.cluster.start_node(leader).await.unwrap();
    let now = group.wait_for_convergence().await;
    let (addr, _) =
        if now == holder { wait_for_move(&group, &addr).await } else { wait_for_move(&group, "").await };
    let holder = node_at(&addr).unwrap();
    assert_ne!(holder, now);
    load.stop().await.assert_all_acked();

    group.cluster.kill(holder).await.unwrap();
    let (next, _) = wait_for_move(&group, &addr).await;
    assert_ne!(node_at(&next), Some(now));
    group.cluster.start_node(holder).await.unwrap();
    group.wait_for_convergence().await;
    group.verify().await;
}

#[tokio::test]
#[ignore = "slow"]
async fn a_second_name_that_no_follower_takes_leaves_the_route() {
    let group = TestGroup::start_with(ClusterOptions::new("second-off").with("secondName", true)).await;
    wait_for_move(&group, "").await;
    for node in 0..3 {
        let addr = group.cluster.http_addr(node);
        let response =
            web::client::post(&TokioNet, &addr, "/drain?force=true", REQUEST_TIMEOUT).await.unwrap();
        assert!(response.is_ok(), "{}", response.json());
    }
    eventually("one name", WAIT_TIMEOUT, async || second_name_route(&group).await.is_none().then_some(()))
        .await;
    for node in 0..3 {
        group.cluster.drain(node, false).await.unwrap();
    }
    wait_for_move(&group, "").await;
    group.cluster.finish().await.unwrap();
}

/// Waits until the route shows this permission under the second name.
async fn wait_for_permission(group: &TestGroup, permission: i32) {
    eventually("the second name's permission", WAIT_TIMEOUT, async || {
        (second_name_route(group).await?.1["perm"] == permission).then_some(())
    })
    .await;
}

#[tokio::test]
#[ignore = "slow"]
async fn the_second_name_follows_permissions_and_overwrites_nothing() {
    let group = TestGroup::start_with(ClusterOptions::new("second-perm").with("secondName", true)).await;
    group.wait_for_convergence().await;
    group.send_some().await;
    let (first, (addr, _)) = (group.leader_addr().await, wait_for_move(&group, "").await);
    let (client, queue) = (&group.client, &TestGroup::queues()[0]);

    // The idle queues of the second name do not overwrite the consumer's progress.
    client.create_group(&first, GROUP, REQUEST_TIMEOUT).await.unwrap();
    client.store_offset(&first, queue, 5, REQUEST_TIMEOUT).await.unwrap();
    client.store_offset(&addr, queue, 0, REQUEST_TIMEOUT).await.unwrap();
    assert_eq!(client.query_offset(&first, queue, REQUEST_TIMEOUT).await.unwrap(), 5);

    // The queue in a send result can be read with a single pull.
    eventually("a single pull to find messages", WAIT_TIMEOUT, async || {
        let response = client.call(&addr, pull(SUBSCRIPTION), REQUEST_TIMEOUT).await.unwrap();
        (response.code == ResponseCode::SUCCESS).then_some(())
    })
    .await;

    // Writing the second name's route entry back leaves the topic readable.
    client.call_ok(&addr, update_topic(perm::WRITE), REQUEST_TIMEOUT).await.unwrap();
    client
        .call_ok(&addr, update_topic(perm::WRITE).with("writeQueueNums", 2), REQUEST_TIMEOUT)
        .await
        .unwrap_err();
    client.call_ok(&first, pull(SUBSCRIPTION), REQUEST_TIMEOUT).await.unwrap();

    for (permission, of_second) in [(perm::READ, 0), (perm::READ_WRITE, perm::WRITE)] {
        client.call_ok(&first, update_topic(permission), REQUEST_TIMEOUT).await.unwrap();
        wait_for_permission(&group, of_second).await;
    }
    for (permission, of_second) in [(perm::READ, 0), (perm::READ_WRITE, perm::WRITE)] {
        let body = format!("brokerPermission={permission}");
        let update = Command::request(RequestCode::UPDATE_BROKER_CONFIG).with_body(body);
        client.call_ok(&first, update, REQUEST_TIMEOUT).await.unwrap();
        wait_for_permission(&group, of_second).await;
    }
    group.cluster.finish().await.unwrap();
}

#[tokio::test]
#[ignore = "slow"]
async fn the_leader_reports_what_consumers_pull_from_followers() {
    let group = TestGroup::start("group-rates").await;
    let leader = group.wait_for_convergence().await;
    group.send_some().await;
    let followers = group.followers(leader).map(|id| group.cluster.broker_addr(id));
    let (client, leader) = (&group.client, group.cluster.broker_addr(leader));
    client.create_group(&leader, GROUP, REQUEST_TIMEOUT).await.unwrap();
    let mut pulled = 0;
    for addr in &followers {
        pulled += eventually("a follower to serve messages", WAIT_TIMEOUT, async || {
            let page = client.pull(addr, &TestGroup::queues()[0], 0, 32, REQUEST_TIMEOUT).await.ok()?;
            Some(page.messages.len() as i64).filter(|count| *count > 0)
        })
        .await;
    }
    // Counters are sampled every 10 s.
    eventually("the rates to cover both followers", WAIT_TIMEOUT, async || {
        let stats = Command::request(RequestCode::VIEW_BROKER_STATS_DATA)
            .with("statsName", "GROUP_GET_NUMS")
            .with("statsKey", format!("{TOPIC}@{GROUP}"));
        let stats =
            BrokerStatsData::read(&client.call_ok(&leader, stats, REQUEST_TIMEOUT).await.ok()?.body).unwrap();
        let progress = Command::request(RequestCode::GET_CONSUME_STATS)
            .with("consumerGroup", GROUP)
            .with("topic", TOPIC);
        let progress =
            ConsumeStats::read(&client.call_ok(&leader, progress, REQUEST_TIMEOUT).await.ok()?.body).unwrap();
        (stats.stats_minute.sum == pulled && progress.consume_tps > 0.0).then_some(())
    })
    .await;
    group.cluster.finish().await.unwrap();
}
