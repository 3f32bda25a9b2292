//! API compatibility: code written against earlier releases must still compile.
//!
//! Each function uses the API of one release, including all of its fields and variants. A change that breaks
//! one breaks users' programs.

use std::collections::BTreeMap;
use std::time::Duration;

use client::{
    ClientConfig, ClientError, Decision, Message, MessageQueue, Outcome, Producer, PullConsumer, PullOptions,
    QueueChoice, Recalled, RetryPolicy, Selector, SendOptions,
};

/// Written against 3afdf5b. Its field `PullOptions::expression` was renamed to `wanted`, and a field cannot
/// have an alias.
#[expect(deprecated, reason = "it uses the former names")]
async fn of_3afdf5b() -> Result<&'static str, ClientError> {
    let producer = Producer::builder("G", "127.0.0.1:9876").start().await?;
    let certainly_not_stored = match producer.send(Message::new("T", "body")).await {
        Err(error) if error.outcome == Outcome::NotDone => true,
        Err(error) => !matches!(error.outcome, Outcome::Unknown),
        Ok(_) => false,
    };
    let mut consumer =
        PullConsumer::builder("G", "127.0.0.1:9876").expression("TagA || TagB").start().await?;
    consumer.poll(Duration::ZERO).await?;
    Ok(if certainly_not_stored { "failed" } else { "unknown" })
}

/// Written against 765044d.
fn of_765044d(decision: Decision, recalled: Recalled, outcome: Outcome) -> (SendOptions, PullOptions, u8) {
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

#[tokio::test]
async fn deprecated_names_still_work() {
    #[expect(deprecated, reason = "it is the former name")]
    let not_done = Outcome::NotDone;
    assert_eq!(not_done, Outcome::Failed);
    #[expect(deprecated, reason = "it is the former name")]
    let refused = PullConsumer::builder("G", "127.0.0.1:1").expression("||").start().await;
    assert!(matches!(refused, Err(ClientError::Subscription { expression, .. }) if expression == "||"));
}

#[test]
fn code_for_earlier_releases_compiles() {
    drop(of_3afdf5b());
    let (send, pull, number) = of_765044d(Decision::Unknown, Recalled::Yes, Outcome::Failed);
    assert!(send.via.is_none() && pull.via.is_none());
    assert_eq!(number, 3);
}
