//! RocketMQ 5's `mqbroker --enable-proxy` and `mqproxy`.

use std::process::Stdio;

use client::{Admin, Message, Producer};
use grpc::messages::Code;
use harness::{Cluster, ClusterOptions, WAIT_TIMEOUT, eventually, files};
use platform::{PortBlock, TokioNet};
use serde_json::{Value, json};
use tokio::io::{AsyncBufReadExt, BufReader};
use tokio::process::{Child, Command};
use tokio::time::timeout;

use super::support::{GrpcClient, assert_code, message};
use crate::fixture::{TOPIC, TestGroup};

fn command(cluster: &Cluster, line: &str, file: &Value) -> Command {
    // A proxy reads its file again when it restarts.
    let name = format!("rmq-proxy-{}.json", file["remotingListenPort"]);
    files::write(&cluster.dir().join(&name), &file.to_string()).unwrap();
    let mut command = Command::new(cluster.admin(&[]).as_std().get_program());
    command.args(line.split(' ')).args(["-pc", &name, "--set", "bindAddress=127.0.0.1"]);
    command
        .current_dir(cluster.dir())
        .env_clear()
        .env("HOME", cluster.dir())
        .env("NAMESRV_ADDR", cluster.namesrv_addr());
    command.stdout(Stdio::piped()).stderr(Stdio::piped()).kill_on_drop(true);
    command
}

/// Runs the command until it prints the line that Testcontainers waits for.
async fn start(mut command: Command) -> Child {
    let mut child = command.spawn().unwrap();
    let mut lines = BufReader::new(child.stdout.as_mut().unwrap()).lines();
    loop {
        match timeout(WAIT_TIMEOUT, lines.next_line()).await.unwrap().unwrap() {
            Some(line) if line.ends_with(" rocketmq-proxy startup successfully") => return child,
            Some(_) => {}
            None => panic!("{:?}", child.wait_with_output().await),
        }
    }
}

#[tokio::test]
#[ignore = "slow"]
async fn a_proxy_follows_a_broker_that_returns_under_another_name() {
    let group = TestGroup::start_with(ClusterOptions { nodes: 1, ..ClusterOptions::new("renamed") }).await;
    let ports = PortBlock::claim().unwrap();
    let node = |name: &str| {
        let line = format!(
            "broker --enable-proxy --set brokerClusterName=Local --set brokerName={name} --set storePathRootDir={name} \
             --set brokerIP1=127.0.0.1 --set listenPort={} --set mappedFileSizeCommitLog=8388608",
            ports.port(11)
        );
        command(
            &group.cluster,
            &line,
            &json!({"remotingListenPort": ports.port(6), "grpcServerPort": ports.port(7)}),
        )
    };
    let proxy = |line, grpc| {
        let file = json!({"rocketMQClusterName": "Local", "remotingListenPort": ports.port(3), "grpcServerPort": ports.port(grpc)});
        command(&group.cluster, line, &file)
    };
    let mut first = start(node("first")).await;

    // It cannot require TLS on a port that it leaves to the node.
    let mut strict = proxy("mqproxy --set tls.server.mode=enforcing --set tls.test.mode.enable=true", 7);
    let output = timeout(WAIT_TIMEOUT, strict.output()).await.unwrap().unwrap();
    let stderr = String::from_utf8_lossy(&output.stderr);
    assert!(!output.status.success() && stderr.contains("which a node serves"), "{output:?}");

    let mut proxy = start(proxy("mqproxy", 4)).await;
    first.kill().await.unwrap();
    let mut second = start(node("second")).await;
    let [remoting, grpc] = [3, 4].map(|index| format!("127.0.0.1:{}", ports.port(index)));
    eventually("the new group on the same port", 3 * WAIT_TIMEOUT, async || {
        let route = Admin::start(remoting.as_str()).await.ok()?.topic_route("second").await.ok()?;
        (route.broker_datas[0].leader_addr() == Some(remoting.as_str())).then_some(())
    })
    .await;
    let client = GrpcClient::connect_to(&TokioNet, &grpc, "sdk").await;
    assert_code(client.send([message(TOPIC, "oars")]).await.status.as_ref(), Code::Ok);
    proxy.kill().await.unwrap();
    second.kill().await.unwrap();
    group.cluster.finish().await.unwrap();
}

#[tokio::test]
async fn both_ports_serve_as_soon_as_the_line_is_printed() {
    let group = TestGroup::start_with(ClusterOptions { nodes: 1, ..ClusterOptions::new("mqproxy") }).await;
    let ports = PortBlock::claim().unwrap();
    let node = format!(
        "broker --enable-proxy --set brokerName=local --set brokerIP1=127.0.0.1 --set listenPort={} --set \
         mappedFileSizeCommitLog=8388608",
        ports.port(11)
    );
    // A node has a topic of its own name.
    for (line, topic, first) in [("mqproxy", TOPIC, 3), (&node, "local", 6)] {
        let file = json!({"remotingListenPort": ports.port(first), "grpcServerPort": ports.port(first + 1)});
        let [remoting, grpc] = [first, first + 1].map(|index| format!("127.0.0.1:{}", ports.port(index)));
        let mut child = start(command(&group.cluster, line, &file)).await;
        let route = Admin::start(remoting.as_str()).await.unwrap().topic_route(topic).await.unwrap();
        assert_eq!(route.broker_datas[0].leader_addr(), Some(remoting.as_str()));
        Producer::builder("senders", remoting.as_str())
            .start()
            .await
            .unwrap()
            .send(Message::new(topic, "oars"))
            .await
            .unwrap();
        let client = GrpcClient::connect_to(&TokioNet, &grpc, "sdk").await;
        assert_code(client.send([message(TOPIC, "oars")]).await.status.as_ref(), Code::Ok);
        child.kill().await.unwrap();
    }
    for file in
        [json!({"authenticationEnabled": true}), json!({"enableACL": true}), json!({"tlsCertPath": "a.pem"})]
    {
        let output =
            timeout(WAIT_TIMEOUT, command(&group.cluster, "proxy", &file).output()).await.unwrap().unwrap();
        assert!(
            !output.status.success() && String::from_utf8_lossy(&output.stderr).contains("cannot apply"),
            "{output:?}"
        );
    }
    group.cluster.finish().await.unwrap();
}
