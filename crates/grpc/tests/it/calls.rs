//! Well-formed calls.

use std::sync::atomic::Ordering;

use futures_util::future::join_all;
use grpc::client::{CallCode, frame};
use grpc::limits::UNSENT_BYTES_MAX;
use grpc::messages::{
    ChangeInvisibleDurationRequest, ChangeInvisibleDurationResponse, Code, ReceiveContent,
    ReceiveMessageRequest, ReceiveMessageResponse, SendMessageRequest, Status, TelemetryCommand, Timestamp,
};
use prost::Message;

use crate::support::{BODY_BYTES, Fixture, Record, assert_serves, in_time, message, status_of};
use crate::wire::{self, DATA, END_STREAM, HEADERS, PING, RST_STREAM, Wire};

/// `10.0.0.1:8081;[::1]:8081;node-2:8081` in HPACK's Huffman code.
const HUFFMAN_ENDPOINTS: &[u8] = &[
    0x08, 0x17, 0x02, 0xE0, 0x5C, 0x37, 0x1E, 0x03, 0xC1, 0xFB, 0xFF, 0xDD, 0xCB, 0x81, 0xFF, 0xE5, 0xC7,
    0x80, 0xF0, 0x7E, 0xEA, 0x3C, 0x85, 0x58, 0x57, 0x1E, 0x03, 0xC1,
];

fn receive(batch_size: i32) -> ReceiveMessageRequest {
    ReceiveMessageRequest { batch_size, ..ReceiveMessageRequest::default() }
}

#[tokio::test]
async fn each_path_reaches_its_method_and_errors_are_in_the_response() {
    let fixture = Fixture::start().await;
    let client = fixture.client().await;
    fixture.service.release();
    for method in [
        "QueryRoute",
        "QueryAssignment",
        "NotifyClientTermination",
        "EndTransaction",
        "RecallMessage",
        "ReceiveMessage",
        "AckMessage",
        "ChangeInvisibleDuration",
        "ForwardMessageToDeadLetterQueue",
    ] {
        assert_eq!(status_of(&client, method, &()).await, Status::new(Code::Forbidden, method));
    }
    let request = ChangeInvisibleDurationRequest { receipt_handle: "kept".to_owned(), ..Default::default() };
    let response: ChangeInvisibleDurationResponse =
        client.unary("ChangeInvisibleDuration", &request).await.unwrap();
    assert_eq!(response.receipt_handle, "kept");
    assert_eq!(client.unary::<u32>("/grpc.health.v1.Health/Check", &()).await.unwrap(), 1);
}

#[tokio::test]
async fn headers_reach_the_service() {
    let fixture = Fixture::start().await;
    let client = fixture.client().await.with_header("x-mq-client-id", "host@1").with_user("app", "secret");
    assert_serves(&client).await;
    let metadata = fixture.service.record.borrow().metadata.clone();
    assert_eq!(metadata.client_id, "host@1");
    assert!(metadata.signature.unwrap().is_made_with("secret"));
}

/// Go and Python send their whole list of endpoints.
#[tokio::test]
async fn any_authority_is_accepted() {
    let fixture = Fixture::start().await;
    let mut wire = Wire::open(&fixture).await;
    let plain = wire::literal(":authority", "127.0.0.1:1%2C127.0.0.1:2");
    let huffman = [&[0x41, 0x80 | HUFFMAN_ENDPOINTS.len() as u8], HUFFMAN_ENDPOINTS].concat();
    let from_table = vec![0xBE]; // the newest entry
    for (id, authority) in [(1, plain), (3, huffman), (5, from_table)] {
        let block = [authority, wire::header_block("Heartbeat")].concat();
        wire.write(&wire::encode(HEADERS, wire::END_HEADERS, id, &block)).await;
        wire.write(&wire::encode(DATA, END_STREAM, id, &frame(&[]))).await;
        assert_eq!(wire.expect(DATA).await.stream, id);
    }
}

#[tokio::test]
async fn what_is_not_supported_says_so() {
    let fixture = Fixture::start().await;
    let client = fixture.client().await;
    for (client, method, text) in [
        (client.clone(), "PullMessage", "MessagingService/PullMessage"),
        (client.clone(), "/apache.rocketmq.v2.Admin/Heartbeat", "Admin/Heartbeat"),
        (client.clone().with_header("grpc-encoding", "gzip"), "Heartbeat", "compressed"),
        (client.clone().with_header("content-type", "text/plain"), "Heartbeat", "only gRPC"),
    ] {
        let error = client.unary::<()>(method, &()).await.unwrap_err();
        assert!(error.code() == CallCode::Unimplemented && error.message().contains(text), "{error}");
    }
}

#[tokio::test]
async fn large_messages_flow_both_ways() {
    let fixture = Fixture::start().await;
    let client = fixture.client().await;
    let request = SendMessageRequest { messages: vec![message(BODY_BYTES)] };
    let statuses = join_all((0..7).map(|_| status_of(&client, "SendMessage", &request))).await;
    assert_eq!(statuses, vec![Status::ok(); 7]);
    assert!(fixture.service.record.borrow().sent == vec![message(BODY_BYTES); 7]);

    let mut stream =
        client.server_stream::<ReceiveMessageResponse>("ReceiveMessage", &receive(8)).await.unwrap();
    let mut expected = vec![ReceiveContent::Status(Status::ok())];
    expected.extend(vec![ReceiveContent::Message(message(BODY_BYTES)); 8]);
    expected.push(ReceiveContent::DeliveryTimestamp(Timestamp::from_ms(7)));
    for content in expected {
        assert!(in_time(stream.message()).await.unwrap().unwrap().content == Some(content));
    }
    assert!(stream.message().await.unwrap().is_none());
    assert_eq!(fixture.service.record.borrow().taken, 9, "the server also takes the end");
    assert_eq!(fixture.limits.used_bytes(), 0);
}

