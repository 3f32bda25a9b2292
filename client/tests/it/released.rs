//! API compatibility: code that names every field and variant of the last release's option types must still compile.

use std::collections::BTreeMap;
use std::time::Duration;

use client::{
    ClientConfig, Decision, Message, MessageQueue, Outcome, PullOptions, QueueChoice, Recalled, RetryPolicy,
    Selector, SendOptions,
};

fn released_usage(
    decision: Decision,
    recalled: Recalled,
    outcome: Outcome,
) -> (SendOptions, PullOptions, u8) {
    let ClientConfig { namesrv: _, instance_name: _, platform, .. } = ClientConfig::new("127.0.0.1:9876");
    let _config = ClientConfig {
        namesrv: vec!["127.0.0.1:9876".to_owned()],
        instance_name: String::new(),
        connect_timeout: Duration::from_secs(3),
        call_timeout: Duration::from_secs(3),
        namesrv_timeout: Duration::from_secs(1),
        route_poll_interval: Duration::from_secs(30),
        heartbeat_interval: Duration::from_secs(30),
        platform,
    };
    let _message =
        Message { topic: "T".to_owned(), body: "body".into(), flag: 0, properties: BTreeMap::new() };
    let queue = MessageQueue { topic: "T".to_owned(), broker_name: "b".to_owned(), queue_id: 0 };
    let retry = RetryPolicy {
        deadline: Duration::from_secs(3),
        attempt_timeout: Duration::from_secs(1),
        retries_max: Some(0),
    };
    let number = match (decision, recalled, outcome) {
        (Decision::Commit, ..) => 1,
        (Decision::Rollback, ..) => 2,
        (Decision::Unknown, Recalled::Yes, Outcome::Failed) => 3,
        (Decision::Unknown, _, Outcome::Failed | Outcome::Unknown) => 4,
    };
    (
        SendOptions { queue: QueueChoice::Queue(queue), retry: Some(retry), via: None },
        PullOptions { wanted: Selector::sql("a > 1"), messages_max: 32, hold: Duration::ZERO, via: None },
        number,
    )
}

#[test]
fn code_for_the_last_release_compiles() {
    let (send, pull, number) = released_usage(Decision::Unknown, Recalled::Yes, Outcome::Failed);
    assert!(send.via.is_none() && pull.via.is_none());
    assert_eq!(number, 3);
}
