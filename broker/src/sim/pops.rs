//! Consumers that pop in a simulated group: what they had acknowledged never comes again, nothing comes
//! before its time, and in the end every message was acknowledged.

use std::time::Duration;

use platform::sim::Trace;
use platform::{RngSource, SeededRng, watch};
use protocol::command::pop::{
    AckRequest, ChangeInvisibleRequest, ChangeInvisibleResponse, PopRequest, PopResponse,
};
use protocol::message::{self, MessageView, properties};
use protocol::pop::{Handle, Origin, Parts};
use protocol::{Command, RequestCode as request, ResponseCode as code};
use rand::Rng;
use rand::rngs::StdRng;
use remoting::{Client as Remoting, ClientConfig};
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep};

use super::clients::{self, TOPIC};
use super::ledger::{INVISIBLE_MS, Ledger};
use super::machine::addr;
use super::world::{COUNT, LOOK, RECOVERY_TIME_MAX, World};

/// All pop as one group.
const GROUP: &str = "Poppers";
/// For which some ask instead.
const CHANGED_MS: i64 = 4_000;
/// A pop waits so long for a message.
const POLL_MS: i64 = 400;
/// An answer is given up after so long.
const PATIENCE: Duration = Duration::from_secs(4);
/// The longest time between two requests of a consumer, in milliseconds.
const PAUSE_MS_MAX: u64 = 40;

/// One consumer.
pub struct Popper {
    pub name: String,
    pub remoting: Remoting,
    pub brokers: Vec<String>,
    pub ledger: Ledger,
    pub trace: Trace,
    pub rng: StdRng,
    /// From then on it is done with every message at once, and goes on until all are.
    pub is_over: watch::Receiver<bool>,
}

/// A message that a consumer was given.
struct Popped {
    value: String,
    topic: String,
    queue_id: i32,
    offset: i64,
    handle: Handle,
}

impl Popper {
    /// Pops until everything that was sent is acknowledged.
    pub async fn run(mut self) {
        let mut at = 0;
        while !*self.is_over.borrow() || self.ledger.unpopped().is_some() {
            let begun = Instant::now();
            match self.pop(at).await {
                Some(messages) => {
                    for message in messages {
                        tracing::trace!(
                            name = self.name,
                            message.value,
                            message.topic,
                            message.offset,
                            "popped"
                        );
                        self.ledger.popped(&message.value, message.handle.pop_ms, begun);
                        self.consume(at, message).await;
                    }
                }
                None => at = self.rng.random_range(0..self.brokers.len()),
            }
            sleep(Duration::from_millis(self.rng.random_range(0..=PAUSE_MS_MAX))).await;
        }
        self.remoting.shutdown().await;
    }

    async fn ask(&mut self, at: usize, what: &str, request: Command) -> Option<Command> {
        let answer = self.remoting.call(&self.brokers[at], request, PATIENCE).await;
        let told = match &answer {
            Ok(answer) => format!("{what} {} {:?} {:?}", answer.code, answer.remark, answer.ext),
            Err(error) => format!("{what} {error}"),
        };
        tracing::trace!(name = self.name, broker = at + 1, "{told}");
        self.trace.record(&self.name, told.as_bytes());
        answer.ok()
    }

    /// `None` if somebody else should be asked.
    async fn pop(&mut self, at: usize) -> Option<Vec<Popped>> {
        let asked = PopRequest {
            consumer_group: GROUP.into(),
            topic: TOPIC.into(),
            queue_id: -1,
            max_msg_nums: self.rng.random_range(1..=16),
            invisible_ms: INVISIBLE_MS,
            poll_ms: POLL_MS,
            ..PopRequest::default()
        };
        let answer = self.ask(at, "pop", Command::request(request::POP_MESSAGE).with_header(&asked)).await?;
        match answer.code {
            code::SUCCESS => Some(Self::read(&answer)),
            code::POLLING_TIMEOUT => Some(Vec::new()),
            _ => None,
        }
    }

