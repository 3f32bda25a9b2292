//! Requests that are too large, too many or malformed.

use bytes::Bytes;
use futures_util::future::join_all;
use grpc::client::{CallCode, frame};
use grpc::limits::{FIELDS_MAX, REQUEST_BYTES_MAX, SEND_BYTES_MAX, SEND_MESSAGES_MAX, STREAMING_CALLS_MAX};
use grpc::messages::{
    AckMessageEntry, AckMessageRequest, Code, Message, SendMessageRequest, Status, TelemetryCommand,
};
use prost::Message as _;

use crate::support::{
    Fixture, MEMORY_BYTES, assert_serves, in_time, message, prefix, status_of, status_of_bytes,
    status_of_stalled,
};

#[tokio::test]
async fn an_oversized_request_is_refused_by_its_prefix() {
    let fixture = Fixture::start().await;
    let client = fixture.client().await;
    for (method, length, code) in [
        ("SendMessage", SEND_BYTES_MAX + 1, Code::MessageBodyTooLarge),
        ("SendMessage", u32::MAX as usize, Code::MessageBodyTooLarge),
        ("AckMessage", REQUEST_BYTES_MAX + 1, Code::PayloadTooLarge),
        ("ReceiveMessage", REQUEST_BYTES_MAX + 1, Code::PayloadTooLarge),
    ] {
        let status = status_of_stalled(&client, method, prefix(length)).await;
        assert!(status.code() == code && status.message.contains(&length.to_string()), "{status:?}");
    }
    let send = |body_bytes| SendMessageRequest { messages: vec![message(body_bytes)] };
    assert_eq!(
        status_of(&client, "SendMessage", &send(SEND_BYTES_MAX)).await.code(),
        Code::MessageBodyTooLarge
    );
    let largest = send(SEND_BYTES_MAX - 10);
    assert_eq!(largest.encoded_len(), SEND_BYTES_MAX);
    assert_eq!(status_of(&client, "SendMessage", &largest).await, Status::ok());
    assert_eq!(fixture.limits.used_bytes(), 0);
}

#[tokio::test]
async fn a_request_that_would_inflate_is_not_decoded() {
    let fixture = Fixture::start().await;
    let client = fixture.client().await;
    let send = |count| SendMessageRequest { messages: vec![Message::default(); count] };
    assert_eq!(status_of(&client, "SendMessage", &send(SEND_MESSAGES_MAX)).await, Status::ok());
    assert_eq!(
        status_of(&client, "SendMessage", &send(SEND_MESSAGES_MAX + 1)).await.code(),
        Code::PayloadTooLarge
    );
    let ack =
        |count| AckMessageRequest { entries: vec![AckMessageEntry::default(); count], ..Default::default() };
    assert_eq!(status_of(&client, "AckMessage", &ack(FIELDS_MAX)).await.message, "AckMessage");
    assert_eq!(status_of(&client, "AckMessage", &ack(FIELDS_MAX + 1)).await.code(), Code::PayloadTooLarge);
}

#[tokio::test]
async fn a_malformed_request_gets_bad_request() {
    let fixture = Fixture::start().await;
    let client = fixture.client().await;
    for (bytes, text) in [
        (Bytes::new(), "incomplete"),
        (Bytes::from_static(&[0, 0]), "incomplete"),
        (prefix(9), "incomplete"),
        (frame(&[]).repeat(2).into(), "one request message"),
        (Bytes::from_static(&[1, 0, 0, 0, 0]), "compressed"),
        (frame(&[0xFF; 20]), "not valid protobuf"),
        (frame(&[0x08, 1]), "invalid wire type"),
    ] {
        for method in ["SendMessage", "Heartbeat", "ReceiveMessage"] {
            let status = status_of_bytes(&client, method, bytes.clone()).await;
            assert!(status.code() == Code::BadRequest && status.message.contains(text), "{status:?}");
        }
    }
    assert_serves(&client).await;
    assert_eq!(fixture.limits.used_bytes(), 0);
}

#[tokio::test]
async fn a_bad_command_ends_its_telemetry_stream() {
    let fixture = Fixture::start().await;
    let client = fixture.client().await;
    for (bytes, code) in [
        (frame(&[0xFF]), CallCode::InvalidArgument),
        (prefix(REQUEST_BYTES_MAX + 1), CallCode::ResourceExhausted),
    ] {
        let (sender, mut commands) = client.bidirectional::<TelemetryCommand>("Telemetry").await.unwrap();
        sender.send_bytes(bytes).await.unwrap();
        assert_eq!(in_time(commands.message()).await.unwrap_err().code(), code);
    }
}

