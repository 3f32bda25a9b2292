//! The Rust client's pop consumer.

use std::time::Duration;

use client::{ConsumeFrom, PopConsumer};
use harness::outcome::Outcome;
use harness::{ClusterOptions, ClusterView, WAIT_TIMEOUT, body, eventually};
use platform::{Clock, OsClock};
use protocol::{Command, RequestCode};

use crate::fixture::{REQUEST_TIMEOUT, TOPIC, TestGroup};

#[tokio::test]
async fn a_new_group_starts_at_its_timestamp_in_a_trimmed_queue() {
    let group = TestGroup::start_with(ClusterOptions { nodes: 1, ..ClusterOptions::new("pop-time") }).await;
    group.cluster.wait_for("the feature level", ClusterView::at_newest_level).await;
    let (client, addr, queue) = (&group.client, group.leader_addr().await, &TestGroup::queues()[0]);
    let send = async |value| {
        assert_eq!(
            client.send(&addr, queue, body::encode(value, "0", 0), REQUEST_TIMEOUT).await.0,
            Outcome::Acked
        )
    };
    send("deleted").await;
    let delete = Command::request(RequestCode::DELETE_TOPIC_IN_BROKER).with("topic", TOPIC);
    client.call_ok(&addr, delete, REQUEST_TIMEOUT).await.unwrap();
    client.create_topic(&addr, TOPIC, 1, REQUEST_TIMEOUT).await.unwrap();
    send("early").await;
    let start_ms = OsClock::new().wall_ms() + 2;
    eventually("the start time", WAIT_TIMEOUT, async || (OsClock::new().wall_ms() > start_ms).then_some(()))
        .await;
    send("wanted").await;

    let consumer = PopConsumer::builder("late", group.cluster.namesrv_addr().as_str());
    let consumer = consumer.consume_from(ConsumeFrom::Timestamp(start_ms as i64)).start().await.unwrap();
    let pop = async || {
        consumer
            .pop(TOPIC, Duration::ZERO)
            .await
            .inspect_err(|error| println!("{error}"))
            .ok()?
            .into_iter()
            .next()
    };
    assert!(eventually("a message", WAIT_TIMEOUT, pop).await.body.starts_with(b"wanted"));
    group.cluster.finish().await.unwrap();
}
