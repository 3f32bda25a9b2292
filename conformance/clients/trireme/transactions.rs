//! Checks of transactional messages.
//!
//! Of every four messages, one is committed immediately and one is rolled back. The other two are dropped
//! undecided, and on check-back one is committed and the other rolled back. A transaction that failed to
//! begin is rolled back on check-back.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use client::{
    Consume, ConsumeFrom, Decision, Message, Producer, PushConsumer, ReceivedMessage, TransactionProducer,
};
use tokio::time::{Instant, sleep};

use crate::{Options, Outcome, emit, error_chain};

const COUNT: u64 = 40;
const COUNT_WITH_KILL: u64 = 400;
const KILL_AT: u64 = 100;
const INTERVAL: Duration = Duration::from_millis(20);
const TIMEOUT: Duration = Duration::from_secs(90);
const TAG: &str = "transaction";
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// The numbers of the messages that were begun, checked back and received.
#[derive(Default)]
struct History {
    begun: BTreeSet<u64>,
    checked_back: BTreeSet<u64>,
    /// The queue IDs and queue offsets at which each message was received.
    received: BTreeMap<u64, BTreeSet<(i32, i64)>>,
}

#[derive(Clone, Default)]
struct Ledger(Arc<Mutex<History>>);

impl Ledger {
    fn history(&self) -> MutexGuard<'_, History> {
        self.0.lock().expect("nobody panics while it is held")
    }

    async fn wait_for(&self, what: &str, condition: impl Fn(&History) -> bool) -> Outcome {
        let deadline = Instant::now() + TIMEOUT;
        while !condition(&self.history()) {
            if Instant::now() > deadline {
                return Err(format!("waited {} s for {what}", TIMEOUT.as_secs()).into());
            }
            sleep(POLL_INTERVAL).await;
        }
        Ok(())
    }

    /// Waits until every committed message has arrived and every undecided one has been checked back.
    async fn wait_until_settled(&self, first: u64, end: u64) -> Outcome {
        let begun = |keep: fn(u64) -> bool| -> BTreeSet<u64> {
            self.history().begun.range(first..end).copied().filter(|number| keep(*number)).collect()
        };
        let (committed, later) = (begun(is_committed), begun(is_decided_later));
        self.wait_for("questions", |history| later.is_subset(&history.checked_back)).await?;
        self.wait_for("committed messages", |history| {
            committed.iter().all(|number| history.received.contains_key(number))
        })
        .await?;
        let history = self.history();
        let is_valid = |number: &u64, positions: &BTreeSet<_>| {
            history.begun.contains(number) && is_committed(*number) && positions.len() == 1
        };
        match history.received.iter().find(|(number, positions)| !is_valid(number, positions)) {
            Some((number, positions)) => {
                Err(format!("{number} is doubled, or rolled back and received: {positions:?}").into())
            }
            None => Ok(()),
        }
    }
}

fn is_committed(number: u64) -> bool {
    number.is_multiple_of(2)
}

fn is_decided_later(number: u64) -> bool {
    number % 4 >= 2
}

fn number_of(message: &ReceivedMessage) -> u64 {
    message.property("number").and_then(|number| number.parse().ok()).unwrap_or(u64::MAX)
}

/// Runs both checks and prints the result of each.
pub async fn run(options: &Options) -> Outcome {
    let (config, topic, group) = (options.config(), options.text("topic"), options.text("group"));
    let ledger = Ledger::default();
    let checker = ledger.clone();
    let producer = Producer::builder(format!("{group}-p"), &config)
        .retries(0)
        .send_timeout(Duration::from_secs(10))
        .start_transactional(move |message: ReceivedMessage| {
            let number = number_of(&message);
            let mut history = checker.history();
            history.checked_back.insert(number);
            let commits = history.begun.contains(&number) && is_committed(number);
            async move { if commits { Decision::Commit } else { Decision::Rollback } }
        })
        .await?;
    let received = ledger.clone();
    let consumer = PushConsumer::builder(&group, &config)
        .subscribe(&topic, TAG)
        .consume_from(ConsumeFrom::First)
        .start(move |message: Arc<ReceivedMessage>| {
            let position = (message.queue.queue_id, message.queue_offset);
            received.history().received.entry(number_of(&message)).or_default().insert(position);
            async { Consume::Success }
        })
        .await?;
    emit("READY");
    // Create the topic.
    producer.producer().send(Message::new(&topic, "first")).await?;
    for (name, first, count) in
        [("commit-rollback-and-questions", 0, COUNT), ("leader-killed", COUNT, COUNT_WITH_KILL)]
    {
        let result = rounds(&producer, &topic, &ledger, first, count).await;
        emit(result.map_or_else(
            |error| format!("CHECK {name} {}", error_chain(&*error)),
            |()| format!("CHECK {name} ok"),
        ));
    }
    producer.shutdown().await;
    consumer.shutdown().await;
    Ok(())
}

async fn rounds(
    producer: &TransactionProducer,
    topic: &str,
    ledger: &Ledger,
    first: u64,
    count: u64,
) -> Outcome {
    for number in first..first + count {
        if number == COUNT + KILL_AT {
            emit("KILL");
        }
        let message = Message::new(topic, format!("事务 {number}"))
            .with_tag(TAG)
            .with_property("number", number.to_string());
        // If an outage makes `begin` or the decision fail, a check-back resolves the transaction.
        if let Ok(transaction) = producer.begin(message).await {
            ledger.history().begun.insert(number);
            let _ = match (is_decided_later(number), is_committed(number)) {
                (true, _) => Ok(()),
                (false, true) => transaction.commit().await,
                (false, false) => transaction.rollback().await,
            };
        }
        sleep(INTERVAL).await;
    }
    let begun = ledger.history().begun.range(first..first + count).count() as u64;
    if begun <= count / 2 {
        return Err(format!("only {begun} were begun").into());
    }
    ledger.wait_until_settled(first, first + count).await
}