#[tokio::test]
async fn without_memory_a_large_request_is_refused_and_small_ones_pass() {
    let fixture = Fixture::start().await;
    let (hog, client) = (join_all((0..3).map(|_| fixture.client())).await, fixture.client().await);
    let uploads = join_all(hog.iter().map(|hog| status_of_stalled(hog, "SendMessage", unfinished(15 << 20))));
    let request = SendMessageRequest { messages: vec![message(4 << 20)] };
    let others = async {
        fixture.wait_for_memory(|used| used >= 45 << 20).await;
        assert_eq!(status_of(&client, "SendMessage", &request).await.code(), Code::TooManyRequests);
        assert_serves(&client).await;
        assert!(fixture.limits.used_bytes() < MEMORY_BYTES);
    };
    tokio::select! {
        statuses = uploads => panic!("{statuses:?}"),
        () = others => {}
    }
    drop(hog);
    fixture.wait_for_memory(|used| used == 0).await;
    assert_eq!(status_of(&client, "SendMessage", &request).await, Status::ok());
}

#[tokio::test]
async fn large_settings_count_against_the_memory_while_their_stream_lasts() {
    use grpc::messages::{Command, Settings, TelemetryCommand, Ua};
    let fixture = Fixture::start().await;
    let client = fixture.client().await;
    let user_agent = Some(Ua { hostname: "h".repeat(1_000_000), ..Ua::default() });
    let settings = TelemetryCommand {
        status: None,
        command: Some(Command::Settings(Settings { user_agent, ..Settings::default() })),
    };
    let mut streams = Vec::new();
    let error = loop {
        let (sender, mut commands) = client.bidirectional::<TelemetryCommand>("Telemetry").await.unwrap();
        sender.send(&settings).await.unwrap();
        match commands.message().await {
            Ok(_) => streams.push((sender, commands)),
            Err(error) => break error,
        }
        assert!(streams.len() < 8, "the settings were not counted");
    };
    assert_eq!(error.code(), CallCode::ResourceExhausted);
    assert_serves(&client).await;
    drop(streams);
    fixture.wait_for_memory(|used| used == 0).await;
}

#[tokio::test(start_paused = true)]
async fn a_refused_change_of_the_invisible_time_has_no_response_to_take_a_handle_from() {
    let fixture = Fixture::with_pipes();
    let client = fixture.client().await;
    let _all = fixture.limits.reserve(MEMORY_BYTES).await;
    assert_eq!(status_of(&client, "AckMessage", &()).await.code(), Code::TooManyRequests);
    let error = client.unary::<()>("ChangeInvisibleDuration", &()).await.unwrap_err();
    assert_eq!(error.code(), CallCode::ResourceExhausted);
}

#[tokio::test]
async fn long_polls_beyond_the_limit_are_refused_and_leave_room_for_other_calls() {
    let fixture = Fixture::start().await;
    let client = fixture.client().await;
    let polls = join_all((0..STREAMING_CALLS_MAX).map(|_| status_of(&client, "ReceiveMessage", &())));
    let others = async {
        fixture.service.wait_for(|record| record.waiting == STREAMING_CALLS_MAX).await;
        for method in ["ReceiveMessage", "Telemetry"] {
            assert_eq!(status_of(&client, method, &()).await.code(), Code::TooManyRequests);
        }
        assert_serves(&client).await;
        fixture.service.release();
    };
    let (statuses, ()) = tokio::join!(polls, others);
    assert!(statuses.iter().all(|status| status.message == "ReceiveMessage"));
    assert_eq!(status_of(&client, "ReceiveMessage", &()).await.message, "ReceiveMessage");
}

/// A message of `length` bytes without its last byte.
fn unfinished(length: usize) -> bytes::Bytes {
    grpc::client::frame(&vec![0; length]).slice(..length + 4)
}

#[tokio::test]
async fn a_claimed_length_takes_no_memory_and_one_connection_only_its_share() {
    let fixture = Fixture::start().await;
    let (hog, client) = (fixture.client().await, fixture.client().await);
    let claims = join_all((0..60).map(|_| status_of_stalled(&hog, "SendMessage", prefix(15 << 20))));
    let others = async {
        fixture.wait_for_memory(|used| used >= 60 * 4096).await;
        let request = SendMessageRequest { messages: vec![message(4 << 20)] };
        assert_eq!(status_of(&client, "SendMessage", &request).await, Status::ok());
    };
    tokio::select! {
        statuses = claims => panic!("{statuses:?}"),
        () = others => {}
    }
    let uploads = (0..3).map(|_| Box::pin(status_of_stalled(&hog, "SendMessage", unfinished(12 << 20))));
    assert_eq!(futures_util::future::select_all(uploads).await.0.code(), Code::TooManyRequests);
}
