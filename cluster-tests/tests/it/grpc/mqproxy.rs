//! RocketMQ 5's `mqbroker --enable-proxy` and `mqproxy`.

use std::process::Stdio;

use client::{Admin, Message, Producer};
use grpc::messages::Code;
use harness::{Cluster, ClusterOptions, WAIT_TIMEOUT, files};
use platform::{PortBlock, TokioNet};
use serde_json::{Value, json};
use tokio::io::{AsyncBufReadExt, BufReader};
use tokio::process::Command;
use tokio::time::timeout;

use super::support::{GrpcClient, assert_code, message};
use crate::fixture::{TOPIC, TestGroup};

fn command(cluster: &Cluster, line: &str, file: &Value) -> Command {
    files::write(&cluster.dir().join("rmq-proxy.json"), &file.to_string()).unwrap();
    let mut command = Command::new(cluster.admin(&[]).as_std().get_program());
    command.args(line.split(' ')).args(["-pc", "rmq-proxy.json", "--set", "bindAddress=127.0.0.1"]);
    command
        .current_dir(cluster.dir())
        .env_clear()
        .env("HOME", cluster.dir())
        .env("NAMESRV_ADDR", cluster.namesrv_addr());
    command.stdout(Stdio::piped()).stderr(Stdio::piped()).kill_on_drop(true);
    command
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
        let mut child = command(&group.cluster, line, &file).spawn().unwrap();
        let mut lines = BufReader::new(child.stdout.take().unwrap()).lines();
        loop {
            match timeout(WAIT_TIMEOUT, lines.next_line()).await.unwrap().unwrap() {
                Some(line) if line.ends_with(" rocketmq-proxy startup successfully") => break,
                Some(_) => {}
                None => panic!("{:?}", child.wait_with_output().await),
            }
        }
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
