//! The `join` workload: consumer groups of each kind that start during the run, at the end of their topic.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Result, ensure};
use harness::raw_client::{OrderedConsumer, Queue};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};

use super::clients::{Clients, Switches, error_fields, record_op};
use super::poller::record_of;
use super::topic_sender;
use crate::history::{Fields, Function, Kind, Record};
use crate::scenario::{Workload, WorkloadKind};

/// The time between the starts of two groups.
const JOIN_INTERVAL: Duration = Duration::from_secs(2);
/// The pause between a group's rounds. Messages must arrive meanwhile, or a start that is chosen late would skip none.
const ROUND_INTERVAL: Duration = Duration::from_millis(500);
const BATCH_MESSAGES: u32 = 32;
/// How long after its invisible time a message may be redelivered.
const REDELIVERY_TIMEOUT: Duration = Duration::from_secs(5);
const FINISH_TIMEOUT: Duration = Duration::from_secs(60);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum ConsumerKind {
    Pop,
    /// Pops in order.
    Fifo,
    Pull,
    /// Pulls with queue locks.
    Ordered,
    /// Pulls, and keeps its own offsets.
    Broadcast,
}

fn groups(prefix: &str, spec: &Workload) -> impl Iterator<Item = (ConsumerKind, String)> {
    use ConsumerKind::{Broadcast, Fifo, Ordered, Pop, Pull};
    (0..spec.groups).flat_map(move |number| {
        [Pop, Fifo, Pull, Ordered, Broadcast].map(|kind| (kind, format!("{prefix}join{kind:?}{number}")))
    })
}

/// The names of the workload's consumer groups.
pub fn group_names(prefix: &str, spec: &Workload) -> Vec<String> {
    groups(prefix, spec).map(|(_, name)| name).collect()
}

pub(super) fn start(clients: &Clients, switches: &Arc<Switches>, tasks: &mut JoinSet<()>) {
    for number in 0..clients.spec.concurrency {
        tasks.spawn(topic_sender::send(clients.clone(), switches.clone(), number, Function::JoinSend));
    }
    for ((kind, group), turn) in groups(&clients.prefix, &clients.spec).zip(1..) {
        let client = clients.client.for_group(&group);
        let member = OrderedConsumer { client, id: group, broker_name: "broker".to_owned() };
        for topic in 0..clients.spec.topics {
            let consumer = Consumer {
                kind,
                member: member.clone(),
                topic: clients.topic(WorkloadKind::Join, topic).into(),
                spec: clients.spec.clone(),
                has_joined: false,
                own_offsets: BTreeMap::new(),
                received: Vec::new(),
            };
            tasks.spawn(consumer.run(
                clients.clone(),
                switches.clone(),
                Instant::now() + JOIN_INTERVAL * turn,
            ));
        }
    }
}

/// The only member of a group, on one topic.
struct Consumer {
    kind: ConsumerKind,
    member: OrderedConsumer,
    topic: Arc<str>,
    spec: Workload,
    has_joined: bool,
    own_offsets: BTreeMap<u32, u64>,
    /// The messages since the last successful round.
    received: Vec<Record>,
}

impl Consumer {
    /// Consumes from `start` until the run has stopped and no message can be redelivered any more.
    async fn run(mut self, clients: Clients, switches: Arc<Switches>, start: Instant) {
        while Instant::now() < start && !switches.is_stopped() {
            sleep(ROUND_INTERVAL).await;
        }
        let process = clients.recorder.new_process();
        let mut node = clients.random_member(&mut clients.rng.rng(&self.member.id));
        let (mut active_at, mut deadline, mut done) = (Instant::now(), None, false);
        while !done && deadline.is_none_or(|deadline| Instant::now() < deadline) {
            deadline = deadline.or_else(|| switches.is_stopped().then(|| Instant::now() + FINISH_TIMEOUT));
            let may_be_last =
                deadline.is_some() && active_at.elapsed() > self.spec.lease.mean + REDELIVERY_TIMEOUT;
            let request = Fields {
                queue: Some(self.topic.clone()),
                group: Some(self.member.id.as_str().into()),
                node: Some(clients.name(node)),
                from: Some(0),
                ..Fields::default()
            };
            let mut is_behind = false;
            let round = async {
                let result = self.consume(&clients.addr(node)).await;
                if result.is_err() || !self.received.is_empty() {
                    active_at = Instant::now();
                }
                if let Err(error) = result {
                    return (Kind::Fail, error_fields(&format!("{error:#}")));
                }
                let records = std::mem::take(&mut self.received);
                (self.has_joined, done) = (true, may_be_last && records.is_empty());
                is_behind = records.len() >= BATCH_MESSAGES as usize;
                (Kind::Ok, Fields { records: Some(records), done, ..Fields::default() })
            };
            if record_op(&clients, process, Function::JoinRead, request, round).await != Kind::Ok {
                node = clients.nodes.next_member(node);
            }
            if !is_behind {
                sleep(ROUND_INTERVAL).await;
            }
        }
    }

    async fn consume(&mut self, addr: &str) -> Result<()> {
        if matches!(self.kind, ConsumerKind::Pop | ConsumerKind::Fifo) {
            return self.pop(addr).await;
        }
        for queue_id in 0..self.spec.queues as u32 {
            self.pull(addr, &Queue { topic: self.topic.clone(), queue_id }).await?;
        }
        Ok(())
    }

    async fn pop(&mut self, addr: &str) -> Result<()> {
        let (client, timeout, is_ordered) =
            (&self.member.client, self.spec.timeout.mean, self.kind == ConsumerKind::Fifo);
        // The first pop is full before it has looked at every queue.
        let count = if self.has_joined { BATCH_MESSAGES } else { 1 };
        for popped in
            client.pop_from_last(addr, &self.topic, count, self.spec.lease.mean, is_ordered, timeout).await?
        {
            self.received.push(record_of(&popped.message));
            client.ack(addr, &popped, timeout).await;
        }
        Ok(())
    }

    /// Looks up its offset each time, as after a rebalance.
    async fn pull(&mut self, addr: &str, queue: &Queue) -> Result<()> {
        let (client, timeout) = (&self.member.client, self.spec.timeout.mean);
        if self.kind == ConsumerKind::Ordered {
            self.member.heartbeat(addr, timeout).await?;
            ensure!(self.member.lock(addr, queue, timeout).await?, "{queue} is locked");
        }
        let stored = match self.kind {
            ConsumerKind::Broadcast => self.own_offsets.get(&queue.queue_id).copied(),
            _ => client.stored_offset(addr, queue, timeout).await?,
        };
        let from = match stored {
            Some(offset) => offset,
            None => client.max_offset(addr, queue, timeout).await?,
        };
        let page = client.pull(addr, queue, from, BATCH_MESSAGES, timeout).await?;
        ensure!(!page.is_redirect, "the pull was redirected");
        self.received.extend(page.messages.iter().map(record_of));
        if self.kind == ConsumerKind::Broadcast {
            self.own_offsets.insert(queue.queue_id, page.next);
        } else if stored != Some(page.next) {
            client.store_offset(addr, queue, page.next, timeout).await?;
        }
        Ok(())
    }
}
