//! The demo's load: a producer of numbered messages, and a reader that checks them against the log.
//!
//! Both are ordinary clients with the default retry policy, and take the same path as an application. They
//! exist only while the page is open.

use std::sync::Arc;
use std::time::Duration;

use client::protocol::ResponseCode;
use client::protocol::route::TopicConfig;
use client::{
    Admin, ClientConfig, ClientError, Message, MessageQueue, Producer, PullConsumer, PullOptions, PullStatus,
    SendStatus,
};
use parking_lot::Mutex;
use tokio::task::JoinSet;
use tokio::time::MissedTickBehavior;

use super::checker::SendOutcome;
use super::ledger::{Demand, Ledger, Problem};

/// The topic that the demo creates, with one queue.
pub(super) const TOPIC: &str = "TriremeDemo";
/// Sends per second.
pub(super) const RATE: u64 = 500;
const PRODUCER_GROUP: &str = "trireme_demo";
/// A system group, so reading creates no consumer group and shows no lag.
const READER_GROUP: &str = "TOOLS_CONSUMER";

const SEND_INTERVAL: Duration = Duration::from_micros(1_000_000 / RATE);
/// When the group stalls, sends stop at this many instead of piling up and flooding it afterwards.
const IN_FLIGHT_MAX: usize = 32;
/// A failed send occupies its slot for this long, which slows the producer down while sends are rejected.
const FAILURE_BACKOFF: Duration = Duration::from_millis(500);
/// The reader stays at least this far behind. The messages that were acknowledged just before a fault are the
/// ones at risk, and this way they are read from the next leader.
const READ_DELAY: Duration = Duration::from_secs(1);
const SETUP_RETRY_INTERVAL: Duration = Duration::from_secs(1);
const IDLE_POLL_INTERVAL: Duration = Duration::from_millis(100);

pub(super) struct Load {
    pub config: ClientConfig,
    pub cluster: String,
    pub queue: MessageQueue,
    /// Distinguishes the messages of this process from those that earlier runs left in the topic.
    pub run_id: u32,
    pub ledger: Arc<Mutex<Ledger>>,
}

impl Load {
    /// Runs the load whenever it is wanted. Never returns.
    pub(super) async fn run(self: Arc<Self>) {
        let mut has_position = false;
        loop {
            while self.demand() != Demand::Wanted {
                tokio::time::sleep(IDLE_POLL_INTERVAL).await;
            }
            if let Err(error) = self.run_session(&mut has_position).await {
                self.ledger.lock().send_problem = Some(Problem::from(&error));
                tokio::time::sleep(SETUP_RETRY_INTERVAL).await;
            }
        }
    }

    fn now(&self) -> Duration {
        self.config.platform.clock.monotonic()
    }

    fn demand(&self) -> Demand {
        self.ledger.lock().demand(self.now())
    }

    /// Sends and reads until the page is closed.
    async fn run_session(self: &Arc<Self>, has_position: &mut bool) -> Result<(), ClientError> {
        let mut reader = PullConsumer::builder(READER_GROUP, &self.config).start().await?;
        if !*has_position {
            self.create_topic().await?;
            let end = reader.max_offset(&self.queue).await?;
            self.ledger.lock().checker.seek(end);
            *has_position = true;
        }
        let producer = Arc::new(Producer::builder(PRODUCER_GROUP, &self.config).start().await?);
        self.ledger.lock().send_problem = None;
        tokio::select! {
            () = self.produce(&producer) => {}
            () = self.read(&reader) => {}
        }
        producer.shutdown().await;
        reader.shutdown().await;
        Ok(())
    }

    async fn create_topic(&self) -> Result<(), ClientError> {
        let topic = TopicConfig {
            topic_name: TOPIC.to_owned(),
            read_queue_nums: 1,
            write_queue_nums: 1,
            ..TopicConfig::default()
        };
        let admin = Admin::start(&self.config).await?;
        let created = admin.create_topic(&self.cluster, &topic).await;
        admin.shutdown().await;
        created
    }

