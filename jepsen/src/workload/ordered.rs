//! Consumers in order: members of one group that lock queues of `log`, say how far the group is, and hand the queues on.
//!
//! Some stand still for longer than their lock holds, and go on as if it were theirs. Others go away without a word.

use std::sync::Arc;
use std::time::Duration;

use harness::outcome::Outcome;
use harness::raw_client::{Member, Queue, RawClient};
use rand::Rng;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use serde_json::Value;
use tokio::task::JoinSet;
use tokio::time::{Instant, MissedTickBehavior, interval, sleep};

use super::clients::{Clients, Switches, every, failed, operate, told_of};
use crate::history::{Facts, Function, Kind};

/// Brokers hear of a member so often.
const ANNOUNCE: Duration = Duration::from_secs(1);
/// How often a member that knows no route yet asks for it.
const ASK_AGAIN: Duration = Duration::from_millis(100);
/// Of so many turns at a queue one is slept through: the member goes on after its lock has run out.
const SLEEP_ONE_IN: u32 = 6;
/// Of so many turns one ends without the lock being given back.
const LEAVE_ONE_IN: u32 = 4;
/// Most steps of a turn.
const STEPS_MAX: u32 = 12;

/// One member while it runs.
struct Consumer {
    clients: Clients,
    switches: Arc<Switches>,
    member: Member,
    process: u64,
    node: usize,
    rng: StdRng,
    every: Duration,
}

pub(super) fn start(clients: &Clients, switches: &Arc<Switches>, tasks: &mut JoinSet<()>) {
    for number in 0..clients.spec.concurrency {
        tasks.spawn(run(clients.clone(), switches.clone(), number));
    }
}

async fn run(clients: Clients, switches: Arc<Switches>, number: usize) {
    let client = clients.client.for_group(&clients.ordered_group());
    let Some(broker_name) = broker_name(&clients, &switches, &client).await else { return };
    let member = Member { client, id: format!("member-{number}"), broker_name };
    let announcing = async {
        let mut ticks = interval(ANNOUNCE);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            ticks.tick().await;
            for node in 0..clients.size() {
                let _ = member.announce(&clients.addr(node), ANNOUNCE / 4).await;
            }
        }
    };
    let consumer = Consumer {
        member: member.clone(),
        process: clients.recorder.new_process(),
        node: 0,
        rng: clients.rng.rng(&format!("ordered consumer {number}")),
        every: every(clients.spec.rate, clients.spec.concurrency),
        clients: clients.clone(),
        switches,
    };
    tokio::select! {
        () = consumer.consume() => {}
        () = announcing => {}
    }
}

/// What the name server calls the broker group.
async fn broker_name(clients: &Clients, switches: &Switches, client: &RawClient) -> Option<String> {
    let topic = &clients.queues.first()?.topic;
    while !switches.stopped() {
        let route = client.route(&clients.namesrv, topic, clients.spec.timeout.mean).await;
        let name = route.ok().and_then(|route| {
            route.pointer("/brokerDatas/0/brokerName").and_then(Value::as_str).map(str::to_owned)
        });
        if name.is_some() {
            return name;
        }
        sleep(ASK_AGAIN).await;
    }
    None
}

impl Consumer {
    async fn consume(mut self) {
        let mut ticks = interval(self.every);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        while !self.switches.stopped() {
            ticks.tick().await;
            let queues = Arc::clone(&self.clients.queues);
            let Some(queue) = queues.choose(&mut self.rng) else { return };
            if self.switches.may_send() && self.lock(queue).await {
                self.turn(queue).await;
            }
        }
    }

    /// One turn at a queue that is locked: from where the group is, step by step.
    async fn turn(&mut self, queue: &Queue) {
        let Some(mut at) = self.begin(queue).await else { return };
        let lease = self.clients.spec.lease.mean;
        let mut renewed = Instant::now();
        for _ in 0..self.rng.random_range(1..=STEPS_MAX) {
            sleep(self.every).await;
            if renewed.elapsed() > lease / 4 {
                if !self.lock(queue).await {
                    return;
                }
                renewed = Instant::now();
            }
            at += self.rng.random_range(1..=3);
            if self.commit(queue, at).await != Outcome::Acked {
                return;
            }
        }
        if self.rng.random_ratio(1, SLEEP_ONE_IN) {
            sleep(lease + lease / 2).await;
            self.commit(queue, at + 1).await;
        } else if !self.rng.random_ratio(1, LEAVE_ONE_IN) {
            self.unlock(queue).await;
        }
    }

    /// As whom it asks, where, and how long it waits for the answer.
    fn asks(&self) -> (Member, Arc<str>, Duration) {
        (self.member.clone(), self.clients.addr(self.node), self.clients.spec.timeout.mean)
    }

    fn asked(&self, queue: &Queue) -> Facts {
        Facts {
            queue: Some(queue.to_string().into()),
            group: Some(self.member.client.group().into()),
            node: Some(self.clients.name(self.node)),
            value: Some(self.member.id.as_str().into()),
            ..Facts::default()
        }
    }

    /// Takes down one operation; whoever does not get an answer becomes a new process at another node.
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

    async fn lock(&mut self, queue: &Queue) -> bool {
        let (member, addr, within) = self.asks();
        let lease_ms = self.clients.spec.lease.mean.as_millis() as u64;
        let mut held = false;
        let work = async {
            match member.lock(&addr, queue, within).await {
                Ok(true) => {
                    held = true;
                    (Kind::Ok, Facts::default())
                }
                Ok(false) => (Kind::Fail, failed("held by another one")),
                Err(error) => (Kind::Info, failed(&format!("{error:#}"))),
            }
        };
        let asked = Facts { number: Some(lease_ms), ..self.asked(queue) };
        self.operate(Function::Lock, asked, work).await;
        held
    }

    async fn unlock(&mut self, queue: &Queue) {
        let (member, addr, within) = self.asks();
        let work = async { told_of(member.unlock(&addr, queue, within).await) };
        self.operate(Function::Unlock, self.asked(queue), work).await;
    }

    /// Where the group is; 0 if it has not begun.
    async fn begin(&mut self, queue: &Queue) -> Option<u64> {
        let (member, addr, within) = self.asks();
        let mut at = None;
        let work = async {
            match member.client.stored_offset(&addr, queue, within).await {
                Ok(told) => {
                    at = Some(told.unwrap_or(0));
                    (Kind::Ok, Facts { number: at, ..Facts::default() })
                }
                Err(error) => (Kind::Fail, failed(&format!("{error:#}"))),
            }
        };
        self.operate(Function::OwnerQuery, self.asked(queue), work).await;
        at
    }

    async fn commit(&mut self, queue: &Queue, offset: u64) -> Outcome {
        let (member, addr, within) = self.asks();
        let mut outcome = Outcome::Acked;
        let work = async {
            outcome = member.client.commit_offset(&addr, queue, offset, within).await;
            told_of(outcome.clone())
        };
        let asked = Facts { number: Some(offset), ..self.asked(queue) };
        self.operate(Function::OwnerCommit, asked, work).await;
        outcome
    }
}
