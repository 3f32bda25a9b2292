//! Clients without credentials cannot take the memory that others need, on any port.

use std::net::SocketAddr;

use bytes::Bytes;
use futures_util::future::{join_all, select_all};
use futures_util::{StreamExt, stream};
use grpc::messages::{Code, SendMessageResponse};
use harness::outcome::Outcome;
use harness::raw_client::RawClient;
use harness::{ClientProxyOptions, ClusterOptions, WAIT_TIMEOUT, eventually};
use platform::{Connection, Net, TokioNet};
use protocol::signature::Credentials;
use protocol::{Command, RequestCode};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::time::timeout;

use super::support::{GrpcClient, assert_code, message};
use crate::fixture::{GROUP, REQUEST_TIMEOUT, TOPIC, TestGroup};

/// Together, this many requests of [`BYTES`] exceed any node's memory for large requests.
const COUNT: usize = 140;
const BYTES: usize = 3 << 20;
/// The state column of `/proc/net/tcp`.
const ESTABLISHED: &str = " 01 ";

/// Sends all but the last byte of a frame on each of many connections.
async fn stall_frames(addr: &str) -> Vec<Connection> {
    let frame = Command::request(RequestCode::SEND_MESSAGE).with_body(vec![0; BYTES]).encode().unwrap();
    let mut sockets = Vec::new();
    for _ in 0..COUNT {
        let mut socket = TokioNet.connect(addr).await.unwrap();
        timeout(WAIT_TIMEOUT, socket.writer.write_all(&frame[..frame.len() - 1])).await.unwrap().unwrap();
        sockets.push(socket);
    }
    sockets
}

/// Waits until the server has read all that was sent to it. Until then, a stranger's frame may count as newer than the
/// first one of a user, from which nothing else sets it apart.
async fn wait_until_read(addr: &str) {
    let port = format!(":{:04X} ", addr.parse::<SocketAddr>().unwrap().port());
    eventually("empty socket buffers", WAIT_TIMEOUT, async || {
        let sockets = std::fs::read_to_string("/proc/net/tcp").unwrap();
        let is_empty = |line: &str| line.split_whitespace().nth(4) == Some("00000000:00000000");
        sockets
            .lines()
            .filter(|line| line.contains(&port) && line.contains(ESTABLISHED))
            .all(is_empty)
            .then_some(())
    })
    .await;
}

#[tokio::test]
#[ignore = "slow"]
async fn unfinished_requests_without_credentials_do_not_stop_a_user() {
    let options = ClusterOptions { nodes: 1, ..ClusterOptions::new("strangers") };
    let group = TestGroup::start_exclusive(
        options.with("initAuthenticationUser", r#"{"username":"root","password":"pw"}"#),
    )
    .await;
    let (cluster, node) = (&group.cluster, group.leader_addr().await);
    let root = || RawClient::new(GROUP).signed_by(Some(Credentials::new("root", "pw")));
    let enforce =
        Command::request(RequestCode::UPDATE_BROKER_CONFIG).with_body("accessMode=enforce\n".to_owned());
    eventually("enforcement", WAIT_TIMEOUT, async || {
        root().call_ok(&node, enforce.clone(), REQUEST_TIMEOUT).await.ok()
    })
    .await;
    let proxy = cluster.start_proxy(ClientProxyOptions::default()).await.unwrap();
    let assert_serves = async |client: &RawClient, addr: &str| {
        let sent = client.send(addr, &TestGroup::queues()[0], vec![0; BYTES], REQUEST_TIMEOUT).await;
        assert_eq!(sent.0, Outcome::Acked, "{addr}");
        let user = GrpcClient::connect(cluster, 0, "user").await.with_user("root", "pw");
        assert_code(user.send([message(TOPIC, vec![0; BYTES])]).await.status.as_ref(), Code::Ok);
    };

    for addr in [node.clone(), proxy.broker_addr()] {
        let connected = root();
        assert_serves(&connected, &addr).await;
        let mut sockets = stall_frames(&addr).await;
        assert_serves(&connected, &addr).await;
        wait_until_read(&addr).await;
        assert_serves(&root(), &addr).await;
        let oldest = timeout(REQUEST_TIMEOUT, sockets[0].reader.read_u8()).await;
        assert!(oldest.expect("the oldest is disconnected").is_err());
    }

    let clients = join_all((0..COUNT).map(|_| GrpcClient::connect(cluster, 0, "stranger"))).await;
    let unfinished: Bytes = grpc::client::frame(&vec![0; BYTES]).slice(..BYTES);
    let body = || stream::iter([unfinished.clone()]).chain(stream::pending());
    let calls =
        clients.iter().map(|client| Box::pin(client.raw.call::<SendMessageResponse>("SendMessage", body())));
    let (refused, _, _stalled) = select_all(calls).await;
    assert_code(refused.unwrap().message().await.unwrap().unwrap().status.as_ref(), Code::TooManyRequests);
    assert_serves(&root(), &node).await;
    proxy.stop().await.unwrap();
    group.cluster.finish().await.unwrap();
}
