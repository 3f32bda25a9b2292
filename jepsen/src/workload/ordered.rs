//! The `ordered` workload: members of one consumer group that lock queues of `log`, commit offsets and
//! release the locks.
//!
//! Some members stall until their lease has expired and then commit anyway. Others abandon a lock without
//! releasing it.

use std::sync::Arc;
use std::time::Duration;

use harness::outcome::Outcome;
use harness::raw_client::{OrderedConsumer, Queue, RawClient};
use rand::Rng;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use serde_json::Value;
use tokio::task::JoinSet;
use tokio::time::{Instant, MissedTickBehavior, interval, sleep};

use super::clients::{Clients, Switches, completion_of, error_fields, record_op, worker_interval};
use crate::history::{Fields, Function, Kind};

const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(1);
const ROUTE_RETRY_INTERVAL: Duration = Duration::from_millis(100);
/// One in this many lock holders stalls beyond its lease, and then commits.
const STALL_ONE_IN: u32 = 6;
/// One in this many lock holders does not release the lock.
const ABANDON_ONE_IN: u32 = 4;
/// The most commits per lock.
const STEPS_MAX: u32 = 12;

/// A running member of the consumer group.
struct Consumer {
    clients: Clients,
    switches: Arc<Switches>,
    member: OrderedConsumer,
    process: u64,
    node: usize,
    rng: StdRng,
    period: Duration,
}

pub(super) fn start(clients: &Clients, switches: &Arc<Switches>, tasks: &mut JoinSet<()>) {
    for number in 0..clients.spec.concurrency {
        tasks.spawn(run(clients.clone(), switches.clone(), number));
    }
}

async fn run(clients: Clients, switches: Arc<Switches>, number: usize) {
    let client = clients.client.for_group(&clients.ordered_group());
    let Some(broker_name) = broker_name(&clients, &switches, &client).await else { return };
    let member = OrderedConsumer { client, id: format!("member-{number}"), broker_name };
    let heartbeats = async {
        let mut ticks = interval(HEARTBEAT_INTERVAL);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            ticks.tick().await;
            for node in clients.nodes.members() {
                let _ = member.heartbeat(&clients.addr(node), HEARTBEAT_INTERVAL / 4).await;
            }
        }
    };
    let consumer = Consumer {
        member: member.clone(),
        process: clients.recorder.new_process(),
        node: 0,
        rng: clients.rng.rng(&format!("ordered consumer {number}")),
        period: worker_interval(clients.spec.rate, clients.spec.concurrency),
        clients: clients.clone(),
        switches,
    };
    tokio::select! {
        () = consumer.consume() => {}
        () = heartbeats => {}
    }
}

/// Looks up the group's `brokerName` at the name server.
async fn broker_name(clients: &Clients, switches: &Switches, client: &RawClient) -> Option<String> {
    let topic = &clients.queues.first()?.topic;
    while !switches.is_stopped() {
        let route = client.route(&clients.namesrv, topic, clients.spec.timeout.mean).await;
        let name = route.ok().and_then(|route| {
            route.pointer("/brokerDatas/0/brokerName").and_then(Value::as_str).map(str::to_owned)
        });
        if name.is_some() {
            return name;
        }
        sleep(ROUTE_RETRY_INTERVAL).await;
    }
    None
}

impl Consumer {
    async fn consume(mut self) {
        let mut ticks = interval(self.period);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        while !self.switches.is_stopped() {
            ticks.tick().await;
            let queues = Arc::clone(&self.clients.queues);
            let Some(queue) = queues.choose(&mut self.rng) else { return };
            if self.switches.is_sending() && self.lock(queue).await {
                self.consume_locked(queue).await;
            }
        }
    }

    /// Advances the offset of a locked queue in several commits.
    async fn consume_locked(&mut self, queue: &Queue) {
        let Some(mut offset) = self.query_offset(queue).await else { return };
        let lease = self.clients.spec.lease.mean;
        let mut renewed = Instant::now();
        for _ in 0..self.rng.random_range(1..=STEPS_MAX) {
            sleep(self.period).await;
            if renewed.elapsed() > lease / 4 {
                if !self.lock(queue).await {
                    return;
                }
                renewed = Instant::now();
            }
            offset += self.rng.random_range(1..=3);
            if self.commit(queue, offset).await != Outcome::Acked {
                return;
            }
        }
        if self.rng.random_ratio(1, STALL_ONE_IN) {
            sleep(lease + lease / 2).await;
            self.commit(queue, offset + 1).await;
        } else if !self.rng.random_ratio(1, ABANDON_ONE_IN) {
            self.unlock(queue).await;
        }
    }

    /// The member, address and timeout for the next request.
    fn call_params(&self) -> (OrderedConsumer, Arc<str>, Duration) {
        (self.member.clone(), self.clients.addr(self.node), self.clients.spec.timeout.mean)
    }

    fn request(&self, queue: &Queue) -> Fields {
        Fields {
            queue: Some(queue.to_string().into()),
            group: Some(self.member.client.group().into()),
            node: Some(self.clients.name(self.node)),
            value: Some(self.member.id.as_str().into()),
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

    async fn lock(&mut self, queue: &Queue) -> bool {
        let (member, addr, timeout) = self.call_params();
        let lease_ms = self.clients.spec.lease.mean.as_millis() as u64;
        let mut held = false;
        let operation = async {
            match member.lock(&addr, queue, timeout).await {
                Ok(true) => {
                    held = true;
                    (Kind::Ok, Fields::default())
                }
                Ok(false) => (Kind::Fail, error_fields("held by another client")),
                Err(error) => (Kind::Info, error_fields(&format!("{error:#}"))),
            }
        };
        let request = Fields { number: Some(lease_ms), ..self.request(queue) };
        self.record_op(Function::Lock, request, operation).await;
        held
    }

    async fn unlock(&mut self, queue: &Queue) {
        let (member, addr, timeout) = self.call_params();
        let operation = async { completion_of(member.unlock(&addr, queue, timeout).await) };
        self.record_op(Function::Unlock, self.request(queue), operation).await;
    }

    /// The group's offset, or 0 if it has none.
    async fn query_offset(&mut self, queue: &Queue) -> Option<u64> {
        let (member, addr, timeout) = self.call_params();
        let mut offset = None;
        let operation = async {
            match member.client.stored_offset(&addr, queue, timeout).await {
                Ok(stored) => {
                    offset = Some(stored.unwrap_or(0));
                    (Kind::Ok, Fields { number: offset, ..Fields::default() })
                }
                Err(error) => (Kind::Fail, error_fields(&format!("{error:#}"))),
            }
        };
        self.record_op(Function::OwnerQuery, self.request(queue), operation).await;
        offset
    }

    async fn commit(&mut self, queue: &Queue, offset: u64) -> Outcome {
        let (member, addr, timeout) = self.call_params();
        let mut outcome = Outcome::Acked;
        let operation = async {
            outcome = member.client.commit_offset(&addr, queue, offset, timeout).await;
            completion_of(outcome.clone())
        };
        let request = Fields { number: Some(offset), ..self.request(queue) };
        self.record_op(Function::OwnerCommit, request, operation).await;
        outcome
    }
}
