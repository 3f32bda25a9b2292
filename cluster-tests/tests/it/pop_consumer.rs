//! The Rust client's pop consumer.

use std::time::Duration;

use client::{ConsumeFrom, PopConsumer};
use harness::outcome::Outcome;
use harness::{ClusterOptions, ClusterView, WAIT_TIMEOUT, body, eventually};
use platform::{Clock, OsClock};

use crate::fixture::{REQUEST_TIMEOUT, TOPIC, TestGroup};

#[tokio::test]
async fn a_new_group_starts_at_its_timestamp_in_a_trimmed_queue() {
    let group = TestGroup::start_with(ClusterOptions { nodes: 1, ..ClusterOptions::new("pop-time") }).await;
    group.cluster.wait_for("the feature level", ClusterView::at_newest_level).await;
    let (client, addr, queue) = (&group.client, group.leader_addr().await, &TestGroup::queues()[0]);
    let send = async |value, bytes| {
        assert_eq!(
            client.send(&addr, queue, body::encode(value, "0", bytes), REQUEST_TIMEOUT).await.0,
            Outcome::Acked
        );
    };
    client.create_topic_with(&addr, TOPIC, 3, "+retention.bytes=2K", REQUEST_TIMEOUT).await.unwrap();
    send("deleted", 3_000).await;
    send("early", 3_000).await;
    let is_trimmed =
        async || client.pull(&addr, queue, 0, 1, REQUEST_TIMEOUT).await.ok().filter(|page| page.min == 1);
    eventually("retention", WAIT_TIMEOUT, is_trimmed).await;
    let start_ms = OsClock::new().wall_ms() + 2;
    eventually("the start time", WAIT_TIMEOUT, async || (OsClock::new().wall_ms() > start_ms).then_some(()))
        .await;
    send("wanted", 0).await;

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
