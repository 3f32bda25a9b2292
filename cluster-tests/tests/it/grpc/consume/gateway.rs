//! Push consumers behind a gateway, whose connections begin and end independently of them.

use grpc::messages::Code;
use harness::ClusterOptions;

use super::{
    LEASE_MS, Stage, assert_ack, assert_empty, collect, deliveries, open_stream, polling, push, simple,
    terminate,
};
use crate::grpc::support::{assert_code, message};

#[tokio::test]
async fn leases_and_polls_belong_to_the_consumer_and_not_to_its_connections() {
    let (stage, name) = (Stage::start(ClusterOptions::new("grpc-gateway")).await, "gateway");
    let other = stage.prepare(name, &["slow", "cached"]).await.with_header("x-mq-client-id", "other");
    let connect = async || stage.connect(stage.follower, name).await;
    let messages = collect(&connect().await, &push(name), 2).await;
    terminate(&connect().await, "").await;
    assert_empty(&other, simple(name), 2 * LEASE_MS).await;
    assert_ack(&connect().await, name, &messages[..1], Code::Ok).await;

    let polling = connect().await;
    tokio::join!(assert_empty(&polling, push(name), 60_000), async {
        stage.wait_for_pop(name).await;
        terminate(&connect().await, name).await;
        assert_code(other.send([message(name, "late")]).await.status.as_ref(), Code::Ok);
    });
    let released = collect(&other, &simple(name), 2).await;
    let mut released = deliveries(&released);
    released.sort_unstable();
    assert_eq!(released, [("cached", 1), ("late", 1)]);
    stage.group.cluster.finish().await.unwrap();
}

#[tokio::test]
#[ignore = "slow"]
async fn leases_end_when_no_node_hears_from_their_consumer() {
    let stage = Stage::start_with_lease(ClusterOptions::new("grpc-silent"), 20_000).await;
    stage.prepare("alive", &["slow"]).await;
    let at_leader = stage.connect(stage.leader, "alive").await;
    let _stream = open_stream(&at_leader, "alive").await;
    let slow = collect(&stage.connect(stage.follower, "alive").await, &push("alive"), 1).await;
    // Its connection stays open.
    let silent = stage.prepare("silent", &["abandoned"]).await;
    collect(&silent, &push("silent"), 1).await;

    let (other, request) = (stage.connect(stage.leader, "other").await, polling(simple("silent"), 10_000));
    let received =
        async || Some(other.receive(&request).await.messages).filter(|messages| !messages.is_empty());
    let messages = harness::eventually("a redelivery", std::time::Duration::from_secs(90), received).await;
    assert_eq!(deliveries(&messages), [("abandoned", 2)]);
    assert_empty(&other, simple("alive"), LEASE_MS).await;
    assert_ack(&other, "alive", &slow, Code::Ok).await;
    stage.group.cluster.finish().await.unwrap();
}

/// Such a gateway may send the next receive to another node, so its absence does not mean that the cache is full.
#[tokio::test]
#[ignore = "slow"]
async fn a_response_on_a_shared_connection_is_given_up() {
    let stage = Stage::start_with_lease(ClusterOptions::new("grpc-shared"), 1_000).await;
    let direct = stage.prepare("direct", &["slow"]).await;
    let shared = stage.prepare("shared", &["missed"]).await.with_header("x-forwarded-proto", "http");
    let _streams = (open_stream(&direct, "direct").await, open_stream(&shared, "shared").await);
    collect(&direct, &push("direct"), 1).await;
    collect(&shared, &push("shared"), 1).await;

    let other = stage.connect(stage.leader, "other").await;
    let received = async || other.receive(&simple("shared")).await.messages.pop();
    let again = harness::eventually("a redelivery", std::time::Duration::from_secs(40), received).await;
    assert_eq!(deliveries(&[again]), [("missed", 2)]);
    assert_empty(&other, simple("direct"), 1_000).await;
    stage.group.cluster.finish().await.unwrap();
}

#[tokio::test]
#[ignore = "slow"]
async fn a_restarted_rust_consumer_gets_its_predecessors_messages() {
    let (stage, name) = (Stage::start_with_lease(ClusterOptions::new("grpc-reused"), 1_000).await, "reused");
    let client = stage.prepare(name, &["held"]).await.with_language("RUST").with_header("via", "2 gateway");
    let _stream = open_stream(&client, name).await;
    collect(&client, &push(name), 1).await;
    let received = async || client.receive(&push(name)).await.messages.pop();
    let again = harness::eventually("a redelivery", std::time::Duration::from_secs(40), received).await;
    assert_eq!(deliveries(&[again]), [("held", 2)]);
    stage.group.cluster.finish().await.unwrap();
}
