//! Consumers that widen their filter while a long poll with the old one is waiting.

use grpc::messages::{
    ClientType, Code, Command, FilterExpression, FilterType, PubSub, ReceiveMessageRequest, Settings,
    TelemetryCommand,
};
use harness::raw_client::Queue;
use harness::{ClusterOptions, WAIT_TIMEOUT};
use protocol::command::pull::sys_flag;

use super::{Stage, assert_ack, assert_empty, collect, deliveries, polling, push, simple};
use crate::fixture::REQUEST_TIMEOUT;
use crate::grpc::support::{GrpcClient, assert_code, consumer_settings, message_with};

#[tokio::test]
async fn a_waiting_poll_skips_nothing_that_a_new_filter_matches() {
    let stage = Stage::start_with_lease(ClusterOptions::new("grpc-filters"), 60_000).await;
    tokio::join!(
        a_push_consumer_widens_its_filter(&stage, "tags", FilterType::Tag, ["a", "a || b"]),
        a_push_consumer_widens_its_filter(&stage, "fifo", FilterType::Tag, ["a", "*"]),
        a_push_consumer_widens_its_filter(
            &stage,
            "sql",
            FilterType::Sql,
            ["TAGS = 'a'", "TAGS IN ('a', 'b')"]
        ),
        a_push_consumer_keeps_its_filter(&stage, "kept"),
        only_the_settings_show_a_java_push_consumers_new_filter(&stage, "listed"),
        an_older_receive_misses_nothing(&stage, "mixed", (FilterType::Sql, "TAGS = 'b'")),
        an_older_receive_misses_nothing(&stage, "both", (FilterType::Tag, "b")),
        a_simple_consumer_widens_its_filter(&stage, "simple"),
        a_remoting_consumer_widens_its_filter(&stage, "remoting"),
    );
    a_receive_without_a_stream_gets_the_reported_filter(&stage, "moved").await;
    stage.group.cluster.finish().await.unwrap();
}

