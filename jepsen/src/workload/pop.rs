//! The `pop` workload: members of one consumer group that pop messages, and then acknowledge or abandon them.

use std::sync::Arc;
use std::time::Duration;

use harness::raw_client::{PoppedMessage, RawClient};
use rand::Rng;
use rand::rngs::StdRng;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};

use super::clients::{Clients, Switches, completion_of, error_fields, pop_group_name, record_op, topic_name};
use super::outstanding::POLL_INTERVAL;
use super::poller::record_of;
use super::topic_sender;
use crate::history::{Fields, Function, Kind};

/// Messages per pop.
const POP_MESSAGES: u32 = 8;
/// How long the broker may hold a pop.
const POLL_TIME: Duration = Duration::from_millis(300);
/// One in this many messages is not acknowledged, and must be redelivered.
const ABANDON_ONE_IN: u32 = 8;
/// One in this many messages has its invisible time changed before it is acknowledged.
const CHANGE_ONE_IN: u32 = 8;
/// The changed invisible time, relative to the usual one.
const CHANGE_FACTOR: std::ops::Range<f64> = 0.5..1.5;
/// How long after its invisible time a message may be redelivered.
const REDELIVERY_TIMEOUT: Duration = Duration::from_secs(5);
const FINISH_TIMEOUT: Duration = Duration::from_secs(60);

pub(super) fn start(clients: &Clients, switches: &Arc<Switches>, tasks: &mut JoinSet<()>) {
    for number in 0..clients.spec.concurrency {
        tasks.spawn(topic_sender::send(clients.clone(), switches.clone(), number, Function::PopSend));
        for topic in 0..clients.spec.topics {
            let mut consumer = Consumer::new(clients, topic, number);
            let switches = switches.clone();
            tasks.spawn(async move {
                while !switches.is_stopped() {
                    consumer.consume().await;
                }
            });
        }
    }
}

/// One member of the consumer group, on one topic.
struct Consumer {
    clients: Clients,
    client: RawClient,
    topic: String,
    process: u64,
    node: usize,
    rng: StdRng,
}

impl Consumer {
    fn new(clients: &Clients, topic: usize, number: usize) -> Self {
        Self {
            client: clients.client.for_group(&pop_group_name(&clients.prefix)),
            topic: topic_name(&clients.prefix, clients.spec.kind, topic),
            process: clients.recorder.new_process(),
            node: number % clients.size(),
            rng: clients.rng.rng(&format!("pop {topic} {number}")),
            clients: clients.clone(),
        }
    }

    /// Pops once and handles the messages.
    async fn consume(&mut self) {
        if self.rng.random_ratio(1, 4) {
            self.node = self.clients.random_member(&mut self.rng);
        }
        let Some(messages) = self.pop(false).await else {
            return sleep(POLL_INTERVAL).await;
        };
        for mut message in messages {
            if self.rng.random_ratio(1, ABANDON_ONE_IN) {
                continue;
            }
            if self.rng.random_ratio(1, CHANGE_ONE_IN) && !self.change_invisible_time(&mut message).await {
                continue;
            }
            self.ack(&message).await;
        }
    }

    /// Returns `None` if the pop failed. With `may_be_last`, an empty response is recorded as the final one.
    async fn pop(&mut self, may_be_last: bool) -> Option<Vec<PoppedMessage>> {
        let (addr, lease) = (self.clients.addr(self.node), self.clients.spec.lease.mean);
        let timeout = self.clients.spec.timeout.mean + POLL_TIME;
        let client = self.client.clone();
        let mut messages = None;
        let request = Fields {
            queue: Some(self.topic.as_str().into()),
            node: Some(self.clients.name(self.node)),
            from: Some(0),
            number: Some(lease.as_millis() as u64),
            ..Fields::default()
        };
        let topic = self.topic.clone();
        let operation = async {
            match client.pop(&addr, &topic, POP_MESSAGES, lease, POLL_TIME, timeout).await {
                Ok(popped) => {
                    let records = popped.iter().map(|popped| record_of(&popped.message)).collect();
                    let done = may_be_last && popped.is_empty();
                    messages = Some(popped);
                    (Kind::Ok, Fields { records: Some(records), done, ..Fields::default() })
                }
                Err(error) => (Kind::Fail, error_fields(&format!("{error:#}"))),
            }
        };
        self.record_op(Function::Pop, request, operation).await;
        messages
    }

    async fn ack(&mut self, message: &PoppedMessage) {
        let (client, addr) = (self.client.clone(), self.clients.addr(self.node));
        let timeout = self.clients.spec.timeout.mean;
        let operation = async { completion_of(client.ack(&addr, message, timeout).await) };
        let request = self.message_fields(message);
        // After an unknown outcome, too, the message may never be redelivered.
        if self.record_op(Function::PopAck, request, operation).await != Kind::Fail {
            let body = message.message.body.as_ref().ok();
            self.clients.outstanding.remove_all(body.map(|body| &*body.value).into_iter());
        }
    }

    /// Returns whether the change succeeded.
    async fn change_invisible_time(&mut self, message: &mut PoppedMessage) -> bool {
        let (client, addr) = (self.client.clone(), self.clients.addr(self.node));
        let timeout = self.clients.spec.timeout.mean;
        let lease = self.clients.spec.lease.mean.mul_f64(self.rng.random_range(CHANGE_FACTOR));
        let request = Fields { number: Some(lease.as_millis() as u64), ..self.message_fields(message) };
        let operation =
            async { completion_of(client.change_invisible_time(&addr, message, lease, timeout).await) };
        self.record_op(Function::PopLater, request, operation).await == Kind::Ok
    }

    fn message_fields(&self, message: &PoppedMessage) -> Fields {
        let body = message.message.body.as_ref().ok();
        Fields {
            queue: Some(self.topic.as_str().into()),
            attempt: body.map(|body| body.attempt.as_str().into()),
            node: Some(self.clients.name(self.node)),
            ..Fields::default()
        }
    }

    /// Records one operation. An unknown outcome retires the process, and any failure moves the member to the
    /// next node.
    async fn record_op(
        &mut self,
        function: Function,
        request: Fields,
        operation: impl Future<Output = (Kind, Fields)>,
    ) -> Kind {
        let kind = record_op(&self.clients, self.process, function, request, operation).await;
        if kind == Kind::Info {
            self.process = self.clients.recorder.new_process();
        }
        if kind != Kind::Ok {
            self.node = self.clients.nodes.next_member(self.node);
        }
        kind
    }
}

/// Pops and acknowledges the remaining messages, until none has arrived for longer than the longest invisible
/// time.
pub async fn finish(clients: &Clients) {
    for topic in 0..clients.spec.topics {
        let mut consumer = Consumer::new(clients, topic, 0);
        let deadline = Instant::now() + FINISH_TIMEOUT;
        let longest = clients.spec.lease.mean.mul_f64(CHANGE_FACTOR.end);
        let mut quiet_from = Instant::now();
        while Instant::now() < deadline {
            let is_quiet = quiet_from.elapsed() > longest + REDELIVERY_TIMEOUT;
            match consumer.pop(is_quiet).await {
                Some(messages) if messages.is_empty() => {
                    if is_quiet {
                        break;
                    }
                }
                Some(messages) => {
                    for message in &messages {
                        consumer.ack(message).await;
                    }
                    quiet_from = Instant::now();
                }
                None => {
                    sleep(POLL_INTERVAL).await;
                    quiet_from = Instant::now();
                }
            }
        }
    }
}
