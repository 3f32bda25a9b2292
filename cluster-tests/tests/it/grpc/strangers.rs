//! Clients without credentials cannot take the memory that others need, on any port.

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
    let assert_serves = async |addr: &str| {
        let sent = root().send(addr, &TestGroup::queues()[0], vec![0; BYTES], REQUEST_TIMEOUT).await;
        assert_eq!(sent.0, Outcome::Acked, "{addr}");
        let user = GrpcClient::connect(cluster, 0, "user").await.with_user("root", "pw");
        assert_code(user.send([message(TOPIC, vec![0; BYTES])]).await.status.as_ref(), Code::Ok);
    };

    for addr in [node.clone(), proxy.broker_addr()] {
        let mut sockets = stall_frames(&addr).await;
        assert_serves(&addr).await;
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
    assert_serves(&node).await;
    proxy.stop().await.unwrap();
    group.cluster.finish().await.unwrap();
}
