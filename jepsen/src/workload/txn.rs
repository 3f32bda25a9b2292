//! The `txn` workload: sends half messages, ends some transactions immediately, and leaves the rest to
//! check-backs.
//!
//! Each outcome is decided before the half message is sent. If an end request is lost, the check-back
//! therefore gets the same outcome.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use harness::body;
use harness::outcome::Outcome;
use harness::raw_client::{HalfMessage, Queue, RawClient};
use parking_lot::Mutex;
use rand::Rng;
use rand::seq::IndexedRandom;
use tokio::task::JoinSet;
use tokio::time::{MissedTickBehavior, interval};

use super::clients::{Clients, Switches, completion_of, worker_interval};
use super::reader;
use crate::history::{Fields, Function, Kind, Process};
use crate::recorder::Recorder;

/// A restarted broker cannot check back until the next heartbeat.
const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(1);
/// How many of ten transactions are committed.
const COMMITS_OF_10: u32 = 7;
/// One in this many transactions is ended only by a check-back.
const CHECK_BACK_ONE_IN: u32 = 4;

/// Whether each transaction commits, by attempt ID.
#[derive(Clone, Default)]
struct Decisions(Arc<Mutex<HashMap<String, bool>>>);

impl Decisions {
    fn decide(&self, attempt: &str, commits: bool) {
        self.0.lock().insert(attempt.to_owned(), commits);
    }

    fn get(&self, attempt: &str) -> Option<bool> {
        self.0.lock().get(attempt).copied()
    }
}

/// A transactional producer. It responds to check-backs from the decisions of all senders.
#[derive(Clone)]
struct Producer {
    clients: Clients,
    client: RawClient,
    decisions: Decisions,
}

pub(super) fn start(clients: &Clients, switches: &Arc<Switches>, tasks: &mut JoinSet<()>) {
    let decisions = Decisions::default();
    let on_check_back = {
        let (recorder, decisions) = (clients.recorder.clone(), decisions.clone());
        move |body: &body::Body| {
            let commits = decisions.get(&body.attempt)?;
            record_check_back(&recorder, &body.attempt);
            Some(commits)
        }
    };
    let client = clients.client.transactional(&format!("{}txn", clients.prefix), Box::new(on_check_back));
    let producer = Producer { clients: clients.clone(), client, decisions };
    tasks.spawn(send_heartbeats(producer.clone(), switches.clone()));
    for number in 0..clients.spec.concurrency {
        tasks.spawn(send(producer.clone(), switches.clone(), number));
    }
    for queue in Clients::queues(&clients.prefix, &clients.spec) {
        tasks.spawn(reader::follow(clients.clone(), switches.clone(), queue, Function::TxnPoll));
    }
}

/// Records a check-back before the response is sent, since the group may know the outcome from then on.
fn record_check_back(recorder: &Recorder, attempt: &str) {
    let worker = Process::Worker(recorder.new_process());
    recorder.record(worker, Kind::Invoke, Function::TxnCheck, attempt_fields(attempt));
    recorder.record(worker, Kind::Ok, Function::TxnCheck, Fields::default());
}

fn attempt_fields(attempt: &str) -> Fields {
    Fields { attempt: Some(attempt.into()), ..Fields::default() }
}

/// Keeps the producer registered at every member, including after restarts.
async fn send_heartbeats(producer: Producer, switches: Arc<Switches>) {
    let Producer { clients, client, .. } = &producer;
    let mut ticks = interval(HEARTBEAT_INTERVAL);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    while !switches.is_stopped() {
        ticks.tick().await;
        let addrs: Vec<_> = clients.nodes.members().into_iter().map(|node| clients.addr(node)).collect();
        join_all(addrs.iter().map(|addr| client.heartbeat(addr, client.group(), HEARTBEAT_INTERVAL))).await;
    }
}

async fn send(producer: Producer, switches: Arc<Switches>, number: usize) {
    let clients = &producer.clients;
    let mut rng = clients.rng.rng(&format!("txn sender {number}"));
    let queues = Clients::queues(&clients.prefix, &clients.spec);
    let (mut process, mut sent) = (clients.recorder.new_process(), 0_u64);
    let mut node = number % clients.size();
    let mut ticks = interval(worker_interval(clients.spec.rate, clients.spec.concurrency));
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    while !switches.is_stopped() {
        ticks.tick().await;
        if !switches.is_sending() {
            continue;
        }
        let Some(queue) = queues.choose(&mut rng) else { return };
        if rng.random_range(0..4) == 0 {
            node = clients.random_member(&mut rng);
        }
        let value = format!("{process}-{sent}");
        sent += 1;
        let commits = rng.random_ratio(COMMITS_OF_10, 10);
        let (mut outcome, half) = producer.begin(process, queue, &value, commits, node).await;
        if let Some(half) = half {
            if commits {
                clients.outstanding.insert(&value);
            }
            if !rng.random_ratio(1, CHECK_BACK_ONE_IN) {
                outcome = producer.end(process, &value, &half, commits, node).await;
            }
        }
        if outcome != Outcome::Acked {
            node = clients.nodes.next_member(node);
        }
        if matches!(outcome, Outcome::Unknown(_)) {
            (process, sent) = (clients.recorder.new_process(), 0);
        }
    }
}

impl Producer {
    async fn begin(
        &self,
        process: u64,
        queue: &Queue,
        value: &str,
        commits: bool,
        node: usize,
    ) -> (Outcome, Option<HalfMessage>) {
        let Self { clients, client, decisions } = self;
        let attempt = attempt_of(value);
        decisions.decide(&attempt, commits);
        let fields = Fields {
            queue: Some(queue.to_string().into()),
            value: Some(value.into()),
            node: Some(clients.name(node)),
            commit: Some(commits),
            ..attempt_fields(&attempt)
        };
        let worker = Process::Worker(process);
        clients.recorder.record(worker, Kind::Invoke, Function::TxnHalf, fields);
        let body = body::encode(value, &attempt, clients.spec.body_bytes);
        let (addr, timeout) = (&clients.addr(node), clients.spec.timeout.mean);
        let (outcome, half) = client.send_half(addr, queue, body, &attempt, timeout).await;
        let (kind, fields) = completion_of(outcome.clone());
        clients.recorder.record(worker, kind, Function::TxnHalf, fields);
        (outcome, half)
    }

    async fn end(
        &self,
        process: u64,
        value: &str,
        half: &HalfMessage,
        commits: bool,
        node: usize,
    ) -> Outcome {
        let Self { clients, client, .. } = self;
        let fields = Fields { node: Some(clients.name(node)), ..attempt_fields(&attempt_of(value)) };
        let worker = Process::Worker(process);
        clients.recorder.record(worker, Kind::Invoke, Function::TxnEnd, fields);
        let outcome =
            client.end_transaction(&clients.addr(node), half, commits, clients.spec.timeout.mean).await;
        let (kind, fields) = completion_of(outcome.clone());
        clients.recorder.record(worker, kind, Function::TxnEnd, fields);
        outcome
    }
}

fn attempt_of(value: &str) -> String {
    format!("{value}.0")
}

/// Reads every queue to its end on every node.
pub async fn finish(clients: &Clients) {
    reader::finish(clients, Function::TxnPoll).await;
}
