//! Tests of closing connections and shutting down servers.

use std::time::Duration;

use platform::TokioNet;
use remoting::{CallError, NotSent, Server, ServerConfig, Unknown};

use crate::support::*;

#[tokio::test]
async fn a_closed_connection_fails_the_calls_that_wait_on_it_at_once() {
    let (server, handler) = server(ServerConfig::default()).await;
    let (addr, client) = (server.local_addr().to_string(), client());
    let call = tokio::spawn({
        let client = client.clone();
        async move { client.call(&addr, request(HOLD, ""), Duration::from_secs(3600)).await }
    });
    wait_until("the request", || handler.held() == 1).await;
    server.connections()[0].close();
    let error = within("the failure", call).await.unwrap().unwrap_err();
    assert!(matches!(error, CallError::Unknown { reason: Unknown::Closed, .. }), "{error}");
    wait_until("on_close", || TestHandler::count(&handler.closed) == 1).await;
    assert_eq!(TestHandler::count(&handler.opened), 1);
    handler.release(1); // a reply on a closed connection is silently dropped
}

#[tokio::test]
async fn an_idle_connection_is_closed_and_a_busy_one_is_not() {
    let idle_timeout = Duration::from_secs(1);
    let (server, handler) = server(ServerConfig { idle_timeout, ..ServerConfig::default() }).await;
    let mut idle = RawClient::connect(&server).await;
    let (client, addr) = (client(), server.local_addr().to_string());
    let busy = tokio::spawn(async move {
        loop {
            client.call(&addr, request(ECHO, ""), DEADLINE).await.unwrap();
            tokio::task::yield_now().await;
        }
    });
    wait_until("both", || TestHandler::count(&handler.opened) == 2).await;
    assert!(idle.read().await.is_none());
    wait_until("one to be closed", || TestHandler::count(&handler.closed) == 1).await;
    assert_eq!(server.connections().len(), 1);
    assert!(!busy.is_finished(), "the busy one lives on");
    busy.abort();
}

#[tokio::test]
async fn shutdown_drains_requests_and_frees_the_address() {
    let (server, handler) = server(ServerConfig { drain_timeout: DEADLINE, ..ServerConfig::default() }).await;
    let addr = server.local_addr();
    let mut raw = RawClient::connect(&server).await;
    raw.send(1, request(HOLD, "one")).await;
    wait_until("the request", || handler.held() == 1).await;
    let shutdown = tokio::spawn(server.shutdown());
    handler.release(1);
    assert_eq!(raw.read().await.unwrap().body, "one");
    assert!(raw.read().await.is_none());
    within("the end of the server", shutdown).await.unwrap();
    let again = Server::start(&TokioNet, addr, handler, ServerConfig::default()).await.unwrap();
    assert_eq!(again.local_addr(), addr);
}

#[tokio::test]
async fn shutdown_does_not_wait_for_a_request_that_nobody_answers() {
    let (server, handler) =
        server(ServerConfig { drain_timeout: Duration::from_millis(10), ..ServerConfig::default() }).await;
    let mut raw = RawClient::connect(&server).await;
    raw.send(1, request(HOLD, "")).await;
    wait_until("the request", || handler.held() == 1).await;
    within("the end of the server", server.shutdown()).await;
    assert!(raw.read().await.is_none());
    assert_eq!(TestHandler::count(&handler.closed), 1);
}

#[tokio::test]
async fn a_dropped_server_closes_everything() {
    let (server, handler) = server(ServerConfig::default()).await;
    let mut raw = RawClient::connect(&server).await;
    raw.send(1, request(ECHO, "")).await;
    assert!(raw.read().await.is_some());
    drop(server);
    assert!(raw.read().await.is_none());
    wait_until("on_close", || TestHandler::count(&handler.closed) == 1).await;
}

#[tokio::test]
async fn an_address_in_use_is_named_in_the_error() {
    let (server, handler) = server(ServerConfig::default()).await;
    let addr = server.local_addr();
    let Err(error) = Server::start(&TokioNet, addr, handler, ServerConfig::default()).await else {
        panic!("two servers on {addr}")
    };
    assert_eq!(error.kind(), std::io::ErrorKind::AddrInUse);
    assert!(error.to_string().contains(&addr.to_string()), "{error}");
}

#[tokio::test]
async fn a_client_that_was_shut_down_sends_nothing_more() {
    let (server, handler) = server(ServerConfig::default()).await;
    let (addr, client) = (server.local_addr().to_string(), client());
    client.call(&addr, request(ECHO, ""), DEADLINE).await.unwrap();
    within("the end of the client", client.shutdown()).await;
    let error = client.call(&addr, request(ECHO, ""), DEADLINE).await.unwrap_err();
    assert!(matches!(error, CallError::NotSent { reason: NotSent::Stopped, .. }), "{error}");
    assert_eq!(TestHandler::count(&handler.requests), 1);
}

#[tokio::test]
async fn one_connection_more_than_allowed_is_closed() {
    let (server, handler) = server(ServerConfig { connections_max: 2, ..ServerConfig::default() }).await;
    let mut kept = Vec::new();
    for opaque in 0..2 {
        let mut raw = RawClient::connect(&server).await;
        raw.send(opaque, request(ECHO, "")).await;
        assert!(raw.read().await.is_some());
        kept.push(raw);
    }
    let mut third = RawClient::connect(&server).await;
    assert!(third.read().await.is_none());
    kept.pop();
    wait_until("room", || TestHandler::count(&handler.closed) == 1 && server.connections().len() == 1).await;
    let mut fourth = RawClient::connect(&server).await;
    fourth.send(4, request(ECHO, "")).await;
    assert!(fourth.read().await.is_some());
}
