//! Checks of SQL92 filters on message properties.

use std::collections::BTreeSet;
use std::error::Error;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use client::protocol::ResponseCode;
use client::{
    ClientConfig, Consume, ConsumeFrom, Message, Producer, PullConsumer, PushConsumer, ReceivedMessage,
    Selector,
};
use tokio::time::Instant;

use super::{Options, Outcome, RETRY_INTERVAL, emit, error_chain};

const SQL: &str = "city = '上海' AND (number BETWEEN 10 AND 19 OR number IN ('30', '31')) AND gone IS NULL";
const EXPECTED: [u64; 6] = [10, 12, 14, 16, 18, 30];
const TIMEOUT: Duration = Duration::from_secs(90);

type Numbers = BTreeSet<u64>;

struct Filters {
    config: ClientConfig,
    topic: String,
    group: String,
    producer: Producer,
}

/// Runs all checks and prints the result of each.
pub async fn run(options: &Options) -> Outcome {
    let (config, group) = (options.config(), options.text("group"));
    let producer = Producer::builder(format!("{group}-p"), options.config()).start().await?;
    let filters = Filters { config, topic: options.text("topic"), group, producer };
    emit("READY");
    check("sql", filters.sql()).await;
    check("sql-refused", filters.invalid_expression()).await;
    check("sql-pull", filters.pull()).await;
    check("sql-killed", filters.killed()).await;
    filters.producer.shutdown().await;
    Ok(())
}

async fn check(name: &str, work: impl Future<Output = Outcome>) {
    let result = work.await;
    emit(result.map_or_else(
        |error| format!("CHECK {name} {}", error_chain(&*error)),
        |()| format!("CHECK {name} ok"),
    ));
}

fn number_of(message: &ReceivedMessage) -> u64 {
    String::from_utf8_lossy(&message.body).parse().unwrap_or(u64::MAX)
}

impl Filters {
    /// Sends a message, retrying until it is acknowledged, since the group may have no leader.
    async fn send(&self, topic: &str, number: u64) -> Outcome {
        let city = if number.is_multiple_of(2) { "上海" } else { "杭州" };
        let deadline = Instant::now() + TIMEOUT;
        loop {
            let message = Message::new(topic, number.to_string())
                .with_property("city", city)
                .with_property("number", number.to_string());
            match self.producer.send(message).await {
                Ok(_) => return Ok(()),
                Err(error) if Instant::now() > deadline => return Err(error.into()),
                Err(_) => tokio::time::sleep(RETRY_INTERVAL).await,
            }
        }
    }

    async fn consumer(
        &self,
        name: &str,
        topic: &str,
        sql: &str,
    ) -> Result<(PushConsumer, Arc<Mutex<Numbers>>), client::ClientError> {
        let inbox = Arc::new(Mutex::new(Numbers::new()));
        let sink = inbox.clone();
        let consumer = PushConsumer::builder(format!("{}-{name}", self.group), self.config.clone())
            .subscribe(topic, Selector::sql(sql))
            .consume_from(ConsumeFrom::First)
            .start(move |message: Arc<ReceivedMessage>| {
                sink.lock().expect("nobody panics while it is held").insert(number_of(&message));
                async { Consume::Success }
            })
            .await?;
        Ok((consumer, inbox))
    }

    async fn sql(&self) -> Outcome {
        for number in 0..40 {
            self.send(&self.topic, number).await?;
        }
        let (consumer, inbox) = self.consumer("sql", &self.topic, SQL).await?;
        let result = wait_until_equal(&inbox, &EXPECTED.into()).await;
        consumer.shutdown().await;
        result
    }

    async fn invalid_expression(&self) -> Outcome {
        match self.consumer("refused", &self.topic, "number BETWEEN 9 AND 1").await {
            Err(error) if error.code() == Some(ResponseCode::SUBSCRIPTION_PARSE_FAILED) => Ok(()),
            Err(error) => Err(error.into()),
            Ok(_) => Err("it was taken".into()),
        }
    }

    async fn pull(&self) -> Outcome {
        let mut consumer = PullConsumer::builder(format!("{}-pull", self.group), self.config.clone())
            .wanted(Selector::sql(SQL))
            .consume_from(ConsumeFrom::First)
            .start()
            .await?;
        let queues = consumer.queues(&self.topic).await?;
        consumer.assign(queues).await?;
        let mut numbers = Numbers::new();
        let deadline = Instant::now() + TIMEOUT;
        while numbers.len() < EXPECTED.len() && Instant::now() < deadline {
            numbers.extend(consumer.poll(RETRY_INTERVAL).await?.iter().map(number_of));
        }
        consumer.shutdown().await;
        if numbers == EXPECTED.into() { Ok(()) } else { Err(format!("pulled {numbers:?}").into()) }
    }

    /// Kills the leader during the sends. The new leader must apply the same filter.
    async fn killed(&self) -> Outcome {
        let topic = format!("{}-killed", self.topic);
        self.send(&topic, 0).await?;
        let (consumer, inbox) = self.consumer("killed", &topic, "city = '上海' AND number >= 0").await?;
        for number in 1..600 {
            if number == 200 {
                emit("KILL");
            }
            self.send(&topic, number).await?;
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
        let result = wait_until_equal(&inbox, &(0..600).step_by(2).collect()).await;
        consumer.shutdown().await;
        result
    }
}

async fn wait_until_equal(inbox: &Mutex<Numbers>, expected: &Numbers) -> Result<(), Box<dyn Error>> {
    let deadline = Instant::now() + TIMEOUT;
    loop {
        let now = inbox.lock().expect("nobody panics while it is held").clone();
        if now == *expected {
            return Ok(());
        }
        if !now.is_subset(expected) || Instant::now() > deadline {
            return Err(format!("received {now:?}").into());
        }
        tokio::time::sleep(RETRY_INTERVAL).await;
    }
}
