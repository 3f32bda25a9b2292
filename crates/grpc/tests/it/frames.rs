//! Other protocols, malformed frames and floods.

use grpc::limits::{CALLS_MAX, CONTROL_FRAMES_MAX};
use grpc::messages::{HeartbeatRequest, Resource, SendMessageRequest};
use platform::{RngSource, SeededRng};
use rand::Rng;
use tokio::io::AsyncWriteExt;

use crate::support::{Fixture, assert_serves, message};
use crate::wire::{
    CONTINUATION, DATA, END_HEADERS, END_STREAM, GOAWAY, HEADERS, PING, PREFACE, RST_STREAM, SETTINGS,
    WINDOW_UPDATE, Wire, call, encode, header_block, literal,
};

const PROTOCOL_ERROR: u8 = 1;
const FRAME_SIZE_ERROR: u8 = 6;
const REFUSED_STREAM: u8 = 7;

fn held_heartbeat() -> HeartbeatRequest {
    HeartbeatRequest { group: Some(Resource::named("group")), client_type: 0 }
}

/// The ids of a client's first `count` streams.
fn stream_ids(count: usize) -> impl Iterator<Item = u32> {
    (1..).step_by(2).take(count)
}

#[tokio::test]
async fn other_protocols_are_turned_away_before_the_service_sees_them() {
    let fixture = Fixture::start().await;
    let response =
        Wire(fixture.socket().await).exchange(b"GET / HTTP/1.1\r\nhost: node\r\naccept: */*\r\n\r\n").await;
    let response = String::from_utf8(response).unwrap();
    assert!(response.starts_with("HTTP/1.1 505") && response.contains("gRPC port"), "{response}");
    let remoting_frame = [0, 0, 0, 6, 0, 0, 0, 2, b'{', b'}'];
    assert_eq!(Wire(fixture.socket().await).exchange(&remoting_frame).await, b"");
    assert!(fixture.service.record.borrow().links.is_empty());
}

#[tokio::test]
async fn a_malformed_frame_gets_goaway() {
    let fixture = Fixture::with_pipes();
    for (frame, code) in [
        (encode(DATA, 0, 0, b"no stream"), PROTOCOL_ERROR),
        (encode(HEADERS, END_HEADERS, 2, &header_block("Heartbeat")), PROTOCOL_ERROR),
        (encode(HEADERS, END_HEADERS, 1, &[0xFF; 9]), PROTOCOL_ERROR),
        (vec![0xFF, 0xFF, 0xFF, DATA, 0, 0, 0, 0, 1], FRAME_SIZE_ERROR),
    ] {
        let mut wire = Wire::open(&fixture).await;
        wire.write(&frame).await;
        assert_eq!(wire.expect(GOAWAY).await.error_code(), code);
        assert!(wire.read().await.is_none());
    }
}

#[tokio::test]
async fn a_call_beyond_the_announced_limit_is_refused() {
    let fixture = Fixture::start().await;
    let mut wire = Wire::open(&fixture).await;
    let calls = stream_ids(CALLS_MAX as usize + 1).flat_map(|id| call(id, "Heartbeat", &held_heartbeat()));
    wire.write(&calls.collect::<Vec<_>>()).await;
    let reset = wire.expect(RST_STREAM).await;
    assert_eq!((reset.stream, reset.error_code()), (2 * CALLS_MAX + 1, REFUSED_STREAM));
    fixture.service.wait_for(|record| record.waiting == CALLS_MAX as usize).await;
}

#[tokio::test]
async fn oversized_headers_fail_only_their_call() {
    let fixture = Fixture::start().await;
    let mut wire = Wire::open(&fixture).await;
    let block = [header_block("Heartbeat"), literal("padding", &"x".repeat(100)).repeat(80)].concat();
    wire.write(&encode(HEADERS, END_HEADERS | END_STREAM, 1, &block)).await;
    assert_eq!(wire.expect(HEADERS).await.flags & END_STREAM, END_STREAM);
    wire.write(&call(3, "Heartbeat", &())).await;
    assert_eq!(wire.expect(DATA).await.stream, 3);
}

/// The paused clock does not advance while there is work, so no timeout is what closes these connections.
#[tokio::test(start_paused = true)]
async fn a_flood_closes_its_connection() {
    let fixture = Fixture::with_pipes();
    let (bystander, start) = (fixture.client().await, tokio::time::Instant::now());
    let count = CONTROL_FRAMES_MAX + 1_000;
    let reset =
        |id| [call(id, "Heartbeat", &held_heartbeat()), encode(RST_STREAM, 0, id, &[0, 0, 0, 8])].concat();
    let open = encode(HEADERS, 0, 1, &header_block("Heartbeat"));
    for flood in [
        encode(PING, 0, 0, &[0; 8]).repeat(count),
        encode(SETTINGS, 0, 0, &[]).repeat(count),
        stream_ids(count).flat_map(reset).collect(),
        [open.clone(), encode(CONTINUATION, 0, 1, &literal("a", "b")).repeat(count)].concat(),
        [open.clone(), encode(CONTINUATION, 0, 1, &[]).repeat(count)].concat(),
        [open, encode(CONTINUATION, END_HEADERS, 1, &[]), encode(DATA, 0, 1, &[]).repeat(count)].concat(),
    ] {
        Wire::open(&fixture).await.exchange(&flood).await;
        assert!(start.elapsed().is_zero());
        assert_serves(&bystander).await;
    }
    fixture.service.wait_for(|record| record.closed == 6 && record.waiting == 0).await;
    assert_eq!(fixture.limits.used_bytes(), 0);
}

#[tokio::test]
async fn a_ping_for_each_response_is_not_a_flood() {
    let fixture = Fixture::with_pipes();
    let mut wire = Wire::open(&fixture).await;
    wire.write(&encode(WINDOW_UPDATE, 0, 0, &(1_u32 << 30).to_be_bytes())).await;
    for id in stream_ids(CONTROL_FRAMES_MAX + 1_000) {
        wire.write(&[call(id, "Heartbeat", &()), encode(PING, 0, 0, &[0; 8])].concat()).await;
        wire.expect(DATA).await;
    }
}

#[tokio::test(start_paused = true)]
async fn damaged_sessions_end_without_a_leak() {
    let fixture = Fixture::with_pipes();
    let send = SendMessageRequest { messages: vec![message(10)] };
    let calls = [call(1, "SendMessage", &send), call(3, "Telemetry", &()), call(5, "ReceiveMessage", &())];
    let session =
        [PREFACE, &encode(SETTINGS, 0, 0, &[]), &calls.concat(), &encode(PING, 0, 0, &[0; 8])].concat();
    let mut rng = SeededRng(1).rng("damage");
    for _ in 0..2_000 {
        let mut damaged = session.clone();
        for _ in 0..rng.random_range(1..4) {
            damaged[rng.random_range(0..session.len())] = rng.random();
        }
        let mut wire = Wire(fixture.socket().await);
        wire.write(&damaged).await;
        while wire.read().await.is_some_and(|frame| frame.kind != PING) {}
        let _ = wire.0.writer.shutdown().await; // the server may have hung up
        wire.exchange(&[]).await;
    }
    fixture.service.wait_for(|record| record.closed == record.links.len() && record.waiting == 0).await;
    assert!(fixture.service.record.borrow().sent.len() > 100, "most damage should spare some calls");
    assert_eq!(fixture.limits.used_bytes(), 0);
    assert_serves(&fixture.client().await).await;
}