    fn read(answer: &Command) -> Vec<Popped> {
        let header = PopResponse::read(answer).unwrap();
        let parts = Parts::read(header.start_offsets.as_deref().unwrap(), header.offsets.as_deref().unwrap());
        let units = message::walk(&answer.body).map(|unit| message::parse(unit.unwrap()).unwrap());
        let popped = |view: MessageView<'_>| {
            let value = clients::read(view.unit).unwrap().1;
            let handle = view.property(properties::POP_CK).map_or_else(
                || Handle {
                    start_offset: parts.0[&(Origin::Topic, view.queue_id)].start_offset,
                    pop_ms: header.pop_ms,
                    invisible_ms: header.invisible_ms,
                    revive_queue_id: header.revive_queue_id,
                    origin: Origin::Topic,
                    broker_name: "broker-a".into(),
                    queue_id: view.queue_id,
                    offset: Some(view.queue_offset),
                },
                |handle| handle.parse().unwrap(),
            );
            let topic = handle.origin.real_topic(GROUP, TOPIC);
            Popped { value, topic, queue_id: view.queue_id, offset: view.queue_offset, handle }
        };
        units.map(popped).collect()
    }

    /// Mostly it is done at once; now and then it is slow, wants more time, or forgets about it.
    async fn consume(&mut self, at: usize, mut message: Popped) {
        if !*self.is_over.borrow() {
            match self.rng.random_range(0..12) {
                0 => return,
                1 => sleep(Duration::from_millis(self.rng.random_range(0..2 * INVISIBLE_MS as u64))).await,
                2 if !self.change(at, &mut message).await => return,
                _ => {}
            }
        }
        let asked = AckRequest {
            consumer_group: GROUP.into(),
            topic: message.topic,
            queue_id: message.queue_id,
            offset: message.offset,
            handle: message.handle.to_string(),
        };
        let what = format!("ack {}", message.value);
        let answer = self.ask(at, &what, Command::request(request::ACK_MESSAGE).with_header(&asked)).await;
        match answer.map(|answer| answer.code) {
            Some(code::SUCCESS) => self.ledger.pop_acknowledged(&message.value),
            Some(code::NO_MESSAGE) => {}
            _ => self.ledger.perhaps_acknowledged(&message.value),
        }
    }

    /// Whether the consumer has the message for another time now.
    async fn change(&mut self, at: usize, message: &mut Popped) -> bool {
        let asked = ChangeInvisibleRequest {
            consumer_group: GROUP.into(),
            topic: message.topic.clone(),
            queue_id: message.queue_id,
            handle: message.handle.to_string(),
            offset: message.offset,
            invisible_ms: CHANGED_MS,
            suspend: false,
        };
        let what = format!("change {}", message.value);
        let change = Command::request(request::CHANGE_MESSAGE_INVISIBLETIME).with_header(&asked);
        let answer = self.ask(at, &what, change).await;
        let Some(answer) = answer.filter(|answer| answer.code == code::SUCCESS) else { return false };
        message.handle.pop_ms = ChangeInvisibleResponse::read(&answer).unwrap().pop_ms;
        true
    }
}

impl World {
    /// Starts consumers that pop.
    pub fn start_poppers(&self, count: u64) -> (watch::Sender<bool>, Vec<JoinHandle<()>>) {
        let (over, is_over) = watch::channel(false);
        let poppers = (0..count).map(|number| {
            let name = format!("p{number}");
            let popper = Popper {
                rng: SeededRng(self.seed).rng(&name),
                name,
                remoting: Remoting::new(self.client_platform(10 + number), ClientConfig::default(), None),
                brokers: (1..=COUNT).map(addr).collect(),
                ledger: self.ledger.clone(),
                trace: self.trace.clone(),
                is_over: is_over.clone(),
            };
            tokio::spawn(popper.run())
        });
        (over, poppers.collect())
    }

    /// They end when nothing is left that somebody was told is stored.
    pub async fn end_poppers(&mut self, poppers: Vec<JoinHandle<()>>) {
        let deadline = Instant::now() + RECOVERY_TIME_MAX;
        while !poppers.iter().all(JoinHandle::is_finished) {
            // A cut of the power may still be to come.
            self.look().await;
            for id in 1..=COUNT {
                if self.machines[&id].running.is_none() {
                    self.start(id).await;
                }
            }
            if !self.ledger.violations().is_empty() || Instant::now() > deadline {
                break;
            }
            sleep(LOOK).await;
        }
        if let Some(left) = self.ledger.unpopped().filter(|_| Instant::now() > deadline) {
            self.ledger
                .violation(format!("{left} is stored, and was not popped within {RECOVERY_TIME_MAX:?}"));
        }
        poppers.iter().for_each(JoinHandle::abort);
    }
}
