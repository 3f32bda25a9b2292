//! SQL92 filters in configuration checks, heartbeats and long polls, and after a restart.

use protocol::{Command, RequestCode as code, ResponseCode};

use crate::support::*;

const WITH_SUBSCRIPTION: i32 = 4;
const SUSPEND: i32 = 2;
const LONG_MS: u64 = 25_000;

/// A consumer that filters `T` by SQL.
fn heartbeat(group: &str, sql: &str, version: i64) -> String {
    consumer_heartbeat("c", group, "T", sql, version).replace(r#""TAG""#, r#""SQL92""#)
}

/// A pull that uses the subscription from the group's heartbeat.
fn by_heartbeat(group: &str, offset: i64, version: i64) -> Command {
    pull(group, "T", 0, offset, 0, 0).with("subVersion", version).with("expressionType", "SQL92")
}

fn with_inline_filter(sql: &str) -> Command {
    pull("CG", "T", 0, 0, WITH_SUBSCRIPTION, 0).with("subscription", sql).with("expressionType", "SQL92")
}

fn check(kind: &str, expression: &str) -> Command {
    let subscription = format!(r#"{{"expressionType":"{kind}","subString":"{expression}","topic":"T"}}"#);
    let body = format!(r#"{{"clientId":"c","group":"CG","subscriptionData":{subscription}}}"#);
    Command::request(code::CHECK_CLIENT_CONFIG).with_body(body)
}

/// Sends messages `0..count`, each with properties for its number and its parity.
async fn send_numbers(peer: &Peer, count: i64) {
    for number in 0..count {
        let odd = number % 2 == 1;
        peer.send("T", 0, &format!("number\u{1}{number}\u{2}odd\u{1}{odd}\u{2}"), &number.to_string()).await;
    }
}

fn bodies(pulled: &PullResponse) -> Vec<String> {
    pulled.units().iter().map(|unit| String::from_utf8_lossy(unit.body).into_owned()).collect()
}

#[tokio::test]
async fn only_matching_messages_are_pulled() {
    let node = Node::start("").await;
    let peer = node.connect().await;
    peer.create_topic("T", 1, 6).await;
    send_numbers(&peer, 20).await;
    let response = PullResponse(
        peer.ok(with_inline_filter("number BETWEEN 5 AND 8 OR (odd = TRUE AND number > 16)")).await,
    );
    assert_eq!(
        (bodies(&response), response.number("nextBeginOffset")),
        (["5", "6", "7", "8", "17", "19"].map(String::from).to_vec(), 20)
    );
    let response = PullResponse(peer.call(with_inline_filter("number = 99")).await);
    assert_eq!(
        (response.0.code, response.number("nextBeginOffset")),
        (ResponseCode::PULL_RETRY_IMMEDIATELY, 20)
    );
    // A string property in a numeric comparison does not match, and the pull continues.
    peer.send("T", 0, "number\u{1}many\u{2}", "many").await;
    let response = PullResponse(peer.ok(with_inline_filter("number >= 19")).await);
    assert_eq!((bodies(&response), response.number("nextBeginOffset")), (vec!["19".to_owned()], 21));
    node.stop().await;
}

#[tokio::test]
async fn invalid_expressions_are_rejected_with_rocketmq_texts() {
    let node = Node::start("").await;
    let peer = node.connect().await;
    peer.create_topic("T", 1, 6).await;
    peer.ok(check("TAG", "||")).await;
    peer.ok(check("SQL92", "a > 5")).await;
    for (kind, bad, reason) in [
        ("SQL92", "a BETWEEN 9 AND 1", "Illegal values of between, left value(9)"),
        ("SQL92", "a >", "Encountered \"<EOF>\""),
        ("FORTH", "a 5 >", "unknown expression type FORTH"),
    ] {
        let response = peer.call(check(kind, bad)).await;
        assert_eq!(response.code, ResponseCode::SUBSCRIPTION_PARSE_FAILED);
        assert!(response.remark.unwrap().starts_with(reason), "{kind} {bad}");
    }
    let response = peer.call(with_inline_filter("a >")).await;
    assert_eq!(response.code, ResponseCode::SUBSCRIPTION_PARSE_FAILED);
    // A client that registers it anyway gets an error and no messages.
    peer.heartbeat(&heartbeat("CG", "a >", 7)).await;
    let response = peer.call(by_heartbeat("CG", 0, 7)).await;
    assert_eq!(response.code, ResponseCode::FILTER_DATA_NOT_EXIST);
    assert!(response.remark.unwrap().starts_with("The broker's consumer filter data is not exist!"));

    let node = node.restart("enablePropertyFilter=false").await;
    let peer = node.connect().await;
    let refusal = Some("The broker does not support consumer to filter message by SQL92");
    for rejected in [check("SQL92", "a > 5"), with_inline_filter("a > 5")] {
        let response = peer.call(rejected).await;
        assert_eq!((response.code, response.remark.as_deref()), (ResponseCode::SYSTEM_ERROR, refusal));
    }
    node.stop().await;
}

/// A group whose filter is unknown gets nothing, never everything.
#[tokio::test]
async fn a_filter_survives_a_restart_and_an_unknown_one_matches_nothing() {
    let node = Node::start("").await;
    within("the group's feature level, from which on it keeps filters", async {
        loop {
            let level = &json(node.http("/status", "").await.1.as_bytes())["featureLevel"];
            if level["group"] == level["build"] {
                return;
            }
        }
    })
    .await;
    let peer = node.connect().await;
    peer.create_topic("T", 1, 6).await;
    send_numbers(&peer, 10).await;
    peer.heartbeat(&heartbeat("CG", "number > 7", 7)).await;
    peer.heartbeat(&heartbeat("Left", "number > 7", 7)).await;
    peer.heartbeat(&consumer_heartbeat("c", "Left", "T", "*", 8)).await;
    peer.heartbeat(&heartbeat("Deleted", "number > 7", 7)).await;
    peer.ok(Command::request(code::DELETE_SUBSCRIPTIONGROUP).with("groupName", "Deleted")).await;

    // This node has not received a heartbeat yet.
    let node = node.restart("").await;
    let peer = node.connect().await;
    let response = PullResponse(peer.ok(by_heartbeat("CG", 0, 7)).await);
    assert_eq!(bodies(&response), ["8", "9"]);
    for (group, version, reason) in [
        ("CG", 8, "a newer subscription may want something else"),
        ("CG", 0, "a client without versions may have a newer one"),
        ("Left", 7, "the group filters by tags now"),
        ("Deleted", 7, "the group was deleted meanwhile"),
        ("New", 7, "it was never heard of"),
    ] {
        let mut response = peer.call(by_heartbeat(group, 0, version)).await;
        while response.code == ResponseCode::SERVICE_NOT_AVAILABLE {
            response = peer.call(by_heartbeat(group, 0, version)).await; // the first pull creates the group
        }
        assert_eq!(
            (response.code, response.body.len()),
            (ResponseCode::SUBSCRIPTION_NOT_EXIST, 0),
            "{group}: {reason}"
        );
    }
    // A live registration overrides the replicated filter.
    peer.heartbeat(&heartbeat("CG", "number = 3", 8)).await;
    let response = PullResponse(peer.ok(by_heartbeat("CG", 0, 8)).await);
    assert_eq!(bodies(&response), ["3"]);
    node.stop().await;
}

#[tokio::test]
async fn a_pull_waits_for_a_matching_message() {
    let node = Node::start("").await;
    let peer = node.connect().await;
    peer.create_topic("T", 1, 6).await;
    send_numbers(&peer, 3).await;
    peer.ok(with_inline_filter("odd = TRUE")).await; // creates the group, so that the next pull is held immediately
    let waiting = |offset, wait_ms| {
        pull("CG", "T", 0, offset, WITH_SUBSCRIPTION | SUSPEND, wait_ms)
            .with("subscription", "odd = TRUE")
            .with("expressionType", "SQL92")
    };
    let mut held = Box::pin(peer.call(waiting(3, LONG_MS)));
    for number in ["4", "6", "8"] {
        let response = step(&mut held).await;
        assert!(response.is_none(), "before {number}: {response:?}");
        peer.send("T", 0, "odd\u{1}false\u{2}", number).await;
    }
    peer.send("T", 0, "odd\u{1}true\u{2}", "9").await;
    let response = PullResponse(within("the message that fits", held).await);
    assert_eq!((bodies(&response), response.number("nextBeginOffset")), (vec!["9".to_owned()], 7));

    // On timeout, the next offset is past the messages that did not match.
    let mut held = Box::pin(peer.call(waiting(7, 1_000)));
    assert!(step(&mut held).await.is_none());
    peer.send("T", 0, "odd\u{1}false\u{2}", "10").await;
    let response = PullResponse(within("the end of its time", held).await);
    assert_eq!(
        (response.0.code, response.number("nextBeginOffset")),
        (ResponseCode::PULL_RETRY_IMMEDIATELY, 8)
    );
    node.stop().await;
}
