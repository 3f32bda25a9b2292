//! Producer tests: leader changes, rejections and timeouts.

use std::time::Duration;

use client::protocol::{RequestCode, ResponseCode};
use client::{ClientError, Message, MessageQueue, Outcome, Producer, QueueChoice, RetryPolicy, SendOptions};

use crate::fake::{Cluster, OnSend, lock};

fn message() -> Message {
    Message::new("T", "hello").with_tag("TagA")
}

#[tokio::test]
async fn messages_are_sent_round_robin_to_the_leader() {
    let cluster = Cluster::start(3, 2).await;
    let producer = Producer::builder("pg", cluster.config()).start().await.unwrap();
    let mut positions = Vec::new();
    for _ in 0..4 {
        let sent = producer.send(message()).await.unwrap();
        assert_eq!((sent.node.as_str(), sent.attempts), (cluster.nodes[0].as_str(), 1));
        positions.push((sent.queue.queue_id, sent.queue_offset));
    }
    positions.sort_unstable();
    assert_eq!(positions, [(0, 0), (0, 1), (1, 0), (1, 1)]);
    producer.shutdown().await;
    cluster.stop().await;
}

#[tokio::test]
async fn a_send_resumes_as_soon_as_a_leader_is_elected() {
    let mut cluster = Cluster::start(3, 4).await;
    let producer = Producer::builder("pg", cluster.config()).start().await.unwrap();
    producer.send(message()).await.unwrap();
    for node in [1, 2] {
        cluster.on_send(node, OnSend::Refuse(ResponseCode::SERVICE_NOT_AVAILABLE));
    }
    cluster.kill(0).await;
    let send = producer.send(message());
    tokio::pin!(send);
    // The send keeps retrying during the election.
    assert!(tokio::time::timeout(Duration::from_millis(300), &mut send).await.is_err());
    cluster.on_send(2, OnSend::Store);
    cluster.elect(2);
    // Well below the 30 s route refresh interval and other clients' backoffs.
    let sent = tokio::time::timeout(Duration::from_millis(500), send).await.unwrap().unwrap();
    assert_eq!(sent.node, cluster.nodes[2]);
    assert!(sent.attempts > 1);
    assert_eq!(cluster.stored(), 2);
    producer.shutdown().await;
    cluster.stop().await;
}

#[tokio::test]
async fn a_silent_leader_is_abandoned_as_soon_as_another_leads() {
    let cluster = Cluster::start(3, 4).await;
    let producer = Producer::builder("pg", cluster.config()).start().await.unwrap();
    cluster.on_send(0, OnSend::Silent);
    let send = producer.send(message());
    tokio::pin!(send);
    assert!(tokio::time::timeout(Duration::from_millis(100), &mut send).await.is_err());
    cluster.elect(1);
    // The attempt alone could take 1.5 s.
    let sent = tokio::time::timeout(Duration::from_secs(1), send).await.unwrap().unwrap();
    assert_eq!(sent.node, cluster.nodes[1]);
    producer.shutdown().await;
    cluster.stop().await;
}

#[tokio::test]
async fn without_retries_there_is_one_attempt_and_the_next_send_finds_the_new_leader() {
    let mut cluster = Cluster::start(3, 4).await;
    let producer = Producer::builder("pg", cluster.config()).retries(0).start().await.unwrap();
    producer.send(message()).await.unwrap();
    cluster.kill(0).await;
    cluster.elect(1);
    let error = producer.send(message()).await.unwrap_err();
    assert_eq!((error.attempts, error.outcome), (1, Outcome::Failed), "{error:?}");
    let sent = loop {
        // The route is refreshed in the background.
        if let Ok(sent) = producer.send(message()).await {
            break sent;
        }
    };
    assert_eq!(sent.node, cluster.nodes[1]);
    producer.shutdown().await;
    cluster.stop().await;
}

#[tokio::test]
async fn an_unanswered_send_has_an_unknown_outcome() {
    let cluster = Cluster::start(1, 1).await;
    let producer = Producer::builder("pg", cluster.config()).retries(0).start().await.unwrap();
    cluster.on_send(0, OnSend::Silent);
    let retry =
        RetryPolicy { deadline: Duration::from_millis(50), retries_max: Some(0), ..RetryPolicy::default() };
    let options = SendOptions { retry: Some(retry), ..SendOptions::default() };
    let error = producer.send_with(message(), options).await.unwrap_err();
    assert!(error.is_unknown());
    assert!(matches!(*error.source, ClientError::NoAnswer { .. }));
    assert!(!error.msg_id.is_empty());
    producer.shutdown().await;
    cluster.stop().await;
}

