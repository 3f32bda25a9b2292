//! The paged listings of topics, consumer groups and clients, and the console's pages that show them.

mod pages;
mod requests;

use client::{Admin, Credentials};
use harness::outcome::Outcome;
use harness::raw_client::Queue;
use protocol::route::TopicConfig;
use serde_json::json;

use crate::fixture::{REQUEST_TIMEOUT, TOPIC, TestGroup};
use crate::raw_peer::Peer;

/// The password of every user, which is the one that [`Peer`] signs with.
const PASSWORD: &str = "pw";

async fn admin_as(group: &TestGroup, user: &str) -> Admin {
    Admin::start_as(group.cluster.namesrv_addr().as_str(), Credentials::new(user, PASSWORD)).await.unwrap()
}

fn topic(name: &str, queues: i32) -> TopicConfig {
    let topic_name = name.to_owned();
    TopicConfig { topic_name, read_queue_nums: queues, write_queue_nums: queues, ..TopicConfig::default() }
}

fn queue(queue_id: u32) -> Queue {
    Queue { topic: TOPIC.into(), queue_id }
}

async fn send(group: &TestGroup, queue: &Queue, count: usize) {
    let addr = group.leader_addr().await;
    for _ in 0..count {
        assert_eq!(
            group.client.send(&addr, queue, b"body".to_vec(), REQUEST_TIMEOUT).await.0,
            Outcome::Acked
        );
    }
}

/// Connects to a node as a member of `consumer_group` that subscribes to [`TOPIC`] with these tags.
async fn member(addr: &str, consumer_group: &str, client_id: &str, tags: &str) -> Peer {
    let groups = json!([{
        "groupName": consumer_group, "consumeType": "CONSUME_PASSIVELY", "messageModel": "CLUSTERING",
        "subscriptionDataSet": [{"topic": TOPIC, "expressionType": "TAG", "subString": tags}],
    }]);
    let mut peer = Peer::connect(addr, None).await;
    peer.heartbeat(client_id, &format!(r#""consumerDataSet":{groups}"#)).await;
    peer
}
