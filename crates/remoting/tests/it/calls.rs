//! Tests of requests and responses, in both directions and in any order.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use platform::Platform;
use protocol::{Command, HeaderEncoding, code};
use remoting::{CallError, Client, ClientConfig, NotSent, ServerConfig, Unknown};

use crate::support::*;

#[tokio::test]
async fn responses_are_matched_in_any_order() {
    let (server, recorder) = server(ServerConfig::default()).await;
    let (addr, client) = (server.local_addr().to_string(), client());
    let calls: Vec<_> = (0..50)
        .map(|n| {
            let (client, addr) = (client.clone(), addr.clone());
            tokio::spawn(async move {
                let response = client.call(&addr, request(HOLD, &n.to_string()), DEADLINE).await.unwrap();
                assert_eq!(response.body, n.to_string());
                assert!(response.is_response());
            })
        })
        .collect();
    wait_until("all requests", || recorder.held() == 50).await;
    recorder.release(50);
    for call in calls {
        within("an answered call", call).await.unwrap();
    }
    assert_eq!(server.connections().len(), 1, "one connection per address");
    assert_eq!(recorder.opened.load(Ordering::SeqCst), 1);
}

#[tokio::test]
async fn concurrent_large_replies_never_interleave() {
    let (server, _handler) = server(ServerConfig::default()).await;
    let mut raw = RawClient::connect(&server).await;
    for opaque in 0..40 {
        raw.send(opaque, request(LONG, &(400_000 + 4 * opaque).to_string())).await;
    }
    let mut seen = Vec::new();
    for _ in 0..40 {
        let response = raw.read().await.unwrap();
        assert_eq!(response.body.len(), 400_000 + 4 * response.opaque as usize);
        assert!(response.body.iter().all(|byte| *byte == response.opaque as u8));
        seen.push(response.opaque);
    }
    seen.sort_unstable();
    assert_eq!(seen, (0..40).collect::<Vec<_>>());
}

#[tokio::test]
async fn server_can_call_its_client() {
    let (server, _handler) = server(ServerConfig::default()).await;
    let addr = server.local_addr().to_string();
    let with_handler = Arc::new(TestHandler::default());
    for (handler, expected) in [
        (Some(with_handler.clone() as Arc<dyn remoting::Handler>), 0),
        (None, code::response::REQUEST_CODE_NOT_SUPPORTED),
    ] {
        let client = Client::new(Platform::os(), ClientConfig::default(), handler);
        client.call(&addr, request(ECHO, "hello"), DEADLINE).await.unwrap();
        let connection = server.connections().pop().unwrap();
        let response = connection.call(request(ECHO, "and you?"), DEADLINE).await.unwrap();
        assert_eq!(response.code, expected);
        client.shutdown().await;
        wait_until("the server to notice", || server.connections().is_empty()).await;
    }
    assert_eq!(TestHandler::count(&with_handler.requests), 1);
}

#[tokio::test]
async fn a_oneway_request_is_seen_and_never_answered() {
    let (server, recorder) = server(ServerConfig::default()).await;
    let mut raw = RawClient::connect(&server).await;
    raw.send(1, request(ECHO, "a").oneway()).await;
    raw.send(2, request(ECHO, "b")).await;
    assert_eq!(raw.read().await.unwrap().opaque, 2);
    assert_eq!(TestHandler::count(&recorder.requests), 2);
    let client = client();
    client.oneway(&server.local_addr().to_string(), request(IGNORE, "c")).await.unwrap();
    wait_until("the one-way request", || TestHandler::count(&recorder.requests) == 3).await;
}

#[tokio::test]
async fn response_uses_the_header_encoding_of_its_request() {
    let (server, _handler) = server(ServerConfig::default()).await;
    let mut raw = RawClient::connect(&server).await;
    for encoding in [HeaderEncoding::Binary, HeaderEncoding::Json] {
        raw.send(7, Command { encoding, ..request(ECHO, "x") }).await;
        assert_eq!(raw.read().await.unwrap().encoding, encoding);
    }
}

#[tokio::test]
async fn a_reply_that_does_not_fit_a_frame_becomes_code_1() {
    let (server, _handler) = server(ServerConfig::default()).await;
    let too_long = (protocol::FRAME_BYTES_MAX + 4).to_string();
    let response =
        client().call(&server.local_addr().to_string(), request(LONG, &too_long), DEADLINE).await.unwrap();
    assert_eq!(response.code, code::response::SYSTEM_ERROR);
    assert!(response.remark.unwrap().contains("exceeds the limit of 16777216 bytes"));
}

#[tokio::test]
async fn connect_failure_is_not_sent_and_timeout_is_unknown() {
    let (server, recorder) = server(ServerConfig::default()).await;
    let (addr, client) = (server.local_addr().to_string(), client());

    let short = std::time::Duration::from_millis(20);
    let error = client.call(&addr, request(IGNORE, ""), short).await.unwrap_err();
    assert!(matches!(error, CallError::Unknown { reason: Unknown::Timeout(_), .. }), "{error}");
    assert_eq!(TestHandler::count(&recorder.requests), 1);
    client.call(&addr, request(ECHO, ""), DEADLINE).await.expect("a timeout leaves the connection open");

    server.shutdown().await;
    let error = client.call(&addr, request(ECHO, ""), DEADLINE).await.unwrap_err();
    assert!(error.is_not_sent(), "{error}");
    let error = client.call(&addr, request(ECHO, ""), DEADLINE).await.unwrap_err();
    assert!(matches!(error, CallError::NotSent { reason: NotSent::Connect(_), .. }), "{error}");
    assert!(error.to_string().contains(&addr), "{error}");
}

#[tokio::test]
async fn next_call_reconnects() {
    let (server, recorder) = server(ServerConfig::default()).await;
    let (addr, client) = (server.local_addr().to_string(), client());
    for round in 1..=3 {
        client.call(&addr, request(ECHO, ""), DEADLINE).await.unwrap();
        assert_eq!(TestHandler::count(&recorder.opened), round);
        client.close_addr(&addr);
        wait_until("the server to notice", || TestHandler::count(&recorder.closed) == round).await;
    }
}
