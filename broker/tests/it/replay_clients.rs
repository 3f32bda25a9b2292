//! Replays requests recorded from real clients in five languages.
//!
//! The exact responses depend on the state of the recorded broker, so only their kind is compared. A request
//! that succeeded must still succeed if the node knows its topic and group, and no request code may be
//! unknown.

use std::collections::BTreeSet;

use protocol::{RequestCode as code, ResponseCode};

use crate::recording::{Recording, recording};
use crate::support::*;

/// Request codes of unsupported features.
const UNSUPPORTED: [i32; 8] = [
    code::SEND_REPLY_MESSAGE,
    code::SEND_REPLY_MESSAGE_V2,
    code::RECALL_MESSAGE,
    // Internal to RocketMQ's own brokers.
    code::GET_TIMER_CHECK_POINT,
    code::GET_TIMER_METRICS,
    code::EXCHANGE_BROKER_HA_INFO,
    code::GET_BROKER_EPOCH_CACHE,
    code::RESET_MASTER_FLUSH_OFFSET,
];

fn topic_of(request: &protocol::Command) -> Option<&str> {
    let name =
        if matches!(request.code, code::SEND_MESSAGE_V2 | code::SEND_BATCH_MESSAGE) { "b" } else { "topic" };
    request.ext.get(name)
}

async fn replay(recording: Recording) -> (usize, Vec<String>) {
    let node = Node::start("").await;
    let peer = node.connect().await;
    let exchanges: Vec<_> = recording.requests.iter().collect();
    let topics: BTreeSet<&str> = exchanges
        .iter()
        .filter(|(_, response)| {
            response.as_ref().is_none_or(|response| response.code != ResponseCode::TOPIC_NOT_EXIST)
        })
        .filter_map(|(request, _)| topic_of(&request.command))
        .collect();
    for topic in topics {
        // System topics already exist, and invalid names are rejected.
        peer.call(create_topic(topic, 8, 6)).await;
    }
    let (mut complaints, mut replayed) = (Vec::new(), 0);
    for (request, expected) in exchanges {
        let mut command = request.command.clone();
        if UNSUPPORTED.contains(&command.code) {
            continue;
        }
        replayed += 1;
        if command.is_oneway() {
            peer.connection.oneway(command).unwrap();
            continue;
        }
        if matches!(command.code, code::PULL_MESSAGE | code::LITE_PULL_MESSAGE) {
            command.ext.insert("suspendTimeoutMillis", "0");
        }
        if matches!(command.code, code::POP_MESSAGE | code::NOTIFICATION) {
            command.ext.insert("pollTime", "0");
        }
        let actual = peer.call(command.clone()).await;
        let context = format!("{} {}: {} {:?}", request.id, request.scenario, actual.code, actual.remark);
        let Some(expected) = expected else { continue };
        let unsupported = actual.code == ResponseCode::REQUEST_CODE_NOT_SUPPORTED;
        if unsupported != (expected.code == ResponseCode::REQUEST_CODE_NOT_SUPPORTED) {
            complaints.push(format!("{context}: code {} is not supported", command.code));
        }
        // Only these depend on the request alone.
        let alone = [
            code::SEND_MESSAGE,
            code::SEND_MESSAGE_V2,
            code::SEND_BATCH_MESSAGE,
            code::HEART_BEAT,
            code::UNREGISTER_CLIENT,
            code::GET_MAX_OFFSET,
            code::GET_MIN_OFFSET,
            code::SEARCH_OFFSET_BY_TIMESTAMP,
            code::LOCK_BATCH_MQ,
            code::UNLOCK_BATCH_MQ,
            code::UPDATE_AND_CREATE_SUBSCRIPTIONGROUP,
            code::GET_ALL_TOPIC_CONFIG,
            code::GET_ALL_SUBSCRIPTIONGROUP_CONFIG,
            code::GET_BROKER_RUNTIME_INFO,
            code::GET_BROKER_CONFIG,
            code::DELETE_SUBSCRIPTIONGROUP,
        ];
        let not_built = actual.remark.as_deref().is_some_and(|remark| remark.contains("queue.type"));
        if alone.contains(&command.code) && expected.code == 0 && actual.code != 0 && !not_built {
            complaints.push(format!("{context}, recorded 0"));
        }
        if expected.encoding != actual.encoding {
            complaints.push(format!("{context}: answered in another encoding"));
        }
    }
    node.stop().await;
    (replayed, complaints)
}

macro_rules! understands {
    ($($name:ident: $file:literal, $least:literal;)+) => {$(
        #[tokio::test]
        async fn $name() {
            let (replayed, complaints) = replay(recording!($file)).await;
            assert!(replayed >= $least, "only {replayed} were replayed");
            assert!(complaints.is_empty(), "{}", complaints.join("\n"));
        }
    )+};
}

understands! {
    go_client: "client-go-4.5.2-broker-5.3.3", 15;
    older_cpp_client: "client-cpp-3.1.8-broker-5.3.3", 10;
    newer_cpp_client: "client-cpp-4.6.0-broker-5.3.3", 10;
    node_client: "client-java-3.4.9-broker-5.3.3", 8;
    java_4_9_7_client: "client-java-4.9.7-broker-5.3.3", 60;
    java_5_3_3_client: "client-java-5.3.3-broker-5.3.3", 80;
    java_5_3_3_client_with_binary_headers: "client-java-5.3.3-broker-5.3.3-binary", 70;
}
