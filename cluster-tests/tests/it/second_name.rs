//! The group's second name: producers that know both have one that works whichever node dies.

mod migration;

use std::time::Duration;

use harness::{ClusterOptions, WAIT, eventually};
use platform::TokioNet;
use protocol::command::admin::{BrokerStatsData, ConsumeStats};
use protocol::command::pull::sys_flag::{SUBSCRIPTION, SUSPEND};
use protocol::{Command, RequestCode, ResponseCode, perm};
use serde_json::Value;
use tokio::time::{Instant, interval};

use crate::story::{ASK_WITHIN, GROUP, Story, TOPIC};

const PATIENCE: Duration = Duration::from_secs(5);

/// A pull of the first queue from its start.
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

/// Where the second name is, and what the name server says of the topic's queues there.
async fn second(story: &Story) -> Option<(String, Value)> {
    let queues = Story::queues();
    let route = story.client.route(&story.cluster.namesrv_addr(), &queues[0].topic, PATIENCE).await.ok()?;
    let named = |of: &&Value| of["brokerName"].as_str().is_some_and(|name| name.starts_with("zz-"));
    let broker = route["brokerDatas"].as_array()?.iter().find(named)?;
    let addr = broker["brokerAddrs"]["0"].as_str()?.to_owned();
    Some((addr, route["queueDatas"].as_array()?.iter().find(named)?.clone()))
}

/// Waits until the second name is at another address than `old`.
async fn moved(story: &Story, old: &str) -> (String, Value) {
    let (mut tick, deadline) = (interval(Duration::from_millis(100)), Instant::now() + WAIT);
    loop {
        if let Some(found) = second(story).await.filter(|(addr, _)| addr != old) {
            return found;
        }
        assert!(Instant::now() < deadline, "the second name stays at {old:?}");
        tick.tick().await;
    }
}

#[tokio::test]
async fn the_second_name_is_at_a_follower_and_moves_when_that_dies_or_leads() {
    let mut story = Story::begin_with(ClusterOptions::new("second").with("secondName", true)).await;
    let leader = story.whole().await;
    story.send_some("first").await;
    let (addr, queues) = moved(&story, "").await;
    let seconds: Vec<_> = (0..3).map(|node| story.cluster.second_addr(node)).collect();
    let node_at = |addr: &str| seconds.iter().position(|second| second == addr);
    let holder = node_at(&addr).unwrap();
    assert_ne!(holder, leader);
    assert_eq!((queues["perm"].as_i64(), queues["writeQueueNums"].as_i64()), (Some(2), Some(3)));
    assert_eq!(queues["readQueueNums"], queues["writeQueueNums"], "else clients cut the template to none");
    // Each node is one to our own tools.
    let trireme = tokio::task::spawn_blocking(harness::binary::built).await.unwrap().unwrap();
    let health = std::process::Command::new(trireme)
        .args(["admin", "health", "-n", &story.cluster.namesrv_addr()])
        .output()
        .unwrap();
    let health = String::from_utf8(health.stdout).unwrap();
    assert!(health.contains("3 nodes"), "{health}");
    // A consumer gets nothing there.
    let long_poll = pull(SUBSCRIPTION | SUSPEND);
    let response = story.client.call(&addr, long_poll, Duration::from_secs(20)).await.unwrap();
    assert_eq!(response.code, ResponseCode::PULL_NOT_FOUND);

    // Tools change everything once for each name, in any order.
    let first = story.cluster.broker_addr(leader);
    for (topic, addrs) in [("FirstBefore", [&first, &addr]), ("SecondBefore", [&addr, &first])] {
        for attributes in ["+message.type=FIFO", "-message.type"] {
            for addr in addrs {
                story.client.create_topic_with(addr, topic, 1, attributes, ASK_WITHIN).await.unwrap();
            }
        }
    }

    // Whoever has the name takes sends while the leader is dead, and goes on when it leads itself.
    let load = story.load_to("second", vec![addr.clone()]);
    load.wait_for_acks(50).await;
    story.cluster.kill(leader).await.unwrap();
    story.another_leader(leader).await;
    load.wait_for_acks(50).await;
    story.cluster.start_node(leader).await.unwrap();
    let now = story.whole().await;
    let (addr, _) = if now == holder { moved(&story, &addr).await } else { moved(&story, "").await };
    let holder = node_at(&addr).unwrap();
    assert_ne!(holder, now);
    let ledger = story.stop(load).await;
    assert_eq!(ledger.not_acked().len(), 0, "{:?}", ledger.not_acked());

    story.cluster.kill(holder).await.unwrap();
    let (next, _) = moved(&story, &addr).await;
    assert_ne!(node_at(&next), Some(now));
    story.cluster.start_node(holder).await.unwrap();
    story.whole().await;
    story.end().await;
}

