//! Popped messages: members of one group that have each message for a time, and say that it is done, or do not.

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

/// Messages a pop.
const POP_MESSAGES: u32 = 8;
/// How long a pop may be held.
const POLL_TIME: Duration = Duration::from_millis(300);
/// One of so many messages is left to come again.
const ABANDON_ONE_IN: u32 = 8;
/// One of so many is to come later, or sooner, and is done after that.
const CHANGE_ONE_IN: u32 = 8;
/// Such another time, in parts of the usual one.
const CHANGE_FACTOR: std::ops::Range<f64> = 0.5..1.5;
/// How much later than when its time is over a message may come again.
const REDELIVERY_TIMEOUT: Duration = Duration::from_secs(5);
/// How long the last pops may take.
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

/// One member of the group, at one topic.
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

    /// One pop, and what becomes of its messages.
    async fn consume(&mut self) {
        if self.rng.random_ratio(1, 4) {
            self.node = self.rng.random_range(0..self.clients.size());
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

    /// `None` if the node did not answer. An answer without messages is the last one if it `may_be_last`.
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
        // Unknown is as good: it may never come again.
        if self.record_op(Function::PopAck, request, operation).await != Kind::Fail {
            let body = message.message.body.as_ref().ok();
            self.clients.outstanding.remove_all(body.map(|body| &*body.value).into_iter());
        }
    }

    /// Whether the message is still this member's, for another time.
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

    /// Takes down one operation; whoever does not get an answer becomes a new process, and asks another node.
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
            self.node = (self.node + 1) % self.clients.size();
        }
        kind
    }
}

/// Takes what is left, until nothing has come for longer than a message can be somebody's.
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