/// Behind a `groupAddress` the route never changes, so waiting for another leader would only use up the
/// deadline.
#[tokio::test]
async fn the_only_address_of_a_group_is_retried_without_waiting_for_an_election() {
    let cluster = Cluster::start(1, 1).await;
    let producer = Producer::builder("pg", cluster.config()).start().await.unwrap();
    producer.send(message()).await.unwrap();
    cluster.on_send(0, OnSend::Silent);
    let (deadline, attempt_timeout) = (Duration::from_millis(1_200), Duration::from_millis(50));
    let retry = RetryPolicy { deadline, attempt_timeout, retries_max: Some(2) };
    let options = SendOptions { retry: Some(retry), ..SendOptions::default() };
    assert_eq!(producer.send_with(message(), options).await.unwrap_err().attempts, 3);
    producer.shutdown().await;
    cluster.stop().await;
}

#[tokio::test]
async fn a_permanent_rejection_is_not_retried() {
    let cluster = Cluster::start(1, 1).await;
    let producer = Producer::builder("pg", cluster.config()).start().await.unwrap();
    cluster.on_send(0, OnSend::Refuse(ResponseCode::MESSAGE_ILLEGAL));
    let error = producer.send(message()).await.unwrap_err();
    assert_eq!((error.attempts, error.code()), (1, Some(ResponseCode::MESSAGE_ILLEGAL)));
    assert_eq!(error.outcome, Outcome::Failed);
    producer.shutdown().await;
    cluster.stop().await;
}

#[tokio::test]
async fn sending_creates_a_missing_topic() {
    let cluster = Cluster::start(1, 8).await;
    let producer = Producer::builder("pg", cluster.config()).start().await.unwrap();
    assert_eq!(producer.queues("New").await.unwrap().len(), 4);
    producer.send(Message::new("New", "x")).await.unwrap();
    assert!(lock(&cluster.world).topics.contains(&"New".to_owned()));
    producer.shutdown().await;
    cluster.stop().await;
}

#[tokio::test]
async fn one_key_has_one_queue_and_a_given_queue_is_kept() {
    let cluster = Cluster::start(1, 8).await;
    let producer = Producer::builder("pg", cluster.config()).start().await.unwrap();
    let first = producer.send_by_key(message(), "order-7").await.unwrap();
    for _ in 0..5 {
        assert_eq!(producer.send_by_key(message(), "order-7").await.unwrap().queue, first.queue);
    }
    let queue = MessageQueue::new("T", "group", 5);
    assert_eq!(producer.send_to(message(), queue.clone()).await.unwrap().queue, queue);
    let options = SendOptions { queue: QueueChoice::Queue(queue.clone()), ..SendOptions::default() };
    let batch = producer.send_batch_with(vec![message(), message()], options).await.unwrap();
    assert_eq!(batch.msg_id.split(',').count(), 2);
    producer.shutdown().await;
    cluster.stop().await;
}

#[tokio::test]
async fn a_dead_name_server_is_skipped() {
    let cluster = Cluster::start(1, 1).await;
    let mut config = cluster.config();
    config.namesrv.insert(0, "127.0.0.1:1".into());
    let producer = Producer::builder("pg", config).start().await.unwrap();
    producer.send(message()).await.unwrap();
    producer.shutdown().await;
    cluster.stop().await;
}

#[tokio::test]
async fn a_silent_name_server_does_not_prolong_an_outage() {
    let mut cluster = Cluster::start(3, 1).await;
    let silent = crate::fake::silent_server().await;
    let mut config = cluster.config();
    config.namesrv.insert(0, silent.local_addr().to_string());
    let producer = Producer::builder("pg", config).start().await.unwrap();
    producer.send(message()).await.unwrap();
    cluster.kill(0).await;
    cluster.elect(1);
    // A single request to the silent name server would take a second.
    let sent = tokio::time::timeout(Duration::from_millis(700), producer.send(message())).await;
    assert_eq!(sent.unwrap().unwrap().node, cluster.nodes[1]);
    producer.shutdown().await;
    silent.shutdown().await;
    cluster.stop().await;
}

#[tokio::test]
async fn a_oneway_send_is_stored() {
    let cluster = Cluster::start(1, 1).await;
    let producer = Producer::builder("pg", cluster.config()).start().await.unwrap();
    producer.send_oneway(message()).await.unwrap();
    crate::fake::wait_for("the message", || (cluster.stored() == 1).then_some(())).await;
    let sends =
        lock(&cluster.world).seen.iter().filter(|(_, code)| *code == RequestCode::SEND_MESSAGE_V2).count();
    assert_eq!(sends, 1);
    producer.shutdown().await;
    cluster.stop().await;
}

#[tokio::test]
async fn a_send_whose_route_lookup_is_refused_has_certainly_failed() {
    let cluster = Cluster::start(1, 1).await;
    let producer = Producer::builder("pg", cluster.config()).retries(0).start().await.unwrap();
    lock(&cluster.world).namesrv_refusal = Some(ResponseCode::SYSTEM_ERROR);
    let error = producer.send(message()).await.unwrap_err();
    assert_eq!((error.source.code(), error.outcome), (Some(ResponseCode::SYSTEM_ERROR), Outcome::Failed));
    producer.shutdown().await;
    cluster.stop().await;
}