fn filtered(request: ReceiveMessageRequest, kind: FilterType, expression: &str) -> ReceiveMessageRequest {
    let filter = FilterExpression { r#type: kind.into(), expression: expression.to_owned() };
    ReceiveMessageRequest { filter_expression: Some(filter), batch_size: 1, ..polling(request, 20_000) }
}

/// Sends messages whose body is their tag.
async fn send_tagged(client: &GrpcClient, topic: &str, tags: &[&'static str]) {
    for tag in tags {
        let message = message_with(topic, *tag, |system| system.tag = Some((*tag).to_owned()));
        assert_code(client.send([message]).await.status.as_ref(), Code::Ok);
    }
}

/// Starts a receive, and sends `b` and then `a` while it waits. Returns whether it got nothing.
async fn send_during(
    stage: &Stage,
    client: &GrpcClient,
    name: &str,
    request: &ReceiveMessageRequest,
) -> bool {
    let (received, ()) = tokio::join!(client.receive(request), async {
        stage.wait_for_pop(name).await;
        send_tagged(client, name, &["b", "a"]).await;
    });
    received.messages.is_empty()
}

async fn a_push_consumer_widens_its_filter(
    stage: &Stage,
    name: &str,
    kind: FilterType,
    [old, new]: [&str; 2],
) {
    let client = stage.prepare(name, &[]).await;
    stage.create_group(name, name == "fifo", 16).await;
    assert!(send_during(stage, &client, name, &filtered(push(name), kind, old)).await, "{name}");
    for expected in ["b", "a"] {
        let messages = collect(&client, &filtered(push(name), kind, new), 1).await;
        assert_eq!(deliveries(&messages), [(expected, 1)]);
        assert_ack(&client, name, &messages, Code::Ok).await;
    }
}

async fn a_push_consumer_keeps_its_filter(stage: &Stage, name: &str) {
    let (client, request) = (stage.prepare(name, &[]).await, filtered(push(name), FilterType::Tag, "a"));
    send_during(stage, &client, name, &request).await;
    assert_eq!(deliveries(&collect(&client, &request, 1).await), [("a", 1)]);
    assert_empty(&client, push(name), 100).await;
}

fn push_settings(name: &str, (kind, expression): (FilterType, &str)) -> Settings {
    let mut settings = consumer_settings(ClientType::PushConsumer, name, name);
    let Some(PubSub::Subscription(subscription)) = &mut settings.pub_sub else { unreachable!() };
    subscription.subscriptions[0].expression = filtered(push(name), kind, expression).filter_expression;
    settings
}

/// After a reconnect, a Java consumer's settings have its current filter, and its receives the first one.
async fn an_older_receive_misses_nothing(stage: &Stage, name: &str, current: (FilterType, &str)) {
    let (client, request) =
        (stage.prepare(name, &[]).await, filtered(push(name), FilterType::Tag, "a || it's"));
    let mut stream = client.telemetry(push_settings(name, current)).await;
    stream.next().await.unwrap();
    send_tagged(&client, name, &["c", "b", "it's"]).await;
    assert_eq!(deliveries(&collect(&client, &request, 2).await), [("b", 1), ("it's", 1)]);
}

/// Go reopens its stream only minutes after a reconnect. This consumer has also corrected its first filter.
async fn a_receive_without_a_stream_gets_the_reported_filter(stage: &Stage, name: &str) {
    let (client, request) = (stage.prepare(name, &[]).await, filtered(push(name), FilterType::Sql, "a >"));
    let mut stream = client.telemetry(push_settings(name, (FilterType::Tag, "b"))).await;
    stream.next().await.unwrap();
    send_tagged(&client, name, &["c", "b"]).await;
    let messages = collect(&client, &request, 1).await;
    assert_eq!(deliveries(&messages), [("b", 1)]);
    assert_ack(&client, name, &messages, Code::Ok).await;
    drop((stream, client));

    let cluster = &stage.group.cluster;
    cluster.kill_together(&cluster.members()).await.unwrap();
    for id in cluster.members() {
        cluster.start_node(id).await.unwrap();
    }
    let client = stage.connect(cluster.wait_until_idle().await, name).await;
    for _ in 0..2 {
        send_tagged(&client, name, &["c", "b"]).await;
        assert_eq!(deliveries(&collect(&client, &request, 1).await), [("b", 1)]);
    }
}

async fn only_the_settings_show_a_java_push_consumers_new_filter(stage: &Stage, name: &str) {
    let (client, request) = (stage.prepare(name, &[]).await, filtered(push(name), FilterType::Tag, "a"));
    let settings = |tags| push_settings(name, (FilterType::Tag, tags));
    // The application subscribed again before its first receive.
    let mut stream = client.telemetry(settings("b")).await;
    stream.next().await.unwrap();
    send_tagged(&client, name, &["c", "a"]).await;
    assert_eq!(deliveries(&collect(&client, &request, 1).await), [("a", 1)]);

    let command = TelemetryCommand { status: None, command: Some(Command::Settings(settings("b"))) };
    stream.sender.send(&command).await.unwrap();
    stream.next().await.unwrap();
    send_tagged(&client, name, &["a", "b"]).await;
    assert_eq!(deliveries(&collect(&client, &request, 1).await), [("b", 1)]);
    // A receive with another filter is newer than the settings.
    send_tagged(&client, name, &["b", "c"]).await;
    assert_eq!(
        deliveries(&collect(&client, &filtered(push(name), FilterType::Tag, "c"), 1).await),
        [("c", 1)]
    );
}

async fn a_simple_consumer_widens_its_filter(stage: &Stage, name: &str) {
    let client = stage.prepare(name, &[]).await;
    let [old, new] = ["a", "a || b"].map(|tags| filtered(simple(name), FilterType::Tag, tags));
    let started = tokio::time::Instant::now();
    tokio::join!(assert_empty(&client, old, 20_000), async {
        stage.wait_for_pop(name).await;
        assert_empty(&client, new.clone(), 0).await;
    });
    assert!(started.elapsed().as_secs() < 15, "the old poll has gone on");
    send_tagged(&client, name, &["b"]).await;
    assert_eq!(deliveries(&collect(&client, &new, 1).await), [("b", 1)]);
    // The node has not seen this filter yet.
    assert!(send_during(stage, &client, name, &filtered(simple(name), FilterType::Tag, "c || a")).await);
    assert_eq!(deliveries(&collect(&client, &new, 1).await), [("b", 1)]);
}

async fn a_remoting_consumer_widens_its_filter(stage: &Stage, name: &str) {
    let (producer, consumer) = (stage.prepare(name, &[]).await, stage.group.client.for_group(name));
    let (addr, queue) = (stage.group.leader_addr().await, Queue { topic: name.into(), queue_id: 0 });
    stage.register_remoting(&consumer, &[(name, "a")], 1).await;
    let pull = consumer
        .pull_request(&queue, 0, 32)
        .with("sysFlag", sys_flag::SUSPEND)
        .with("suspendTimeoutMillis", 20_000);
    let (response, ()) = tokio::join!(biased; consumer.call(&addr, pull, WAIT_TIMEOUT), async {
        // This follows the long poll on its connection.
        consumer.pull(&addr, &queue, 0, 1, REQUEST_TIMEOUT).await.unwrap();
        stage.register_remoting(&consumer, &[(name, "a || b")], 2).await;
        send_tagged(&producer, name, &["b", "a"]).await;
    });
    assert_eq!(response.unwrap().ext.get("nextBeginOffset"), Some("0"));
}
