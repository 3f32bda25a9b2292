//! The life of a lease: acknowledgments, retries, dead letters, renewal, and clients that leave.

use client::{BrowseOrder, ResendOptions, TimeRange};
use futures_util::future::join_all;
use grpc::messages::{ClientType, Code, Duration, ReceiveMessageRequest, ReceiveMessageResponse};
use harness::{ClusterOptions, WAIT_TIMEOUT, eventually};
use protocol::command::dead_letter::LetterStatus;
use protocol::command::why::{GroupAnswer, Note, Verdict, WhyRequest};
use protocol::names;

use super::{
    LEASE_MS, Stage, assert_ack, assert_empty, change, collect, dead_letter, deliveries, open_stream,
    polling, push, simple, terminate, with_handle,
};
use crate::grpc::support::{GrpcClient, assert_code, consumer_settings, message, receive_request, system};

#[tokio::test]
async fn leases_end_as_their_consumers_decide() {
    let stage = Stage::start(ClusterOptions::new("grpc-leases")).await;
    tokio::join!(
        each_acknowledgement_has_a_result(&stage),
        concurrent_acknowledgements_keep_their_own_results(&stage),
        only_a_current_lease_makes_a_dead_letter(&stage),
        retries_end_in_the_dead_letter_topic(&stage),
        a_failed_fifo_batch_is_retried_one_by_one(&stage),
        a_fifo_group_without_retries_tries_every_message(&stage),
        retries_survive_a_change_to_fifo(&stage),
        tools_know_simple_consumers(&stage, "tools", false),
        tools_know_simple_consumers(&stage, "tools_fifo", true),
        renewal_keeps_the_first_handle(&stage, "renewed", false),
        renewal_keeps_the_first_handle(&stage, "renewed_fifo", true),
        a_missed_response_is_not_renewed(&stage, "missed"),
        a_canceled_receive_uses_no_attempt(&stage),
        a_client_that_shuts_down_uses_no_attempt(&stage),
    );
    stage.group.cluster.finish().await.unwrap();
}

async fn each_acknowledgement_has_a_result(stage: &Stage) {
    let client = stage.prepare("acks", &["a", "b", "c"]).await;
    let mut messages = collect(&client, &simple("acks"), 3).await;
    let (status, changed) = change(&client, "acks", &messages[1], 60_000).await;
    assert_code(Some(&status), Code::Ok);
    let (status, echoed) = change(&client, "acks", &messages[1], 60_000).await;
    assert_eq!((status.code(), &echoed), (Code::InvalidReceiptHandle, &messages[1]));
    assert_eq!(change(&client, "acks", &changed, -1).await.0.code(), Code::IllegalInvisibleTime);

    let foreign = system(&changed).receipt_handle().replace(harness::GROUP_NAME, "other");
    messages.extend([with_handle(&changed, "junk"), with_handle(&changed, &foreign)]);
    let at_leader = stage.connect(stage.leader, "acks").await;
    let response = at_leader.ack("acks", &messages).await;
    assert_code(response.status.as_ref(), Code::MultipleResults);
    let codes: Vec<_> = response.entries.iter().map(|entry| entry.status.as_ref().unwrap().code()).collect();
    let invalid = Code::InvalidReceiptHandle;
    assert_eq!(codes, [Code::Ok, invalid, Code::Ok, invalid, invalid]);
    assert_ack(&client, "another_group", std::slice::from_ref(&changed), invalid).await;
    assert_ack(&client, "acks", &[changed], Code::Ok).await;
    assert_ack(&client, "acks", &vec![messages.remove(0); 1_025], Code::BadRequest).await;
}

/// More calls than one request takes, for two groups, with stale handles and a retry among them.
async fn concurrent_acknowledgements_keep_their_own_results(stage: &Stage) {
    let (name, count) = ("merged", 150);
    let client = stage.prepare(name, &[]).await;
    let sent = join_all((0..count).map(|_| client.send([message(name, "a")]))).await;
    let mut offsets: Vec<_> = sent.iter().map(|response| response.entries[0].offset).collect();
    offsets.sort_unstable();
    assert_eq!(offsets, (0..count as i64).collect::<Vec<_>>());

    let mut messages = collect(&client, &simple(name), count).await;
    assert_code(Some(&change(&client, name, &messages[70], 0).await.0), Code::Ok);
    messages.extend(collect(&client, &simple(name), 1).await);
    let group_of = |position| if position == 140 { "another_group" } else { name };
    let acks = messages.chunks(1).enumerate().map(|(position, one)| client.ack(group_of(position), one));
    let results = join_all(acks).await.into_iter().map(|response| response.status.unwrap().code());
    let failed: Vec<_> = results.enumerate().filter(|(_, code)| *code != Code::Ok).collect();
    assert_eq!(failed, [(70, Code::InvalidReceiptHandle), (140, Code::InvalidReceiptHandle)]);
    let is_held = async |position: usize| change(&client, name, &messages[position], 60_000).await.0.is_ok();
    assert_eq!([is_held(139).await, is_held(140).await, is_held(count).await], [false, true, false]);
}

