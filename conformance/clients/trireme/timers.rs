//! Checks of timer messages. Each must be delivered once and never early, even if the leader dies while it is
//! pending. A recalled message must not be delivered.

use std::collections::BTreeMap;
use std::error::Error;
use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use client::{Consume, ConsumeFrom, Message, Producer, PushConsumer, Recalled, ReceivedMessage};

use crate::odd::{Inbox, check, expect, wait_for};
use crate::{Options, Outcome, emit};

/// Number of messages that are pending when the leader is killed.
const COUNT: u64 = 60;
/// How long to wait before concluding that a message will not be delivered.
const GRACE: Duration = Duration::from_secs(2);

/// Runs all checks and prints the result of each.
pub async fn run(options: &Options) -> Outcome {
    let timers = Timers::new(options).await?;
    check("delays-and-times", timers.delays_and_times()).await;
    check("recall", timers.recall()).await;
    check("leader-killed-while-they-wait", timers.leader_killed()).await;
    timers.producer.shutdown().await;
    timers.consumer.shutdown().await;
    Ok(())
}

struct Timers {
    topic: String,
    producer: Producer,
    consumer: PushConsumer,
    inbox: Inbox,
}

#[expect(clippy::disallowed_methods, reason = "an application would read the system clock")]
fn now_ms() -> u64 {
    SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |since| since.as_millis() as u64)
}

impl Timers {
    async fn new(options: &Options) -> Result<Self, Box<dyn Error>> {
        let (config, group, topic) = (options.config(), options.text("group"), options.text("topic"));
        let producer = Producer::builder(format!("{group}-p"), &config)
            .send_timeout(Duration::from_secs(20))
            .start()
            .await?;
        // The first send creates the topic.
        producer.send(Message::new(&topic, "first 0")).await?;
        let inbox = Inbox::default();
        let sink = inbox.clone();
        let consumer = PushConsumer::builder(group, &config)
            .subscribe(&topic, "*")
            .consume_from(ConsumeFrom::First)
            .start(move |message: Arc<ReceivedMessage>| {
                sink.push(message);
                async { Consume::Success }
            })
            .await?;
        wait_for("the first message", || inbox.count() > 0).await?;
        Ok(Self { topic, producer, consumer, inbox })
    }

    /// Maps each body that starts with `prefix` to the store times of its deliveries. Bodies are `NAME DUE`.
    fn deliveries(&self, prefix: &str) -> BTreeMap<String, Vec<u64>> {
        let mut deliveries: BTreeMap<String, Vec<u64>> = BTreeMap::new();
        for message in self.inbox.all() {
            let body = String::from_utf8_lossy(&message.body).into_owned();
            if body.starts_with(prefix) {
                deliveries.entry(body).or_default().push(message.store_timestamp_ms.max(0) as u64);
            }
        }
        deliveries
    }

    /// Waits for `count` messages, and checks that each was delivered once and not before it was due.
    async fn expect_delivered(&self, prefix: &str, count: usize) -> Outcome {
        wait_for(&format!("{count} messages"), || self.deliveries(prefix).len() >= count).await?;
        for (body, stored_ms) in self.deliveries(prefix) {
            let due_ms: u64 = body.rsplit(' ').next().unwrap_or_default().parse()?;
            expect(stored_ms.len() == 1, format!("{body} came {} times", stored_ms.len()))?;
            expect(stored_ms[0] >= due_ms, format!("{body} came at {}", stored_ms[0]))?;
        }
        Ok(())
    }

    async fn delays_and_times(&self) -> Outcome {
        for n in 0..20 {
            let delay_ms = 100 + n % 7 * 400;
            let due_ms = now_ms() + delay_ms;
            let message = Message::new(&self.topic, format!("plain-{n} {due_ms}"));
            let message = match n % 2 {
                0 => message.with_delivery_at(due_ms),
                _ => message.with_delay(Duration::from_millis(delay_ms)),
            };
            self.producer.send(message).await?;
        }
        self.expect_delivered("plain-", 20).await
    }

    async fn recall(&self) -> Outcome {
        let delay = Duration::from_millis(1_500);
        let due_ms = now_ms() + delay.as_millis() as u64;
        let message = Message::new(&self.topic, format!("recalled {due_ms}")).with_delay(delay);
        let sent = self.producer.send(message).await?;
        let handle = sent.recall_handle.ok_or("the answer has no handle")?;
        let recalled = self.producer.recall(&self.topic, &handle).await?;
        expect(recalled == Recalled::Yes, "it was not recalled")?;
        let message = Message::new(&self.topic, format!("kept {due_ms}")).with_delay(delay);
        let late_handle =
            self.producer.send(message).await?.recall_handle.ok_or("the answer has no handle")?;
        self.expect_delivered("kept", 1).await?;
        expect(
            self.producer.recall(&self.topic, &late_handle).await? == Recalled::No,
            "recalled after it came",
        )?;
        tokio::time::sleep(GRACE).await;
        expect(self.deliveries("recalled").is_empty(), "it was recalled, and came")
    }

    async fn leader_killed(&self) -> Outcome {
        for n in 0..COUNT {
            let delay = Duration::from_millis(1_000 + n * 100);
            let due_ms = now_ms() + delay.as_millis() as u64;
            let message = Message::new(&self.topic, format!("killed-{n} {due_ms}")).with_delay(delay);
            self.producer.send(message).await?;
        }
        emit("KILL");
        self.expect_delivered("killed-", COUNT as usize).await?;
        tokio::time::sleep(GRACE).await;
        self.expect_delivered("killed-", COUNT as usize).await
    }
}
