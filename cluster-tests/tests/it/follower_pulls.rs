//! Consumers that go back and forth between the leader and its followers.

use harness::ClusterOptions;
use protocol::{Command, RequestCode, ResponseCode as code};
use serde_json::json;

use crate::story::{ASK_WITHIN, Story, TOPIC};

/// A follower may apply an entry a moment before the leader does.
#[tokio::test]
async fn the_leader_moves_no_consumer_back_that_a_follower_has_served() {
    let mut story = Story::begin_with(ClusterOptions::new("pull-ahead")).await;
    let leader = story.whole().await;
    let [leader, follower] = [leader, (leader + 1) % 3].map(|node| story.cluster.broker_addr(node));
    let (load, queue) = (story.load_to("ahead", vec![leader.clone()]), &Story::queues()[0]);
    load.wait_for_acks(100).await;
    for _ in 0..2_000 {
        // A busy machine may hold an election, during which a pull is refused.
        let Ok(served) = story.client.pull(&follower, queue, 0, 1, ASK_WITHIN).await else { continue };
        let Ok(page) = story.client.pull(&leader, queue, served.max, 1, ASK_WITHIN).await else { continue };
        assert!(page.next >= served.max, "moved from {} to {}", served.max, page.next);
    }
    story.stop(load).await;
    let beyond = story.client.pull(&leader, queue, 1 << 40, 1, ASK_WITHIN).await.unwrap();
    assert_eq!(beyond.next, beyond.max);
    story.end().await;
}

#[tokio::test]
async fn a_follower_serves_a_consumer_that_only_the_leader_has_heard_of() {
    let mut story =
        Story::begin_with(ClusterOptions::new("pull-unheard").with("pullFromFollowers", true)).await;
    story.send_some("unheard").await;
    let leader = story.whole().await;
    let [leader, follower] = [leader, (leader + 1) % 3].map(|node| story.cluster.broker_addr(node));
    let heartbeat = json!({"clientID": "one", "consumerDataSet": [{
        "groupName": "unheard", "consumeType": "CONSUME_PASSIVELY", "messageModel": "CLUSTERING",
        "subscriptionDataSet": [{"topic": TOPIC, "subString": "*", "subVersion": 0}],
    }]});
    let heartbeat = Command::request(RequestCode::HEART_BEAT).with_body(heartbeat.to_string());
    assert_eq!(story.client.call(&leader, heartbeat, ASK_WITHIN).await.unwrap().code, code::SUCCESS);
    story.cluster.wait_for_rest().await;
    let pull =
        Command::request(RequestCode::PULL_MESSAGE).with("consumerGroup", "unheard").with("topic", TOPIC);
    let zeros = ["queueId", "queueOffset", "sysFlag", "commitOffset", "suspendTimeoutMillis", "subVersion"];
    let pull = zeros.into_iter().fold(pull.with("maxMsgNums", 1), |pull, name| pull.with(name, 0));
    let answer = story.client.call(&follower, pull, ASK_WITHIN).await.unwrap();
    assert_eq!(answer.code, code::SUCCESS, "{answer:?}");
    story.end().await;
}
