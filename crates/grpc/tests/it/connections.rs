//! Accepting, refusing and closing connections.

use std::sync::atomic::Ordering;

use grpc::limits::{GO_AWAY_GRACE, SHUTDOWN_GRACE};
use grpc::messages::{HeartbeatRequest, Resource, Status, TelemetryCommand};
use platform::{Net, TokioNet};
use tokio::time::Instant;

use crate::support::{CONNECTIONS, Fixture, assert_serves, in_time, status_of};
use crate::wire::{GOAWAY, PREFACE, Wire, call};

#[tokio::test]
async fn a_refused_connection_closes_before_the_settings() {
    let fixture = Fixture::start().await;
    fixture.service.is_refusing.store(true, Ordering::Relaxed);
    assert_eq!(Wire(fixture.socket().await).exchange(PREFACE).await, b"");
    assert_eq!(fixture.service.record.borrow().closed, 0);
}

#[tokio::test]
async fn connections_count_against_the_shared_limit() {
    let fixture = Fixture::start().await;
    let mut open = Vec::new();
    for _ in 0..CONNECTIONS {
        open.push(Wire::open(&fixture).await);
    }
    assert!(fixture.limits.try_acquire_socket().is_none());
    assert_eq!(Wire(fixture.socket().await).exchange(PREFACE).await, b"");
    open.pop();
    fixture.service.wait_for(|record| record.closed == 1).await;
    assert_serves(&fixture.client().await).await;
}

#[tokio::test]
async fn calls_are_dropped_before_the_service_learns_of_the_close() {
    let fixture = Fixture::start().await;
    let mut wire = Wire::open(&fixture).await;
    wire.write(&call(1, "ReceiveMessage", &())).await;
    fixture.service.wait_for(|record| record.waiting == 1).await;
    drop(wire);
    fixture.service.wait_for(|record| record.closed == 1).await;
    assert_eq!((fixture.service.record.borrow().waiting, fixture.limits.used_bytes()), (0, 0));
}

#[tokio::test(start_paused = true)]
async fn after_goaway_calls_finish_and_the_connection_closes() {
    let fixture = Fixture::with_pipes();
    let (client, start) = (fixture.client().await, Instant::now());
    let request = HeartbeatRequest { group: Some(Resource::named("group")), client_type: 0 };
    let (status, ()) = tokio::join!(status_of(&client, "Heartbeat", &request), async {
        fixture.service.wait_for(|record| record.waiting == 1).await;
        fixture.service.record.borrow().links[0].go_away();
        while client.unary::<()>("Heartbeat", &()).await.is_ok() {}
        fixture.service.release();
    });
    assert_eq!(status, Status::ok());
    fixture.service.wait_for(|record| record.closed == 1).await;
    assert!(start.elapsed() < GO_AWAY_GRACE);
}

#[tokio::test(start_paused = true)]
async fn a_client_that_ignores_goaway_is_cut_off() {
    let fixture = Fixture::with_pipes();
    let (mut wire, start) = (Wire::open(&fixture).await, Instant::now());
    fixture.service.record.borrow().links[0].go_away();
    assert_eq!(wire.expect(GOAWAY).await.error_code(), 0);
    wire.exchange(&[]).await;
    assert_eq!(start.elapsed(), GO_AWAY_GRACE);
}

#[tokio::test]
async fn shutdown_sends_goaway_and_frees_everything() {
    let fixture = Fixture::start().await;
    let (_silent, mut wire, client) =
        (fixture.socket().await, Wire::open(&fixture).await, fixture.client().await);
    let _telemetry = client.bidirectional::<TelemetryCommand>("Telemetry").await.unwrap();
    let (addr, start) = (fixture.server.local_addr(), Instant::now());
    in_time(fixture.server.shutdown()).await;
    assert!(start.elapsed() >= SHUTDOWN_GRACE);
    assert_eq!((fixture.service.record.borrow().closed, fixture.limits.used_bytes()), (2, 0));
    wire.expect(GOAWAY).await;
    in_time(client.closed()).await;
    TokioNet.listen(addr).await.unwrap();
}

#[tokio::test]
async fn dropping_the_server_closes_its_connections() {
    let fixture = Fixture::start().await;
    let mut wire = Wire::open(&fixture).await;
    drop(fixture.server);
    wire.exchange(&[]).await;
    fixture.service.wait_for(|record| record.closed == 1).await;
}