#[tokio::test]
async fn a_second_name_that_no_follower_takes_leaves_the_route() {
    let story = Story::begin_with(ClusterOptions::new("second-off").with("secondName", true)).await;
    moved(&story, "").await;
    for node in 0..3 {
        let addr = story.cluster.http_addr(node);
        let answer = web::client::post(&TokioNet, &addr, "/drain?force=true", ASK_WITHIN).await.unwrap();
        assert!(answer.is_ok(), "{}", answer.json());
    }
    eventually("one name", WAIT, async || second(&story).await.is_none().then_some(())).await;
    for node in 0..3 {
        story.cluster.drain(node, false).await.unwrap();
    }
    moved(&story, "").await;
    story.cluster.finish().await.unwrap();
}

/// Waits until the route shows this permission under the second name.
async fn wait_for_permission(story: &Story, permission: i32) {
    eventually("the second name's permission", WAIT, async || {
        (second(story).await?.1["perm"] == permission).then_some(())
    })
    .await;
}

#[tokio::test]
async fn the_second_name_follows_permissions_and_overwrites_nothing() {
    let mut story = Story::begin_with(ClusterOptions::new("second-perm").with("secondName", true)).await;
    story.whole().await;
    story.send_some("a").await;
    let (first, (addr, _)) = (story.leader_addr().await, moved(&story, "").await);
    let (client, queue) = (&story.client, &Story::queues()[0]);

    // The idle queues of the second name do not overwrite the consumer's progress.
    client.create_group(&first, GROUP, ASK_WITHIN).await.unwrap();
    client.store_offset(&first, queue, 5, ASK_WITHIN).await.unwrap();
    client.store_offset(&addr, queue, 0, ASK_WITHIN).await.unwrap();
    assert_eq!(client.query_offset(&first, queue, ASK_WITHIN).await.unwrap(), 5);

    // The queue in a send result can be read with a single pull.
    eventually("a single pull to find messages", WAIT, async || {
        let response = client.call(&addr, pull(SUBSCRIPTION), ASK_WITHIN).await.unwrap();
        (response.code == ResponseCode::SUCCESS).then_some(())
    })
    .await;

    // Writing the second name's route entry back leaves the topic readable.
    client.ask(&addr, update_topic(perm::WRITE), ASK_WITHIN).await.unwrap();
    client.ask(&first, pull(SUBSCRIPTION), ASK_WITHIN).await.unwrap();

    for (permission, of_second) in [(perm::READ, 0), (perm::READ_WRITE, perm::WRITE)] {
        client.ask(&first, update_topic(permission), ASK_WITHIN).await.unwrap();
        wait_for_permission(&story, of_second).await;
    }
    for (permission, of_second) in [(perm::READ, 0), (perm::READ_WRITE, perm::WRITE)] {
        let body = format!("brokerPermission={permission}");
        let update = Command::request(RequestCode::UPDATE_BROKER_CONFIG).with_body(body);
        client.ask(&first, update, ASK_WITHIN).await.unwrap();
        wait_for_permission(&story, of_second).await;
    }
    story.cluster.finish().await.unwrap();
}

#[tokio::test]
async fn the_leader_reports_what_consumers_pull_from_followers() {
    let mut story = Story::begin("group-rates").await;
    let leader = story.whole().await;
    story.send_some("a").await;
    let followers = story.followers(leader).map(|id| story.cluster.broker_addr(id));
    let (client, leader) = (&story.client, story.cluster.broker_addr(leader));
    client.create_group(&leader, GROUP, ASK_WITHIN).await.unwrap();
    let mut pulled = 0;
    for addr in &followers {
        pulled += eventually("a follower to serve messages", WAIT, async || {
            let page = client.pull(addr, &Story::queues()[0], 0, 32, ASK_WITHIN).await.ok()?;
            Some(page.messages.len() as i64).filter(|count| *count > 0)
        })
        .await;
    }
    // Counters are sampled every 10 s.
    eventually("the rates to cover both followers", WAIT, async || {
        let stats = Command::request(RequestCode::VIEW_BROKER_STATS_DATA)
            .with("statsName", "GROUP_GET_NUMS")
            .with("statsKey", format!("{TOPIC}@{GROUP}"));
        let stats = BrokerStatsData::read(&client.ask(&leader, stats, ASK_WITHIN).await.ok()?.body).unwrap();
        let progress = Command::request(RequestCode::GET_CONSUME_STATS)
            .with("consumerGroup", GROUP)
            .with("topic", TOPIC);
        let progress =
            ConsumeStats::read(&client.ask(&leader, progress, ASK_WITHIN).await.ok()?.body).unwrap();
        (stats.stats_minute.sum == pulled && progress.consume_tps > 0.0).then_some(())
    })
    .await;
    story.cluster.finish().await.unwrap();
}
