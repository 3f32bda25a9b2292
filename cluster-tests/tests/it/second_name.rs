//! The group's second name: producers that know both have one that works whichever node dies.

use std::time::Duration;

use harness::ClusterOptions;
use serde_json::Value;
use tokio::time::{Instant, interval};

use crate::story::{ASK_WITHIN, Story};

const PATIENCE: Duration = Duration::from_secs(5);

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
    let (mut tick, deadline) = (interval(Duration::from_millis(100)), Instant::now() + harness::WAIT);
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
    // Nothing is read there.
    let page = story.client.pull(&addr, &Story::queues()[0], 0, 32, Duration::from_secs(20)).await.unwrap();
    assert!(page.messages.is_empty());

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
        story.cluster.drain(node, true).await.unwrap();
    }
    harness::eventually("one name", harness::WAIT, async || second(&story).await.is_none().then_some(()))
        .await;
    for node in 0..3 {
        story.cluster.drain(node, false).await.unwrap();
    }
    moved(&story, "").await;
    story.cluster.finish().await.unwrap();
}