async fn only_a_current_lease_makes_a_dead_letter(stage: &Stage) {
    let client = stage.prepare("letters", &["leased", "not leased"]).await;
    let one = ReceiveMessageRequest { batch_size: 1, ..simple("letters") };
    let leased = collect(&client, &one, 1).await.remove(0);
    let (prefix, _offset) = system(&leased).receipt_handle().rsplit_once(' ').unwrap();
    dead_letter(&client, "letters", &with_handle(&leased, &format!("{prefix} 1"))).await;
    dead_letter(&client, "stranger", &leased).await;
    assert_eq!(
        dead_letter(&client, "letters", &with_handle(&leased, "junk")).await,
        Code::InvalidReceiptHandle
    );

    let repeats = join_all((0..8).map(|_| dead_letter(&client, "letters", &leased))).await;
    assert_eq!(repeats, [Code::Ok; 8]);
    assert_eq!((stage.dead_letter_count("letters").await, stage.dead_letter_count("stranger").await), (1, 0));
    assert_eq!(change(&client, "letters", &leased, 0).await.0.code(), Code::InvalidReceiptHandle);
}

async fn retries_end_in_the_dead_letter_topic(stage: &Stage) {
    let client = stage.prepare("retries", &["poison"]).await;
    stage.create_group("retries", false, 1).await;
    let mut id = String::new();
    for attempt in 1..=2 {
        let messages = collect(&client, &simple("retries"), 1).await;
        assert_eq!(deliveries(&messages), [("poison", attempt)]);
        id.clone_from(&system(&messages[0]).message_id);
        change(&client, "retries", &messages[0], 0).await;
        assert_retry_is_lag(stage, "retries").await;
    }
    let from_letters = receive_request(&names::dlq_topic("retries"), "retries");
    let (letters, ()) =
        tokio::join!(collect(&client, &from_letters, 1), assert_empty(&client, simple("retries"), 3_000));
    let origin = system(&letters[0]).dead_letter_queue.as_ref().unwrap();
    assert_eq!((&*origin.topic, &origin.message_id, &letters[0].body[..]), ("retries", &id, &b"poison"[..]));
    assert_ack(&client, "retries", &letters, Code::Ok).await;
    assert_eq!(stage.dead_letter_count("retries").await, 1);
    assert!(matches!(why(stage, "retries", &id).await.verdict, Verdict::DeadLetter { retries: 1, .. }));
}

async fn assert_retry_is_lag(stage: &Stage, name: &str) {
    let (topic, leader) = (names::pop_retry_topic(name, name), stage.group.leader_addr().await);
    let is_lag = |line: &str| {
        line.starts_with("rocketmq_consumer_lag_messages") && line.contains(&topic) && line.ends_with(" 1")
    };
    eventually("the retry to count as lag", WAIT_TIMEOUT, async || {
        let metrics = crate::backup::get(&stage.group.cluster, stage.leader, "/metrics").await.body;
        String::from_utf8_lossy(&metrics).lines().any(is_lag).then_some(())
    })
    .await;
    let stats = stage.admin.consume_stats_at(&leader, name, None).await.unwrap();
    assert!(stats.offset_table.keys().any(|queue| queue.topic == topic), "{stats:?}");
}

/// Receives the `expected` delivery and nothing else, and fails it.
async fn fail(client: &GrpcClient, name: &str, expected: (&str, i32)) {
    let messages = collect(client, &simple(name), 1).await;
    assert_eq!(deliveries(&messages), [expected]);
    assert_code(Some(&change(client, name, &messages[0], 0).await.0), Code::Ok);
}

/// Asserts the order of a group's dead letters, and how many times each was attempted.
async fn assert_letters(client: &GrpcClient, name: &str, expected: &[(&str, i32)]) {
    let request = receive_request(&names::dlq_topic(name), &format!("{name}_reader"));
    let letters = collect(client, &request, expected.len()).await;
    let attempts = deliveries(&letters).into_iter().map(|(body, attempt)| (body, attempt - 1));
    assert_eq!(attempts.collect::<Vec<_>>(), expected);
}

