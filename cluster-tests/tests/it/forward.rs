//! Sends that a follower forwards: when the leader dies or hangs, and in which order and frames they reach it.

use std::time::Duration;

use bytes::BytesMut;
use harness::raw_client::{Line, Queue};
use harness::{Between, ClusterOptions, WAIT, eventually};
use protocol::ResponseCode;
use protocol::message::batch::{self, BatchItem};
use tokio::task::JoinSet;
use tokio::time::{interval, timeout};

use crate::story::{ASK_WITHIN, Story};

/// What came of each is found out, and the next leader gets those of which nothing came: the client sees neither an error nor
/// a message twice.
#[tokio::test]
async fn what_was_forwarded_to_a_leader_that_died_or_hung_is_stored_once() {
    let options = ClusterOptions { between: Between::Nothing, ..ClusterOptions::new("forward") };
    let mut story = Story::begin_with(options).await;
    let leader = story.whole().await;
    eventually("the group to have risen to the level of its builds", WAIT, async || {
        let level = story.cluster.status(leader).await.ok()?.feature_level;
        (level.group == level.build).then_some(())
    })
    .await;
    for round in 0..9 {
        let old = story.whole().await;
        let followers = story.followers(old).map(|id| story.cluster.broker_addr(id));
        let load = story.keyed_load_to(&format!("r{round}"), followers.to_vec());
        load.wait_for_acks(30).await;
        let is_kill = round % 3 != 2;
        if is_kill {
            story.cluster.kill(old).await.unwrap();
        } else {
            story.cluster.pause(old).await.unwrap();
        }
        story.another_leader(old).await;
        load.wait_for_acks(50).await;
        let ledger = story.stop(load).await;
        assert_eq!(ledger.not_acked().len(), 0, "round {round}: {:?}", ledger.not_acked());
        if is_kill {
            story.cluster.start_node(old).await.unwrap();
        } else {
            story.cluster.resume(old).await.unwrap();
        }
    }
    story.whole().await;
    story.end().await;
}

/// Tools that change topics at a follower were told "outcome unknown" when the leader died meanwhile.
#[tokio::test]
async fn changes_of_topics_that_a_dead_leader_had_are_found_or_made() {
    let mut story = Story::begin("forward-changes").await;
    for round in 0..4 {
        let old = story.whole().await;
        let [at, _] = story.followers(old).map(|id| story.cluster.broker_addr(id));
        let (begun, mut begins) = tokio::sync::mpsc::channel(1);
        let making: Vec<_> = (0..8)
            .map(|maker| {
                let (client, at, begun) = (story.client.clone(), at.clone(), begun.clone());
                tokio::spawn(async move {
                    for count in 0..60 {
                        let topic = format!("T-{round}-{maker}-{count}");
                        client.create_topic(&at, &topic, 1, ASK_WITHIN).await.unwrap();
                        if count == 5 {
                            let _ = begun.try_send(()); // one is enough
                        }
                    }
                })
            })
            .collect();
        begins.recv().await.unwrap();
        drop(begins);
        story.cluster.kill(old).await.unwrap();
        for making in making {
            making.await.unwrap();
        }
        story.cluster.start_node(old).await.unwrap();
    }
    story.end().await;
}

/// A group at the feature level of its builds, and its leader.
async fn at_full_level(name: &str) -> (Story, usize) {
    let story =
        Story::begin_with(ClusterOptions { between: Between::Nothing, ..ClusterOptions::new(name) }).await;
    let leader = story.whole().await;
    for id in 0..3 {
        eventually("the group's feature level", WAIT, async || {
            let level = story.cluster.status(id).await.ok()?.feature_level;
            (level.group == level.build).then_some(())
        })
        .await;
    }
    (story, leader)
}

