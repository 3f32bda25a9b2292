//! Clients that are slow, stalled, dead or idle. The clock is paused, so the waits take no time.

use std::time::Duration;

use bytes::Bytes;
use futures_util::{StreamExt, stream};
use grpc::limits::{
    CHECK_INTERVAL, IDLE_TIMEOUT, PAUSE_TIMEOUT, PING_INTERVAL, STALL_TIMEOUT, UPLOAD_TIMEOUT,
};
use grpc::messages::{Code, ReceiveMessageRequest, TelemetryCommand};
use tokio::time::{Instant, sleep, timeout};

use crate::support::{Fixture, assert_serves, first_status, in_time, prefix, status_of_stalled};
use crate::wire::{ACK, PING, PREFACE, WINDOW_UPDATE, Wire, call, encode};

#[track_caller]
fn assert_took(start: Instant, expected: Duration) {
    let elapsed = start.elapsed();
    assert!((expected..expected + CHECK_INTERVAL).contains(&elapsed), "{elapsed:?}");
}

#[tokio::test(start_paused = true)]
async fn an_unfinished_handshake_times_out() {
    let fixture = Fixture::with_pipes();
    for (sent, expected) in
        [(&[][..], PAUSE_TIMEOUT), (&PREFACE[..9], PAUSE_TIMEOUT), (PREFACE, STALL_TIMEOUT)]
    {
        let start = Instant::now();
        Wire(fixture.socket().await).exchange(sent).await;
        assert_took(start, expected);
    }
}

#[tokio::test(start_paused = true)]
async fn a_stalled_or_trickling_request_times_out_and_frees_its_memory() {
    let fixture = Fixture::with_pipes();
    let client = fixture.client().await;
    for sent in [Bytes::new(), prefix(8 << 20), prefix(0)] {
        let start = Instant::now();
        assert_eq!(status_of_stalled(&client, "SendMessage", sent).await.code(), Code::RequestTimeout);
        assert_took(start, PAUSE_TIMEOUT);
    }
    let start = Instant::now();
    let trickle = stream::repeat(Bytes::from_static(b"x")).then(async |byte| {
        sleep(PAUSE_TIMEOUT / 2).await;
        byte
    });
    let body = stream::iter([prefix(8 << 20)]).chain(trickle).boxed();
    assert_eq!(first_status(&client, "SendMessage", body).await.code(), Code::RequestTimeout);
    assert_took(start, UPLOAD_TIMEOUT);
    assert_eq!(fixture.limits.used_bytes(), 0);
}

#[tokio::test(start_paused = true)]
async fn a_dead_client_is_pinged_and_then_dropped() {
    let fixture = Fixture::with_pipes();
    let (mut wire, start) = (Wire::open(&fixture).await, Instant::now());
    wire.write(&call(1, "ReceiveMessage", &())).await;
    wire.expect(PING).await;
    assert_took(start, PING_INTERVAL);
    fixture.service.wait_for(|record| record.closed == 1).await;
    assert_took(start, STALL_TIMEOUT);
}

#[tokio::test(start_paused = true)]
async fn a_client_that_accepts_no_response_is_dropped() {
    let request = ReceiveMessageRequest { batch_size: 8, ..ReceiveMessageRequest::default() };
    for reads_socket in [true, false] {
        let fixture = Fixture::with_pipes();
        let (mut wire, start) = (Wire::open(&fixture).await, Instant::now());
        wire.write(&call(1, "ReceiveMessage", &request)).await;
        if reads_socket {
            // It responds to pings, but never opens its window.
            while let Some(frame) = wire.read().await {
                if frame.kind == PING {
                    wire.write(&encode(PING, ACK, 0, &frame.payload)).await;
                }
            }
        } else {
            let update = |stream| encode(WINDOW_UPDATE, 0, stream, &(1_u32 << 30).to_be_bytes());
            wire.write(&[update(0), update(1)].concat()).await;
        }
        fixture.service.wait_for(|record| record.closed == 1 && record.dropped_deliveries == 1).await;
        assert_took(start, STALL_TIMEOUT);
    }
}

#[tokio::test(start_paused = true)]
async fn only_a_connection_without_calls_is_closed_as_idle() {
    let fixture = Fixture::with_pipes();
    let (idle, listening, start) = (fixture.client().await, fixture.client().await, Instant::now());
    let _telemetry = listening.bidirectional::<TelemetryCommand>("Telemetry").await.unwrap();
    in_time(idle.closed()).await;
    assert_took(start, IDLE_TIMEOUT);
    assert!(timeout(10 * IDLE_TIMEOUT, listening.closed()).await.is_err());
    assert_serves(&listening).await;
}
