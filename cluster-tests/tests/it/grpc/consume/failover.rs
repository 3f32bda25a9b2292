//! Consumers across a leader kill, during an upgrade, and under access control.

use client::{Admin, ClientConfig, Credentials};
use futures_util::future::join_all;
use grpc::messages::Code;
use harness::{ClusterOptions, WAIT_TIMEOUT, eventually};
use protocol::command::access::{AclInfo, PolicyEntryInfo, PolicyInfo, UserInfo};

use super::{
    LEASE_MS, Stage, assert_ack, assert_empty, change, collect, dead_letter, deliveries, open_stream,
    polling, push, simple,
};
use crate::grpc::support::{assert_code, message, receive_request};

#[tokio::test]
async fn polls_handles_and_renewals_survive_the_leader() {
    // The election must fit into half a lease.
    let lease_ms = 3 * LEASE_MS;
    let stage = Stage::start_with_lease(ClusterOptions::new("grpc-consume-kill"), lease_ms).await;
    let client = stage.prepare("letters", &["letter"; 24]).await;
    stage.prepare("held", &["from the leader"]).await;
    stage.prepare("pushed", &["slow"]).await;
    stage.prepare("idle", &[]).await;
    let letters = collect(&client, &simple("letters"), 24).await;
    let held = collect(&stage.connect(stage.leader, "held").await, &simple("held"), 1).await;
    let pushed = collect(&client, &push("pushed"), 1).await;

    let idle = polling(simple("idle"), 20_000);
    let (received, (), ()) = tokio::join!(
        client.receive(&idle),
        assert_empty(&client, simple("pushed"), lease_ms + 1_000),
        async {
            let forward = async |letter| {
                let is_stored =
                    async || (dead_letter(&client, "letters", letter).await == Code::Ok).then_some(());
                eventually("a dead letter", WAIT_TIMEOUT, is_stored).await;
            };
            let (_, killed) =
                tokio::join!(join_all(letters.iter().map(forward)), stage.group.cluster.kill(stage.leader));
            killed.unwrap();
            stage.group.wait_for_new_leader(stage.leader).await;
            assert_code(client.send([message("idle", "after")]).await.status.as_ref(), Code::Ok);
        }
    );
    assert_eq!(deliveries(&received.messages), [("after", 1)]);
    assert_eq!(stage.dead_letter_count("letters").await, 24);
    assert_ack(&client, "held", &held, Code::Ok).await;
    assert_ack(&client, "pushed", &pushed, Code::Ok).await;
    stage.group.cluster.finish().await.unwrap();
}

#[tokio::test]
#[ignore = "slow"]
async fn permissions_apply_to_receives_and_to_their_receipts() {
    let stage = Stage::start(ClusterOptions::new("grpc-consume-users")).await;
    let anonymous = stage.prepare("app", &["kept", "abandoned"]).await;
    enforce(&stage).await;
    let is_enforced = async || (!anonymous.route("app").await.status?.is_ok()).then_some(());
    eventually("the follower to enforce", WAIT_TIMEOUT, is_enforced).await;

    let app = stage.connect(stage.follower, "app").await.with_user("app", "pw");
    let stream = open_stream(&app, "app").await;
    let messages = collect(&app, &push("app"), 2).await;
    for (denied, group) in
        [(anonymous.clone(), "app"), (app.clone().with_user("app", "x"), "app"), (app.clone(), "other")]
    {
        let codes = [
            denied.receive(&receive_request("app", group)).await.status.unwrap().code(),
            denied.ack(group, &messages).await.status.unwrap().code(),
            change(&denied, group, &messages[0], 0).await.0.code(),
            dead_letter(&denied, group, &messages[0]).await,
        ];
        assert_eq!(codes, [Code::Unauthorized; 4]);
    }
    let other = anonymous.with_user("app", "pw");
    assert_empty(&other, simple("app"), LEASE_MS + 500).await;
    // These share a connection and a client id, and arrive together.
    let impostor = other.clone().with_user("app", "x");
    tokio::join!(
        assert_ack(&other, "app", &messages[..1], Code::Ok),
        assert_ack(&impostor, "app", &messages[1..], Code::Unauthorized),
    );
    drop((app, stream));
    assert_eq!(deliveries(&collect(&other, &simple("app"), 1).await), [("abandoned", 2)]);
    stage.group.cluster.finish().await.unwrap();
}

/// Allows the user `app` to consume the topic `app` as the group `app`, and nobody else to do anything.
async fn enforce(stage: &Stage) {
    let user = |name: &str, kind: &str| UserInfo {
        username: Some(name.to_owned()),
        password: Some("pw".to_owned()),
        user_type: Some(kind.to_owned()),
        user_status: None,
    };
    let entry = |resource: &str| PolicyEntryInfo {
        actions: vec!["Sub".to_owned()],
        decision: Some("Allow".to_owned()),
        resource: Some(resource.to_owned()),
        source_ips: Vec::new(),
    };
    let policies =
        vec![PolicyInfo { entries: vec![entry("Topic:app"), entry("Group:app")], policy_type: None }];
    let leader = stage.group.leader_addr().await;
    stage.admin.create_user_at(&leader, &user("root", "Super")).await.unwrap();
    let config = ClientConfig::new(&stage.group.cluster.namesrv_addr());
    let root = Admin::start_as(config, Credentials::new("root", "pw")).await.unwrap();
    root.create_user_at(&leader, &user("app", "Normal")).await.unwrap();
    root.set_acl_at(&leader, &AclInfo { subject: Some("User:app".to_owned()), policies }).await.unwrap();
    root.update_broker_config_at(&leader, "accessMode=enforce\n").await.unwrap();
}
