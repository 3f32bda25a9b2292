//! Popped messages: members of one group that have each message for a time, and say that it is done, or do not.

use std::sync::Arc;
use std::time::Duration;

use harness::raw_client::{Popped, RawClient};
use rand::Rng;
use rand::rngs::StdRng;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};

use super::apart;
use super::awaited::LOOK;
use super::clients::{Clients, Switches, failed, operate, pop_group_name, told_of, topic_name};
use super::poller::record_of;
use crate::history::{Facts, Function, Kind};

/// Messages a pop.
const COUNT: u32 = 8;
/// How long a pop may be held.
const HOLD: Duration = Duration::from_millis(300);
/// One of so many messages is left to come again.
const LEAVE_ONE_IN: u32 = 8;
/// One of so many is to come later, or sooner, and is done after that.
const LATER_ONE_IN: u32 = 8;
/// Such another time, in parts of the usual one.
const LATER_BY: std::ops::Range<f64> = 0.5..1.5;
/// How much later than when its time is over a message may come again.
const BACK_WITHIN: Duration = Duration::from_secs(5);
/// How long the last pops may take.
const FINISH_WITHIN: Duration = Duration::from_secs(60);

pub(super) fn start(clients: &Clients, switches: &Arc<Switches>, tasks: &mut JoinSet<()>) {
    for number in 0..clients.spec.concurrency {
        tasks.spawn(apart::send(clients.clone(), switches.clone(), number, Function::PopSend));
        for topic in 0..clients.spec.topics {
            let mut consumer = Consumer::new(clients, topic, number);
            let switches = switches.clone();
            tasks.spawn(async move {
                while !switches.stopped() {
                    consumer.turn().await;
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
            client: clients.client.for_group(&pop_group_name(&clients.tag)),
            topic: topic_name(&clients.tag, clients.spec.kind, topic),
            process: clients.recorder.new_process(),
            node: number % clients.size(),
            rng: clients.rng.rng(&format!("pop {topic} {number}")),
            clients: clients.clone(),
        }
    }

    /// One pop, and what becomes of its messages.
    async fn turn(&mut self) {
        if self.rng.random_ratio(1, 4) {
            self.node = self.rng.random_range(0..self.clients.size());
        }
        let Some(messages) = self.pop(false).await else {
            return sleep(LOOK).await;
        };
        for mut message in messages {
            if self.rng.random_ratio(1, LEAVE_ONE_IN) {
                continue;
            }
            if self.rng.random_ratio(1, LATER_ONE_IN) && !self.come_later(&mut message).await {
                continue;
            }
            self.ack(&message).await;
        }
    }

    /// `None` if the node did not answer. An answer without messages is the last one if it `may_be_last`.
    async fn pop(&mut self, may_be_last: bool) -> Option<Vec<Popped>> {
        let (addr, lease) = (self.clients.addr(self.node), self.clients.spec.lease.mean);
        let within = self.clients.spec.timeout.mean + HOLD;
        let client = self.client.clone();
        let mut messages = None;
        let asked = Facts {
            queue: Some(self.topic.as_str().into()),
            node: Some(self.clients.name(self.node)),
            from: Some(0),
            number: Some(lease.as_millis() as u64),
            ..Facts::default()
        };
        let topic = self.topic.clone();
        let work = async {
            match client.pop(&addr, &topic, COUNT, lease, HOLD, within).await {
                Ok(popped) => {
                    let records = popped.iter().map(|popped| record_of(&popped.message)).collect();
                    let done = may_be_last && popped.is_empty();
                    messages = Some(popped);
                    (Kind::Ok, Facts { records: Some(records), done, ..Facts::default() })
                }
                Err(error) => (Kind::Fail, failed(&format!("{error:#}"))),
            }
        };
        self.operate(Function::Pop, asked, work).await;
        messages
    }

    async fn ack(&mut self, message: &Popped) {
        let (client, addr) = (self.client.clone(), self.clients.addr(self.node));
        let within = self.clients.spec.timeout.mean;
        let work = async { told_of(client.ack(&addr, message, within).await) };
        let asked = self.about(message);
        // Unknown is as good: it may never come again.
        if self.operate(Function::PopAck, asked, work).await != Kind::Fail {
            let body = message.message.body.as_ref().ok();
            self.clients.awaited.came(body.map(|body| &*body.value).into_iter());
        }
    }

    /// Whether the message is still this member's, for another time.
    async fn come_later(&mut self, message: &mut Popped) -> bool {
        let (client, addr) = (self.client.clone(), self.clients.addr(self.node));
        let within = self.clients.spec.timeout.mean;
        let lease = self.clients.spec.lease.mean.mul_f64(self.rng.random_range(LATER_BY));
        let asked = Facts { number: Some(lease.as_millis() as u64), ..self.about(message) };
        let work = async { told_of(client.come_later(&addr, message, lease, within).await) };
        self.operate(Function::PopLater, asked, work).await == Kind::Ok
    }

    fn about(&self, message: &Popped) -> Facts {
        let body = message.message.body.as_ref().ok();
        Facts {
            queue: Some(self.topic.as_str().into()),
            attempt: body.map(|body| body.attempt.as_str().into()),
            node: Some(self.clients.name(self.node)),
            ..Facts::default()
        }
    }

    /// Takes down one operation; whoever does not get an answer becomes a new process, and asks another node.
    async fn operate(
        &mut self,
        function: Function,
        asked: Facts,
        work: impl Future<Output = (Kind, Facts)>,
    ) -> Kind {
        let kind = operate(&self.clients, self.process, function, asked, work).await;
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
        let deadline = Instant::now() + FINISH_WITHIN;
        let longest = clients.spec.lease.mean.mul_f64(LATER_BY.end);
        let mut quiet_from = Instant::now();
        while Instant::now() < deadline {
            let is_quiet = quiet_from.elapsed() > longest + BACK_WITHIN;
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
                    sleep(LOOK).await;
                    quiet_from = Instant::now();
                }
            }
        }
    }
}