    /// Sends at [`RATE`] until the page is closed, and then waits for the sends in flight.
    async fn produce(self: &Arc<Self>, producer: &Arc<Producer>) {
        let mut sends = JoinSet::new();
        let mut ticks = tokio::time::interval(SEND_INTERVAL);
        // Late ticks catch up, as far as the limit on sends in flight allows.
        ticks.set_missed_tick_behavior(MissedTickBehavior::Burst);
        loop {
            ticks.tick().await;
            while sends.try_join_next().is_some() {}
            let demand = self.demand();
            if demand == Demand::Wanted {
                let mut ledger = self.ledger.lock();
                ledger.meter.on_tick(self.now());
                if sends.len() < IN_FLIGHT_MAX
                    && let Some(number) = ledger.checker.begin_send()
                {
                    sends.spawn(Arc::clone(self).send(Arc::clone(producer), number));
                }
                continue;
            }
            self.ledger.lock().meter.on_stop(self.now());
            if demand == Demand::Unwatched && sends.is_empty() {
                return;
            }
            ticks.reset_after(IDLE_POLL_INTERVAL);
        }
    }

    async fn send(self: Arc<Self>, producer: Arc<Producer>, number: u64) {
        let message = Message::new(TOPIC, format!("{:08x} {number}", self.run_id));
        let result = producer.send_to(message, self.queue.clone()).await;
        let outcome = match &result {
            Ok(sent) if sent.status == SendStatus::Ok => SendOutcome::Acknowledged(sent.queue_offset),
            Err(error) if !error.is_unknown() => SendOutcome::Failed,
            _ => SendOutcome::Unknown,
        };
        {
            let mut ledger = self.ledger.lock();
            ledger.checker.end_send(number, outcome);
            ledger.send_problem = result.as_ref().err().map(|error| Problem::from(&*error.source));
            if matches!(outcome, SendOutcome::Acknowledged(_)) {
                ledger.meter.on_ack(self.now());
            }
        }
        if result.is_err() {
            tokio::time::sleep(FAILURE_BACKOFF).await;
        }
    }

    /// Reads the queue, [`READ_DELAY`] behind its end. Never returns.
    async fn read(&self, reader: &PullConsumer) {
        loop {
            let end = reader.max_offset(&self.queue).await;
            tokio::time::sleep(READ_DELAY).await;
            let result = match end {
                Ok(end) => self.read_to(reader, end).await,
                Err(error) => Err(error),
            };
            self.ledger.lock().read_problem = result.as_ref().err().map(Problem::from);
            if result.as_ref().is_err_and(is_topic_missing) {
                // If this fails, the next read fails too, and is reported.
                let _ = self.create_topic().await;
            }
        }
    }

    /// Reads up to the queue offset `end`. Pulls at least once, to notice if the queue has been replaced.
    async fn read_to(&self, reader: &PullConsumer, end: i64) -> Result<(), ClientError> {
        loop {
            let position = self.ledger.lock().checker.position();
            let messages_max = end.saturating_sub(position).clamp(1, 32) as i32;
            let options = PullOptions { messages_max, ..PullOptions::default() };
            let pulled = reader.pull(&self.queue, position, &options).await?;
            let checker = &mut self.ledger.lock().checker;
            match pulled.status {
                PullStatus::Found => {
                    let numbers = pulled.messages.iter().filter_map(|message| self.number_of(&message.body));
                    checker.on_read(numbers, pulled.next_offset);
                }
                _ if pulled.next_offset != position => checker.seek(pulled.next_offset),
                _ => return Ok(()),
            }
            if checker.position() >= end {
                return Ok(());
            }
        }
    }

    /// The number of a message, if this process sent it.
    fn number_of(&self, body: &[u8]) -> Option<u64> {
        let (run_id, number) = std::str::from_utf8(body).ok()?.split_once(' ')?;
        (u32::from_str_radix(run_id, 16) == Ok(self.run_id)).then(|| number.parse().ok())?
    }
}

fn is_topic_missing(error: &ClientError) -> bool {
    matches!(error, ClientError::NoRoute { .. }) || error.code() == Some(ResponseCode::TOPIC_NOT_EXIST)
}
