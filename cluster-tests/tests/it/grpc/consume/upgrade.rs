//! A rolling upgrade from the last release, with signed clients connected to every node.

use grpc::messages::Code;
use harness::{ClusterOptions, WAIT_TIMEOUT, binary, eventually};

use super::fifo::send_in_groups;
use super::{Stage, assert_ack, collect, deliveries, push, simple};
use crate::grpc::support::GrpcClient;

const NAME: &str = "upgraded";

/// Connects once `node` enforces access.
async fn sign_in(stage: &Stage, node: usize) -> GrpcClient {
    let cluster = &stage.group.cluster;
    eventually("the node to serve", WAIT_TIMEOUT, async || {
        cluster.status(node).await.ok()?.ready.then_some(())
    })
    .await;
    let client = stage.connect(node, &format!("client-{node}")).await;
    let is_denied = async || (client.route(NAME).await.status?.code() == Code::Unauthorized).then_some(());
    eventually("the node to enforce", WAIT_TIMEOUT, is_denied).await;
    client.with_user("root", "pw")
}

#[tokio::test]
#[ignore = "needs the last release"]
async fn leases_and_order_hold_in_every_mix_of_builds() {
    let new = tokio::task::spawn_blocking(binary::built).await.unwrap().unwrap();
    let options =
        ClusterOptions { binary: Some(binary::released().unwrap()), ..ClusterOptions::new("grpc-upgrade") };
    let options = options.with("initAuthenticationUser", r#"{"username":"root","password":"pw"}"#);
    let stage = Stage::start_with_lease(options, 60_000).await;
    let cluster = &stage.group.cluster;
    stage.create_group(NAME, true, 5).await;
    stage.prepare(NAME, &[]).await;
    let enforce = async || {
        stage.admin.update_broker_config_at(&cluster.broker_addr(0), "accessMode=enforce\n").await.ok()
    };
    eventually("enforcement", WAIT_TIMEOUT, enforce).await;

    for node in 0..3 {
        let other = (node + 1) % 3;
        let connected = sign_in(&stage, other).await;
        send_in_groups(&connected, NAME, &["held"]).await;
        let held = collect(&connected, &simple(NAME), 1).await;
        cluster.stop(node).await.unwrap();
        cluster.set_binary(node, new.clone());
        cluster.start_node(node).await.unwrap();
        let upgraded = sign_in(&stage, node).await;
        assert_ack(&upgraded, NAME, &held, Code::Ok).await;

        for (leader, client) in [(other, &upgraded), (node, &connected)] {
            eventually("the transfer", WAIT_TIMEOUT, async || {
                let current = stage.group.leader().await;
                if current != leader {
                    cluster.transfer_leader(current, leader).await.ok()?;
                }
                (current == leader).then_some(())
            })
            .await;
            send_in_groups(client, NAME, &["a1", "a2"]).await;
            for body in ["a1", "a2"] {
                let single = collect(client, &push(NAME), 1).await;
                assert_eq!(deliveries(&single), [(body, 1)]);
                assert_ack(client, NAME, &single, Code::Ok).await;
            }
        }
    }
    stage.group.cluster.finish().await.unwrap();
}
