//! Transactions: of four messages one is committed at once, one rolled back, and two are dropped without a
//! decision, which are committed and rolled back when the broker asks. What was never begun is rolled back
//! when it is asked about.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use client::{
    Consume, ConsumeFrom, Decision, Message, Producer, PushConsumer, ReceivedMessage, TransactionProducer,
};
use tokio::time::{Instant, sleep};

use crate::{Done, Options, say, told};

const COUNT: u64 = 40;
const COUNT_WITH_KILL: u64 = 400;
const KILL_AT: u64 = 100;
const INTERVAL: Duration = Duration::from_millis(20);
const WITHIN: Duration = Duration::from_secs(90);
const TAG: &str = "transaction";
const LOOK_EVERY: Duration = Duration::from_millis(50);

/// What this program did, and what it was told.
#[derive(Default)]
struct Books {
    begun: BTreeSet<u64>,
    asked: BTreeSet<u64>,
    /// The places at which each was received.
    received: BTreeMap<u64, BTreeSet<(i32, i64)>>,
}

#[derive(Clone, Default)]
struct Ledger(Arc<Mutex<Books>>);

impl Ledger {
    fn books(&self) -> MutexGuard<'_, Books> {
        self.0.lock().expect("nobody panics while it is held")
    }

    async fn wait_for(&self, what: &str, is_there: impl Fn(&Books) -> bool) -> Done {
        let deadline = Instant::now() + WITHIN;
        while !is_there(&self.books()) {
            if Instant::now() > deadline {
                return Err(format!("waited {} s for {what}", WITHIN.as_secs()).into());
            }
            sleep(LOOK_EVERY).await;
        }
        Ok(())
    }

    /// Returns once everything has come that was committed, and everything was asked about that was not
    /// decided.
    async fn settled(&self, first: u64, end: u64) -> Done {
        let begun = |keep: fn(u64) -> bool| -> BTreeSet<u64> {
            self.books().begun.range(first..end).copied().filter(|number| keep(*number)).collect()
        };
        let (committed, later) = (begun(is_committed), begun(is_decided_later));
        self.wait_for("questions", |books| later.is_subset(&books.asked)).await?;
        self.wait_for("committed messages", |books| {
            committed.iter().all(|number| books.received.contains_key(number))
        })
        .await?;
        let books = self.books();
        let is_right = |number: &u64, places: &BTreeSet<_>| {
            books.begun.contains(number) && is_committed(*number) && places.len() == 1
        };
        match books.received.iter().find(|(number, places)| !is_right(number, places)) {
            Some((number, places)) => {
                Err(format!("{number} is doubled, or rolled back and received: {places:?}").into())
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

/// Runs both checks and says what came of each.
pub async fn run(options: &Options) -> Done {
    let (config, topic, group) = (options.config(), options.text("topic"), options.text("group"));
    let ledger = Ledger::default();
    let asked = ledger.clone();
    let producer = Producer::builder(format!("{group}-p"), &config)
        .retries(0)
        .send_timeout(Duration::from_secs(10))
        .start_transactional(move |message: ReceivedMessage| {
            let number = number_of(&message);
            let mut books = asked.books();
            books.asked.insert(number);
            let commits = books.begun.contains(&number) && is_committed(number);
            async move { if commits { Decision::Commit } else { Decision::Rollback } }
        })
        .await?;
    let received = ledger.clone();
    let consumer = PushConsumer::builder(&group, &config)
        .subscribe(&topic, TAG)
        .consume_from(ConsumeFrom::First)
        .start(move |message: Arc<ReceivedMessage>| {
            let place = (message.queue.queue_id, message.queue_offset);
            received.books().received.entry(number_of(&message)).or_default().insert(place);
            async { Consume::Success }
        })
        .await?;
    say("READY");
    // Makes the topic.
    producer.producer().send(Message::new(&topic, "first")).await?;
    for (name, first, count) in
        [("commit-rollback-and-questions", 0, COUNT), ("leader-killed", COUNT, COUNT_WITH_KILL)]
    {
        let came = rounds(&producer, &topic, &ledger, first, count).await;
        say(came
            .map_or_else(|error| format!("CHECK {name} {}", told(&*error)), |()| format!("CHECK {name} ok")));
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
) -> Done {
    for number in first..first + count {
        if number == COUNT + KILL_AT {
            say("KILL");
        }
        let message = Message::new(topic, format!("事务 {number}"))
            .with_tag(TAG)
            .with_property("number", number.to_string());
        // What is not begun, or not heard of, in an outage is asked about.
        if let Ok(transaction) = producer.begin(message).await {
            ledger.books().begun.insert(number);
            let _ = match (is_decided_later(number), is_committed(number)) {
                (true, _) => Ok(()),
                (false, true) => transaction.commit().await,
                (false, false) => transaction.rollback().await,
            };
        }
        sleep(INTERVAL).await;
    }
    let begun = ledger.books().begun.range(first..first + count).count() as u64;
    if begun <= count / 2 {
        return Err(format!("only {begun} were begun").into());
    }
    ledger.settled(first, first + count).await
}
