//! A new group whose start offsets cannot be stored when its consumer starts.

use grpc::messages::{ClientType, Code, Command as Pushed};
use harness::raw_client::Queue;
use harness::{ClusterOptions, WAIT_TIMEOUT, eventually};
use protocol::{Command, RequestCode};

use super::{Stage, collect, polling, simple};
use crate::fixture::{GROUP, REQUEST_TIMEOUT};
use crate::grpc::support::{GrpcClient, Telemetry, assert_code, consumer_settings, message};

const NAME: &str = "late";

async fn subscribe(client: &GrpcClient) -> Telemetry {
    let mut stream = client.telemetry(consumer_settings(ClientType::SimpleConsumer, NAME, NAME)).await;
    assert!(matches!(stream.next().await.unwrap().unwrap().command, Some(Pushed::Settings(_))));
    stream
}

/// Sends until retention has deleted the first message, and then turns retention off.
async fn trim(stage: &Stage, client: &GrpcClient) {
    let (raw, leader) = (&stage.group.client, stage.group.leader_addr().await);
    let queue = Queue { topic: NAME.into(), queue_id: 0 };
    stage.create_group(GROUP, false, 16).await;
    for _ in 0..30 {
        assert_code(client.send([message(NAME, vec![0; 10_000])]).await.status.as_ref(), Code::Ok);
    }
    eventually("retention", WAIT_TIMEOUT, async || {
        raw.call_ok(&leader, Command::request(RequestCode::DELETE_EXPIRED_COMMITLOG), REQUEST_TIMEOUT)
            .await
            .ok()?;
        raw.pull(&leader, &queue, 0, 1, REQUEST_TIMEOUT).await.ok().filter(|page| page.min > 0)
    })
    .await;
    let keep = Command::request(RequestCode::UPDATE_BROKER_CONFIG).with_body("fileReservedTime=72");
    raw.call_ok(&leader, keep, REQUEST_TIMEOUT).await.unwrap();
}

#[tokio::test]
#[ignore = "slow"]
async fn a_group_that_is_created_late_gets_everything_since_its_consumer_started() {
    let options = ClusterOptions::new("grpc-late-group")
        .with("mappedFileSizeCommitLog", 128 << 10)
        .with("maxMessageSize", 16 << 10)
        .with("fileReservedTime", 0)
        .with("autoCreateSubscriptionGroup", false);
    let stage = Stage::start(options).await;
    let client = stage.prepare(NAME, &[]).await;
    trim(&stage, &client).await;
    assert_code(client.send([message(NAME, "old")]).await.status.as_ref(), Code::Ok);
    stage.group.cluster.wait_until_idle().await;
    let _stream = subscribe(&client).await;
    let bodies = ["one", "two", "three"];
    for body in bodies {
        assert_code(client.send([message(NAME, body)]).await.status.as_ref(), Code::Ok);
    }
    stage.create_group(NAME, false, 16).await;
    let received = collect(&client, &simple(NAME), bodies.len()).await;
    assert_eq!(received.into_iter().map(|message| message.body).collect::<Vec<_>>(), bodies);
    stage.group.cluster.finish().await.unwrap();
}

#[tokio::test]
#[ignore = "slow"]
async fn a_consumer_starts_before_the_feature_level_allows_pops() {
    let mut options = ClusterOptions::new("grpc-no-pops");
    options.old_nodes = vec![(2, 4)];
    let stage = Stage::start(options).await;
    let client = stage.prepare(NAME, &[]).await;
    stage.group.cluster.wait_until_idle().await;
    subscribe(&client).await;
    let received = client.receive(&polling(simple(NAME), 1_000)).await;
    assert!(assert_code(received.status.as_ref(), Code::TooManyRequests).contains("feature level"));
    stage.group.cluster.finish().await.unwrap();
}
