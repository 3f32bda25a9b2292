//! A lite consumer, which makes progress before an archive is written and resumes after it is opened.

use grpc::messages::{
    ClientType, Code, LiteSubscriptionAction, ReceiveMessageRequest, SyncLiteSubscriptionRequest,
    SyncLiteSubscriptionResponse,
};
use harness::{Cluster, ClusterView, WAIT_TIMEOUT, eventually};
use serde_json::{Value, json};

use crate::grpc::support::{GrpcClient, assert_code, consumer_settings, receive_request, resource, system};

/// Asserts that each group in the `liteTopics` of `expected` gets exactly the messages that it had not consumed.
pub async fn assert_resumes(cluster: &Cluster, expected: &Value) {
    for lite in expected["liteTopics"].as_array().into_iter().flatten() {
        let unread = lite["unread"].as_array().unwrap();
        assert_eq!(&consume(cluster, lite, unread.len()).await, unread, "{lite}");
    }
}

/// Receives and acknowledges `count` messages of a row of `liteTopics`. Returns their offsets and bodies.
pub async fn consume(cluster: &Cluster, lite: &Value, count: usize) -> Vec<Value> {
    let [parent, name, group] = ["parent", "name", "group"].map(|key| lite[key].as_str().unwrap());
    let leader = cluster.wait_for("a leader", ClusterView::leader).await;
    let client = GrpcClient::connect(cluster, leader, "lite-consumer").await;
    let mut stream = client.telemetry(consumer_settings(ClientType::LiteSimpleConsumer, parent, group)).await;
    assert_code(stream.next().await.unwrap().unwrap().status.as_ref(), Code::Ok);
    let subscribe = SyncLiteSubscriptionRequest {
        action: LiteSubscriptionAction::PartialAdd.into(),
        topic: resource(parent),
        group: resource(group),
        lite_topic_set: vec![name.to_owned()],
        version: None,
        offset_option: None,
    };
    let response: SyncLiteSubscriptionResponse = client.call("SyncLiteSubscription", &subscribe).await;
    assert_code(response.status.as_ref(), Code::Ok);
    let request = ReceiveMessageRequest { batch_size: 1, ..receive_request(parent, group) };
    let mut consumed = Vec::new();
    for _ in 0..count {
        let receive = async || client.receive(&request).await.messages.pop();
        let message = eventually("a message of the lite topic", WAIT_TIMEOUT, receive).await;
        let body = String::from_utf8_lossy(&message.body);
        consumed.push(json!({"offset": system(&message).queue_offset(), "body": body}));
        assert_code(client.ack(group, &[message]).await.status.as_ref(), Code::Ok);
    }
    consumed
}