async fn a_failed_fifo_batch_is_retried_one_by_one(stage: &Stage) {
    let client = stage.prepare("batch", &["poison", "b", "c"]).await;
    stage.create_group("batch", true, 2).await;
    for message in collect(&client, &simple("batch"), 3).await {
        change(&client, "batch", &message, 0).await;
    }
    fail(&client, "batch", ("poison", 2)).await;
    fail(&client, "batch", ("poison", 3)).await;
    let mut rest = collect(&client, &polling(simple("batch"), 20_000), 2).await;
    assert_eq!(deliveries(&rest), [("b", 1), ("c", 1)]);

    // A push consumer reports the retries that it made on its own.
    rest[0].system_properties.as_mut().unwrap().delivery_attempt = Some(2);
    assert_eq!(dead_letter(&client, "batch", &rest[0]).await, Code::Ok);
    assert_letters(&client, "batch", &[("poison", 3), ("b", 2)]).await;
}

async fn a_fifo_group_without_retries_tries_every_message(stage: &Stage) {
    let client = stage.prepare("once", &["a", "b", "c"]).await;
    stage.create_group("once", true, 0).await;
    fail(&client, "once", ("a", 1)).await;
    fail(&client, "once", ("b", 1)).await;
    assert_eq!(deliveries(&collect(&client, &simple("once"), 1).await), [("c", 1)]);
    assert_letters(&client, "once", &[("a", 1), ("b", 1)]).await;

    let own = collect(&client, &receive_request(&names::dlq_topic("once"), "once"), 2).await;
    assert_eq!(dead_letter(&client, "once", &own[0]).await, Code::Ok);
    assert_eq!(stage.dead_letter_count("once").await, 2);
}

async fn retries_survive_a_change_to_fifo(stage: &Stage) {
    let client = stage.prepare("switched", &["failed"]).await;
    fail(&client, "switched", ("failed", 1)).await;
    stage.create_group("switched", true, 16).await;
    fail(&client, "switched", ("failed", 2)).await;
    let messages = collect(&client, &simple("switched"), 1).await;
    assert_eq!(deliveries(&messages), [("failed", 3)]);
    assert_ack(&client, "switched", &messages, Code::Ok).await;
    let id = &system(&messages[0]).message_id;
    assert!(matches!(why(stage, "switched", id).await.verdict, Verdict::Acknowledged { .. }));
}

async fn why(stage: &Stage, name: &str, id: &str) -> GroupAnswer {
    let request =
        WhyRequest { id: Some(id.to_owned()), group: Some(name.to_owned()), ..WhyRequest::default() };
    let mut response = stage.admin.why_at(&stage.group.leader_addr().await, &request).await.unwrap();
    response.messages.remove(0).groups.remove(0)
}

async fn tools_know_simple_consumers(stage: &Stage, name: &str, is_fifo: bool) {
    let client = stage.prepare(name, &["done", "failed"]).await;
    stage.create_group(name, is_fifo, 16).await;
    let mut telemetry = client.telemetry(consumer_settings(ClientType::SimpleConsumer, name, name)).await;
    telemetry.next().await.unwrap();
    let messages = collect(&client, &simple(name), 2).await;
    assert_ack(&client, name, &messages[..1], Code::Ok).await;
    let [done, failed] = [0, 1].map(|index| &system(&messages[index]).message_id);
    let is_online = async || (why(stage, name, done).await.members == Some(1)).then_some(());
    eventually("the leader to know the consumer", WAIT_TIMEOUT, is_online).await;
    assert!(matches!(why(stage, name, done).await.verdict, Verdict::Acknowledged { .. }));
    assert!(matches!(why(stage, name, failed).await.verdict, Verdict::Invisible { .. }));
    let (admin, leader) = (&stage.admin, stage.group.leader_addr().await);
    let stats = admin.consume_stats_at(&leader, name, Some(name)).await.unwrap().offset_table;
    assert_eq!(stats.values().map(|queue| queue.broker_offset - queue.consumer_offset).sum::<i64>(), 1);
    assert_eq!(stats.values().map(|queue| queue.pull_offset - queue.consumer_offset).sum::<i64>(), 1);

    assert_eq!(dead_letter(&client, name, &messages[1]).await, Code::Ok);
    let answer = why(stage, name, failed).await;
    assert!(matches!(answer.verdict, Verdict::DeadLetter { .. }), "{answer:?}");
    assert_eq!(answer.notes.contains(&Note::NoRetryReader), is_fifo);
    let ranges = admin.queue_ranges_at(&leader, &names::dlq_topic(name), TimeRange::ALL).await.unwrap();
    let mut letters = admin.browse_at(&leader, ranges, BrowseOrder::OldestFirst);
    let offsets = [letters.next_place().await.unwrap().unwrap().commitlog_offset];
    // A FIFO group reads no retry topic, so a copy there would be lost.
    for to_topic in if is_fifo { &[false, true][..] } else { &[false] } {
        let options = ResendOptions { to_topic: *to_topic, ..ResendOptions::default() };
        let result = admin.resend_dead_letters_at(&leader, name, &offsets, options).await.results.remove(0);
        assert_eq!(result.status == LetterStatus::Resent, *to_topic == is_fifo, "{result:?}");
    }
    assert_eq!(deliveries(&collect(&client, &simple(name), 1).await), [("failed", 1)]);
}