#[tokio::test]
async fn a_full_window_of_frames_to_a_hung_leader_does_not_delay_the_next_term() {
    let (mut story, old) = at_full_level("forward-window").await;
    let [addr, other] = story.followers(old).map(|id| story.cluster.broker_addr(id));
    let queue = &Story::queues()[0];
    // Both followers, because one of them becomes the leader and stops forwarding.
    let lines =
        [Line::open(&story.client, &addr).await.unwrap(), Line::open(&story.client, &other).await.unwrap()];
    // Opens the forwarding connections: a handshake with a hung node would fail early.
    for line in &lines {
        let key = format!("first{}", line.id());
        assert!(line.begin(queue, b"x".to_vec(), &key, ASK_WITHIN).await.await.1.is_some());
    }
    story.cluster.pause(old).await.unwrap();
    let (mut sends, mut ticks) = (JoinSet::new(), interval(Duration::from_millis(10)));
    for n in 0..30 {
        ticks.tick().await;
        for line in &lines {
            sends.spawn(line.begin(queue, b"x".to_vec(), &format!("K{}-{n}", line.id()), ASK_WITHIN).await);
        }
    }
    story.another_leader(old).await;
    // The frames to the hung leader stay open for 2.5 s, well beyond the election.
    let outcomes = timeout(Duration::from_secs(1), sends.join_all()).await;
    for (outcome, sent) in outcomes.expect("sends still wait a second after the election") {
        assert!(sent.is_some(), "{outcome:?}");
    }
    story.cluster.resume(old).await.unwrap();
    story.cluster.finish().await.unwrap();
}

#[tokio::test]
async fn sends_with_expired_keys_keep_their_order_at_every_node() {
    let (story, leader) = at_full_level("forward-expired").await;
    let (client, queue) = (&story.client, &Queue { topic: "window".into(), queue_id: 0 });
    let (leader, window) = (story.cluster.broker_addr(leader), "+idempotent.window.seconds=1");
    client.create_topic_with(&leader, &queue.topic, 1, window, ASK_WITHIN).await.unwrap();
    let send =
        async |key: &str| client.send_keyed(&leader, queue, b"x".to_vec(), key, ASK_WITHIN).await.1.unwrap();
    for n in 0..30 {
        send(&format!("old{n}")).await;
    }
    let last = send("last").await;
    eventually("the window to end", WAIT, async || (send("last").await != last).then_some(())).await;
    for id in 0..3 {
        let line = Line::open(client, &story.cluster.broker_addr(id)).await.unwrap();
        let mut sends = Vec::new();
        for n in id * 10..id * 10 + 10 {
            for key in [format!("old{n}"), format!("new{n}")] {
                sends.push(line.begin(queue, b"x".to_vec(), &key, ASK_WITHIN).await);
            }
        }
        let mut offsets = Vec::new();
        for send in sends {
            let (outcome, sent) = send.await;
            offsets.push(sent.unwrap_or_else(|| panic!("{outcome:?}")).queue_offset);
        }
        assert!(offsets.is_sorted() && offsets[0] > last.queue_offset, "node {id}: {offsets:?}");
    }
    story.cluster.finish().await.unwrap();
}

#[tokio::test]
async fn a_batch_that_expands_too_far_is_refused_alone() {
    let (mut story, leader) = at_full_level("forward-batch").await;
    let term = story.cluster.view().await.term();
    let [addr, _] = story.followers(leader).map(|id| story.cluster.broker_addr(id));
    let mut body = BytesMut::new();
    for _ in 0..20_000 {
        batch::encode(&BatchItem { flag: 0, body: b"x", properties: "".into() }, &mut body).unwrap();
    }
    let load = story.load_to("a", vec![addr.clone()]);
    load.wait_for_acks(20).await;
    let properties = format!("trace\u{1}{}\u{2}", "v".repeat(30_000));
    let request = story.client.send_request(&Story::queues()[0], body.to_vec(), &properties).with("m", true);
    let response = story.client.call(&addr, request, ASK_WITHIN).await.unwrap();
    assert_eq!(response.code, ResponseCode::MESSAGE_ILLEGAL, "{:?}", response.remark);
    assert!(response.remark.unwrap().contains("batch of 20000 messages expands to 600140000 bytes"));
    load.wait_for_acks(20).await;
    let ledger = story.stop(load).await;
    assert!(ledger.not_acked().is_empty(), "{:?}", ledger.not_acked());
    assert_eq!(story.cluster.view().await.term(), term);
    story.end().await;
}
