//! Backpressure tests: the memory that a peer can make us hold by sending too much or reading too little.

use std::time::Duration;

use remoting::{CallError, ClientConfig, NotSent, ServerConfig};

use crate::support::*;

#[tokio::test]
async fn reading_stops_while_too_many_requests_are_open() {
    let config = ServerConfig { in_flight_requests_max: 4, ..ServerConfig::default() };
    let (server, handler) = server(config).await;
    let mut raw = RawClient::connect(&server).await;
    for opaque in 0..10 {
        raw.send(opaque, request(HOLD, "")).await;
    }
    wait_until("the first four", || handler.held() == 4).await;
    // Other clients are still served, for long enough that a fifth request would have been read.
    let (client, addr) = (client(), server.local_addr().to_string());
    for _ in 0..100 {
        client.call(&addr, request(ECHO, ""), DEADLINE).await.unwrap();
    }
    assert_eq!(handler.held(), 4);
    handler.release(1);
    assert!(raw.read().await.is_some());
    wait_until("the fifth", || handler.held() == 4).await;
    assert_eq!(TestHandler::count(&handler.requests), 105);
    for _ in 0..9 {
        wait_until("one more", || handler.held() > 0).await;
        handler.release(1);
        assert!(raw.read().await.is_some());
    }
}

#[tokio::test]
async fn reading_stops_while_replies_that_the_peer_does_not_read_pile_up() {
    let in_flight_bytes_max = 1 << 20;
    let (server, handler) = server(ServerConfig { in_flight_bytes_max, ..ServerConfig::default() }).await;
    let mut raw = RawClient::connect(&server).await;
    let request_count = 200;
    for opaque in 0..request_count {
        raw.send(opaque, request(LONG_AT_ONCE, "400000")).await;
    }
    let (client, addr) = (client(), server.local_addr().to_string());
    let mut before = 0;
    // Wait until no more requests are read while other clients keep getting responses.
    within("reading to stop", async {
        loop {
            for _ in 0..200 {
                client.call(&addr, request(ECHO, ""), DEADLINE).await.unwrap();
            }
            let taken = TestHandler::count(&handler.requests) % 200;
            if taken == before && taken > 0 {
                break;
            }
            before = taken;
        }
    })
    .await;
    // The socket buffers hold a few MiB of the 80 MB that were requested.
    assert!(before < request_count as usize / 2, "{before} of {request_count} requests were read");
    for _ in 0..request_count {
        assert_eq!(raw.read().await.unwrap().body.len(), 400_000);
    }
}

#[tokio::test]
async fn requests_to_a_peer_that_does_not_read_wait_then_fail_as_not_sent() {
    // A listener that completes the handshake from its backlog, but never reads.
    let listener = platform::Net::listen(&platform::TokioNet, "127.0.0.1:0".parse().unwrap()).await.unwrap();
    let addr = listener.local_addr().to_string();
    let config = ClientConfig { outbound_bytes_max: 1 << 20, ..ClientConfig::default() };
    let client = remoting::Client::new(platform::Platform::os(), config, None);
    let connection = client.connection(&addr).await.unwrap();
    let big = || request(IGNORE, &"x".repeat(300_000));
    // The queue is permanently full once it stays full across many chances for the write task to run.
    let mut consecutive_rejections = 0;
    while consecutive_rejections < 1_000 {
        consecutive_rejections =
            if connection.oneway(big()).is_err() { consecutive_rejections + 1 } else { 0 };
        tokio::task::yield_now().await;
    }
    let error = connection.oneway(big()).unwrap_err();
    assert!(matches!(error, CallError::NotSent { reason: NotSent::Overloaded { .. }, .. }), "{error}");
    let error = connection.call(request(ECHO, ""), Duration::from_millis(20)).await.unwrap_err();
    assert!(matches!(error, CallError::NotSent { reason: NotSent::Timeout(_), .. }), "{error}");
    within("the end of the client", client.shutdown()).await;
}

#[tokio::test]
async fn unread_chunks_beyond_the_limit_cost_the_oldest_client_its_connection() {
    let shared = std::sync::Arc::new(remoting::SharedLimits::new(10, 32 << 20));
    let (server, handler) = server(ServerConfig { shared, ..ServerConfig::default() }).await;
    let mut clients = Vec::new();
    for count in 1..=3 {
        let mut raw = RawClient::connect(&server).await;
        raw.send(0, request(LONG_AT_ONCE, "16000000")).await;
        wait_until("the request", || TestHandler::count(&handler.requests) == count).await;
        clients.push(raw);
    }
    assert!(clients[2].read().await.is_some() && clients[1].read().await.is_some());
    assert!(clients[0].read().await.is_none());
}

#[tokio::test]
async fn many_small_unread_responses_count_too() {
    let shared = std::sync::Arc::new(remoting::SharedLimits::new(10, 32 << 20));
    let (server, handler) = server(ServerConfig { shared, ..ServerConfig::default() }).await;
    let mut raw = RawClient::connect(&server).await;
    for opaque in 0..1_000 {
        raw.try_write(&protocol::Command { opaque, ..request(LONG_AT_ONCE, "60000") }.encode().unwrap())
            .await;
    }
    wait_until("the eviction", || TestHandler::count(&handler.closed) == 1).await;
}
