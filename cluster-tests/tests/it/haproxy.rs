//! A group behind a real `haproxy`, configured with the shipped sample.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;

use client::{Admin, ClientConfig, Message, Producer};
use futures_util::future::BoxFuture;
use harness::{Cluster, ClusterOptions, WAIT_TIMEOUT, eventually, files};
use parking_lot::Mutex;
use platform::{Connection, Listener, Net, Platform, PortBlock, TokioNet};
use tokio::process::{Child, Command};

use crate::fixture::{GROUP, TOPIC, TestGroup};

/// Records the local address of every outgoing connection.
#[derive(Default)]
struct RecordingNet(Mutex<Vec<SocketAddr>>);

impl Net for RecordingNet {
    fn listen(&self, addr: SocketAddr) -> BoxFuture<'_, io::Result<Box<dyn Listener>>> {
        TokioNet.listen(addr)
    }

    fn connect<'a>(&'a self, addr: &'a str) -> BoxFuture<'a, io::Result<Connection>> {
        Box::pin(async move {
            TokioNet.connect(addr).await.inspect(|connection| self.0.lock().push(connection.local))
        })
    }
}

/// Starts `haproxy` with the sample, changing only its addresses and where it logs. Its gRPC sections are
/// left to `deploy/tests`.
fn start_haproxy(cluster: &Cluster, port: u16) -> Child {
    let (sample, _) = include_str!("../../../conf/haproxy.cfg").split_once("frontend broker-a-grpc").unwrap();
    let mut config = sample
        .replace("log /dev/log", "log stdout format raw")
        .replace("bind :10911", &format!("bind 127.0.0.1:{port}"))
        .replace("bind :10909", &format!("bind 127.0.0.1:{}", port - 2));
    for node in 0..3 {
        let http: SocketAddr = cluster.http_addr(node).parse().unwrap();
        let sample = format!("10.0.0.{}:10911 port 10913", node + 1);
        config = config.replace(&sample, &format!("{} port {}", cluster.broker_addr(node), http.port()));
    }
    let mut directives = config.lines().filter(|line| !line.trim_start().starts_with('#'));
    assert_eq!(directives.find(|line| line.contains("10.0.0.") || line.contains("bind :")), None);
    let path = cluster.dir().join("haproxy.cfg");
    files::write(&path, &config).unwrap();
    Command::new("haproxy")
        .arg("-db")
        .arg("-f")
        .arg(path)
        .kill_on_drop(true)
        .spawn()
        .expect("haproxy is on PATH")
}

#[tokio::test]
#[ignore = "needs haproxy"]
async fn clients_keep_their_address_and_survive_a_killed_and_a_paused_leader() {
    let ports = PortBlock::claim().unwrap();
    let (port, address) = (ports.port(3), format!("127.0.0.1:{}", ports.port(3)));
    let options =
        ClusterOptions::new("haproxy").with("groupAddress", &address).with("trustedProxies", "127.0.0.1");
    let group = TestGroup::start_with(options).await;
    let mut haproxy = start_haproxy(&group.cluster, port);

    let net = Arc::new(RecordingNet::default());
    let platform = Platform { net: Arc::clone(&net) as Arc<dyn Net>, ..Platform::os() };
    let config = ClientConfig { platform, ..ClientConfig::new(&group.cluster.namesrv_addr()) };
    let producer = Producer::builder(GROUP, config).start().await.unwrap();
    let admin = Admin::start(group.cluster.namesrv_addr().as_str()).await.unwrap();
    let send = async || {
        let sent = eventually("a send", WAIT_TIMEOUT, async || {
            producer.send(Message::new("behind", "oars")).await.ok()
        })
        .await;
        let stored = eventually("the message", WAIT_TIMEOUT, async || {
            admin.message_by_offset_id(&sent.offset_msg_id).await.ok()
        });
        let born_host = stored.await.born_host;
        assert!(net.0.lock().contains(&born_host), "{born_host} is not the producer's");
    };
    send().await;
    assert_eq!(admin.leaders_of_topic(TOPIC).await.unwrap()[0].1, address);

    let load = group.load_to(vec![address]);
    load.wait_for_acks(50).await;
    let killed = group.wait_for_convergence().await;
    group.cluster.kill(killed).await.unwrap();
    load.wait_for_acks(50).await;
    send().await;
    group.cluster.start_node(killed).await.unwrap();

    let paused = group.wait_for_convergence().await;
    group.cluster.pause(paused).await.unwrap();
    load.wait_for_acks(50).await;
    group.cluster.resume(paused).await.unwrap();
    send().await;

    // The tools that find the group through a topic route.
    let queues =
        eventually("the topic's offsets", WAIT_TIMEOUT, async || admin.topic_stats(TOPIC).await.ok()).await;
    assert!(queues.offset_table.values().map(|ends| ends.max_offset).sum::<i64>() >= 150);
    let progress = admin.consume_stats(GROUP, Some(TOPIC)).await.unwrap();
    assert_eq!(progress.offset_table.len(), TestGroup::queues().len());

    load.stop().await;
    producer.shutdown().await;
    haproxy.kill().await.unwrap();
    group.verify().await;
}