async fn renewal_keeps_the_first_handle(stage: &Stage, name: &str, is_fifo: bool) {
    let client = stage.prepare(name, &["slow", "abandoned"]).await;
    stage.create_group(name, is_fifo, 16).await;
    let stream = open_stream(&client, name).await;
    // A FIFO push consumer gets one message at a time.
    let messages = collect(&client, &push(name), if is_fifo { 1 } else { 2 }).await;
    let other = stage.connect(stage.leader, "other").await;
    assert_empty(&other, simple(name), 2 * LEASE_MS).await;
    assert_ack(&other, name, &messages[..1], Code::Ok).await;
    if is_fifo {
        collect(&client, &push(name), 1).await;
    }
    drop((client, stream));
    assert_eq!(deliveries(&collect(&other, &simple(name), 1).await), [("abandoned", 2)]);
}

async fn a_missed_response_is_not_renewed(stage: &Stage, name: &str) {
    let client = stage.prepare(name, &["a"]).await;
    stage.create_group(name, false, 16).await;
    let _stream = open_stream(&client, name).await;
    let repeated = ReceiveMessageRequest { attempt_id: Some("timed out".to_owned()), ..push(name) };
    for attempt in 1..=2 {
        assert_eq!(deliveries(&collect(&client, &repeated, 1).await), [("a", attempt)]);
    }
}

/// Go takes a new attempt id after a timeout.
#[tokio::test]
#[ignore = "slow"]
async fn a_response_is_given_up_if_the_next_receive_follows_its_deadline() {
    let stage = Stage::start_with_lease(ClusterOptions::new("grpc-late"), 1_000).await;
    let run = async |name: &str, is_fifo| {
        let client = stage.prepare(name, &["a"]).await;
        stage.create_group(name, is_fifo, 16).await;
        let _stream = open_stream(&client, name).await;
        collect(&client, &polling(push(name), 100), 1).await;
        // This outlasts the deadline of that receive.
        assert_empty(&stage.prepare("idle", &[]).await, simple("idle"), 3_200).await;
        let again = eventually("the redelivery", 2 * WAIT_TIMEOUT, async || {
            client.receive(&push(name)).await.messages.pop()
        })
        .await;
        assert_eq!(deliveries(&[again]), [("a", 2)]);
    };
    tokio::join!(run("late", false), run("late_fifo", true));
    stage.group.cluster.finish().await.unwrap();
}

async fn a_canceled_receive_uses_no_attempt(stage: &Stage) {
    let client = stage.prepare("canceled", &[]).await;
    let longest = Some(Duration::from_ms(12 * 3_600_000));
    let request =
        ReceiveMessageRequest { invisible_duration: longest, ..polling(simple("canceled"), 20_000) };
    let raw = client.raw.clone();
    let call = tokio::spawn(async move {
        raw.server_stream::<ReceiveMessageResponse>("ReceiveMessage", &request).await.unwrap().message().await
    });
    stage.wait_for_pop("canceled").await;
    call.abort();
    assert!(call.await.unwrap_err().is_cancelled());
    // A round trip, so that the node has seen the reset. The forwarded pop is still waiting.
    client.route("canceled").await;
    assert_code(client.send([message("canceled", "late")]).await.status.as_ref(), Code::Ok);
    assert_eq!(deliveries(&collect(&client, &simple("canceled"), 1).await), [("late", 1)]);
}

async fn a_client_that_shuts_down_uses_no_attempt(stage: &Stage) {
    let leaving = stage.prepare("leaving", &["cached", "busy"]).await;
    let staying = leaving.clone().with_header("x-mq-client-id", "staying");
    let one = ReceiveMessageRequest { batch_size: 1, ..push("leaving") };
    collect(&leaving, &one, 1).await;
    let busy = collect(&staying, &one, 1).await;
    terminate(&leaving, "leaving").await;
    assert_eq!(deliveries(&collect(&staying, &one, 1).await), [("cached", 1)]);
    assert_ack(&staying, "leaving", &busy, Code::Ok).await;
}
