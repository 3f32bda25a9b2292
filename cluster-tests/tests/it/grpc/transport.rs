//! The gRPC port of a real node: TLS, limits and memory.

use std::sync::Arc;

use futures_util::{StreamExt, stream};
use grpc::limits::{SEND_BYTES_MAX, SEND_MESSAGES_MAX};
use grpc::messages::{Code, Command, Message, SendMessageResponse};
use harness::{ClusterOptions, files};
use platform::{Net, Platform, TokioNet};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio_rustls::TlsConnector;
use tokio_rustls::rustls::{ClientConfig, RootCertStore};

use super::support::{GrpcClient, assert_code, message, producer_settings, receive_request};
use crate::fixture::{GROUP, TOPIC, TestGroup};

/// Set `STREAMS=1000` to measure the memory with more streams.
#[tokio::test]
async fn the_port_speaks_tls_enforces_its_limits_and_holds_idle_streams_cheaply() {
    let dir = tempfile::tempdir().unwrap();
    let generated = rcgen::generate_simple_self_signed(["node".to_owned()]).unwrap();
    let (certificate, key) = (dir.path().join("cert.pem"), dir.path().join("key.pem"));
    files::write(&certificate, &generated.cert.pem()).unwrap();
    files::write(&key, &generated.signing_key.serialize_pem()).unwrap();
    let options = ClusterOptions::new("grpc-transport")
        .with("tls.server.certPath", certificate.display())
        .with("tls.server.keyPath", key.display());
    let group = TestGroup::start_with(options).await;
    let [one, other] = group.followers(group.cluster.wait_until_idle().await);
    let tls = tls::wrap_client(Arc::new(TokioNet), &tls::ClientSettings::default(), &Platform::os()).unwrap();

    // These come first, while the nodes have no freed memory to reuse.
    idle_streams_cost_little(&group, one, &TokioNet, "plain text").await;
    idle_streams_cost_little(&group, other, &*tls, "TLS").await;

    let addr = group.cluster.grpc_addr(one);
    assert_eq!(negotiate(&addr, &generated.cert).await.unwrap(), b"h2");
    assert_eq!(negotiate(&group.cluster.broker_addr(one), &generated.cert).await, None);
    an_http1_client_learns_what_the_port_is(&addr).await;
    let client = GrpcClient::connect_to(&*tls, &addr, "large").await;
    oversized_requests_are_refused(&client).await;
    the_largest_message_makes_a_round_trip(&client).await;
    group.cluster.finish().await.unwrap();
}

/// Offers `h2` through ALPN, and returns the protocol that the node selects.
#[expect(deprecated, reason = "the other provider takes cmake and minutes to build")]
async fn negotiate(addr: &str, trusted: &rcgen::Certificate) -> Option<Vec<u8>> {
    let mut roots = RootCertStore::empty();
    roots.add(trusted.der().clone()).unwrap();
    let provider = Arc::new(tokio_rustls::rustls::crypto::ring::default_provider());
    let config = ClientConfig::builder_with_provider(provider).with_safe_default_protocol_versions().unwrap();
    let mut config = config.with_root_certificates(roots).with_no_client_auth();
    config.alpn_protocols = vec![b"h2".to_vec()];
    let socket = TokioNet.connect(addr).await.unwrap();
    let socket = tokio::io::join(socket.reader, socket.writer);
    let stream =
        TlsConnector::from(Arc::new(config)).connect("node".try_into().unwrap(), socket).await.unwrap();
    stream.get_ref().1.alpn_protocol().map(<[u8]>::to_vec)
}

async fn an_http1_client_learns_what_the_port_is(addr: &str) {
    let mut socket = TokioNet.connect(addr).await.unwrap();
    socket.writer.write_all(b"GET /status HTTP/1.1\r\nhost: node\r\n\r\n").await.unwrap();
    let mut response = String::new();
    socket.reader.read_to_string(&mut response).await.unwrap();
    assert!(response.contains("gRPC port"), "{response}");
}

async fn oversized_requests_are_refused(client: &GrpcClient) {
    let response = client.send([message(TOPIC, vec![0; SEND_BYTES_MAX])]).await;
    assert_code(response.status.as_ref(), Code::MessageBodyTooLarge);
    let response = client.send(vec![Message::default(); SEND_MESSAGES_MAX + 1]).await;
    assert_code(response.status.as_ref(), Code::PayloadTooLarge);
    let garbage = stream::iter([grpc::client::frame(&[0xFF; 99])]);
    let mut responses = client.raw.call::<SendMessageResponse>("SendMessage", garbage).await.unwrap();
    assert_code(responses.message().await.unwrap().unwrap().status.as_ref(), Code::BadRequest);
}

async fn the_largest_message_makes_a_round_trip(client: &GrpcClient) {
    let sent = message(TOPIC, (0..4 << 20).map(|index| (index % 251) as u8).collect::<Vec<_>>());
    assert_code(client.send([sent.clone()]).await.status.as_ref(), Code::Ok);
    let received = client.receive(&receive_request(TOPIC, GROUP)).await;
    assert_code(received.status.as_ref(), Code::Ok);
    assert!(received.messages[0].body == sent.body);
}

/// Each stream is a registered producer with its own connection.
async fn idle_streams_cost_little(group: &TestGroup, node: usize, net: &dyn Net, kind: &str) {
    let count = std::env::var("STREAMS").map_or(400, |count| count.parse().unwrap());
    let addr = &group.cluster.grpc_addr(node);
    let open = |number: usize| async move {
        let client = GrpcClient::connect_to(net, addr, &format!("idle-{node}-{number}")).await;
        let mut telemetry = client.telemetry(producer_settings(TOPIC)).await;
        let response = telemetry.next().await.unwrap().unwrap();
        assert!(matches!(response.command, Some(Command::Settings(_))), "{response:?}");
        (client, telemetry)
    };
    let _warm_up = open(count).await;
    let before_kib = anonymous_memory_kib(group, node);
    let _streams: Vec<_> = stream::iter(0..count).map(open).buffered(8).collect().await;
    let each_kib = anonymous_memory_kib(group, node).saturating_sub(before_kib) / count;
    println!("{count} idle streams in {kind}: {each_kib} KiB each");
    assert!(each_kib < 64);
}

fn anonymous_memory_kib(group: &TestGroup, node: usize) -> usize {
    let path = format!("/proc/{}/status", group.cluster.pid(node).unwrap());
    let status = std::fs::read_to_string(path).unwrap();
    let line = status.lines().find_map(|line| line.strip_prefix("RssAnon:")).unwrap();
    line.trim_end_matches("kB").trim().parse().unwrap()
}