#[tokio::test]
async fn a_canceled_call_is_dropped() {
    let fixture = Fixture::start().await;
    let client = fixture.client().await;
    let request = receive(0);
    tokio::select! {
        status = status_of(&client, "ReceiveMessage", &request) => panic!("{status:?}"),
        () = fixture.service.wait_for(|record| record.waiting == 1) => {}
    }
    fixture.service.wait_for(|record| record.waiting == 0).await;
    assert_serves(&client).await;
    assert_eq!(fixture.limits.used_bytes(), 0);
}

#[tokio::test]
async fn deliveries_are_taken_only_as_far_as_the_connection_has_room() {
    let fixture = Fixture::start().await;
    let mut wire = Wire::open(&fixture).await;
    let streams = (1..40).step_by(2);
    let calls: Vec<u8> =
        streams.clone().flat_map(|id| wire::call(id, "ReceiveMessage", &receive(8))).collect();
    wire.write(&calls).await;
    wire.expect(DATA).await;
    wire.write(&wire::encode(PING, 0, 0, &[0; 8])).await;
    wire.expect(PING).await;
    let taken = fixture.service.record.borrow().taken;
    assert!((1..=UNSENT_BYTES_MAX / BODY_BYTES).contains(&taken), "{taken}");

    let resets: Vec<u8> = streams.flat_map(|id| wire::encode(RST_STREAM, 0, id, &[0, 0, 0, 8])).collect();
    wire.write(&resets).await;
    fixture.wait_for_memory(|used| used == 0).await;
    assert!(fixture.service.record.borrow().dropped_deliveries > 0);
    wire.write(&wire::call(41, "Heartbeat", &())).await;
    while wire.expect(HEADERS).await.stream != 41 {}
}

#[tokio::test]
async fn stalled_clients_share_one_limit_and_make_way_for_a_client_that_reads() {
    let fixture = Fixture::start().await;
    let mut stalled = Vec::new();
    for _ in 0..3 {
        let mut wire = Wire::open(&fixture).await;
        let calls: Vec<u8> =
            (1..8).step_by(2).flat_map(|id| wire::call(id, "ReceiveMessage", &receive(8))).collect();
        wire.write(&calls).await;
        wire.write(&wire::encode(PING, 0, 0, &[0; 8])).await;
        wire.expect(PING).await;
        stalled.push(wire);
    }
    let limit = fixture.limits.share_bytes() / BODY_BYTES;
    fixture.service.wait_for(|record| record.taken >= limit).await;
    let client = fixture.client().await;
    assert_serves(&client).await;
    let is_bounded = |record: &Record| record.taken <= limit + 1 || record.closed > 0;
    assert!(is_bounded(&fixture.service.record.borrow()));
    assert_eq!(status_of(&client, "ReceiveMessage", &receive(1)).await.code(), Code::Ok);
    fixture.service.wait_for(|record| record.closed > 0).await;
}

#[tokio::test]
async fn telemetry_flows_both_ways_and_ends_with_a_status() {
    let fixture = Fixture::start().await;
    let client = fixture.client().await;
    let command = TelemetryCommand { status: Some(Status::ok()), command: None };
    let (sender, mut commands) = client.bidirectional::<TelemetryCommand>("Telemetry").await.unwrap();
    // Messages need not line up with frames.
    for part in frame(&command.encode_to_vec()).repeat(2).chunks(3) {
        sender.send_bytes(part.to_vec().into()).await.unwrap();
    }
    for _ in 0..2 {
        assert_eq!(in_time(commands.message()).await.unwrap(), Some(command.clone()));
    }
    drop(sender);
    assert_eq!(in_time(commands.message()).await.unwrap(), None);

    let client = client.with_header("x-mq-client-id", "unwelcome");
    let (_sender, mut commands) = client.bidirectional::<TelemetryCommand>("Telemetry").await.unwrap();
    let error = in_time(commands.message()).await.unwrap_err();
    assert_eq!((error.code(), error.message()), (CallCode::InvalidArgument, "bad settings"));
}

#[tokio::test]
async fn responses_that_are_ready_together_take_one_write() {
    let fixture = Fixture::with_pipes();
    let mut wire = Wire::open(&fixture).await;
    wire.write(&wire::encode(PING, 0, 0, &[0; 8])).await;
    wire.expect(PING).await;
    for streams in [1..2, 3..40] {
        fixture.writes.store(0, Ordering::Relaxed);
        let streams = streams.step_by(2);
        wire.write(&streams.clone().flat_map(|id| wire::call(id, "Heartbeat", &())).collect::<Vec<_>>())
            .await;
        for _ in streams {
            while wire.expect(HEADERS).await.flags & END_STREAM == 0 {}
        }
        assert_eq!(fixture.writes.load(Ordering::Relaxed), 1);
    }
}
