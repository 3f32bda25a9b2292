//! Transactions: half messages, some of which their sender ends at once while it leaves the others to the brokers' questions.
//!
//! Each is decided when it begins. So an end that is lost, or told to a leader that is gone, is told again when a broker asks,
//! and it can only be the same one.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use harness::body;
use harness::outcome::Outcome;
use harness::raw_client::{Half, Queue, RawClient};
use rand::Rng;
use rand::seq::IndexedRandom;
use tokio::task::JoinSet;
use tokio::time::{MissedTickBehavior, interval};

use super::clients::{Clients, Switches, every, told_of};
use super::reader;
use crate::history::{Facts, Function, Kind, Process};
use crate::recorder::Recorder;

/// Brokers hear of the sender so often, and after a restart not before that.
const ANNOUNCE: Duration = Duration::from_secs(1);
/// Of ten transactions so many are committed.
const COMMITS_OF_10: u32 = 7;
/// One of so many is left to the brokers' questions.
const SILENT_ONE_IN: u32 = 4;

/// What was decided, by attempt.
#[derive(Clone, Default)]
struct Decisions(Arc<Mutex<HashMap<String, bool>>>);

impl Decisions {
    fn decide(&self, attempt: &str, commits: bool) {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).insert(attempt.to_owned(), commits);
    }

    fn of(&self, attempt: &str) -> Option<bool> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).get(attempt).copied()
    }
}

/// One sender's view: its connections answer questions by what all senders of the run decided.
#[derive(Clone)]
struct Producer {
    clients: Clients,
    client: RawClient,
    decisions: Decisions,
}

pub(super) fn start(clients: &Clients, switches: &Arc<Switches>, tasks: &mut JoinSet<()>) {
    let decisions = Decisions::default();
    let answer = {
        let (recorder, decisions) = (clients.recorder.clone(), decisions.clone());
        move |asked: &body::Body| {
            let commits = decisions.of(&asked.attempt)?;
            note_answer(&recorder, &asked.attempt);
            Some(commits)
        }
    };
    let client = clients.client.transactional(&format!("{}txn", clients.tag), Box::new(answer));
    let producer = Producer { clients: clients.clone(), client, decisions };
    for node in 0..clients.size() {
        tasks.spawn(announce(producer.clone(), switches.clone(), node));
    }
    for number in 0..clients.spec.concurrency {
        tasks.spawn(send(producer.clone(), switches.clone(), number));
    }
    for queue in Clients::queues(&clients.tag, &clients.spec) {
        tasks.spawn(reader::follow(clients.clone(), switches.clone(), queue, Function::TxnPoll));
    }
}

/// Taken down before the answer leaves: from now on the group may know.
fn note_answer(recorder: &Recorder, attempt: &str) {
    let who = Process::Worker(recorder.new_process());
    recorder.record(who, Kind::Invoke, Function::TxnCheck, of_attempt(attempt));
    recorder.record(who, Kind::Ok, Function::TxnCheck, Facts::default());
}

fn of_attempt(attempt: &str) -> Facts {
    Facts { attempt: Some(attempt.into()), ..Facts::default() }
}

/// Tells one broker again and again whom it can ask; a node that is down hears it when it is back.
async fn announce(producer: Producer, switches: Arc<Switches>, node: usize) {
    let Producer { clients, client, .. } = &producer;
    let mut ticks = interval(ANNOUNCE);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    while !switches.stopped() {
        ticks.tick().await;
        let _ = client.announce(&clients.addr(node), client.group(), ANNOUNCE).await;
    }
}

async fn send(producer: Producer, switches: Arc<Switches>, number: usize) {
    let clients = &producer.clients;
    let mut rng = clients.rng.rng(&format!("txn sender {number}"));
    let queues = Clients::queues(&clients.tag, &clients.spec);
    let (mut process, mut sent) = (clients.recorder.new_process(), 0_u64);
    let mut node = number % clients.size();
    let mut ticks = interval(every(clients.spec.rate, clients.spec.concurrency));
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    while !switches.stopped() {
        ticks.tick().await;
        if !switches.may_send() {
            continue;
        }
        let Some(queue) = queues.choose(&mut rng) else { return };
        if rng.random_range(0..4) == 0 {
            node = rng.random_range(0..clients.size());
        }
        let value = format!("{process}-{sent}");
        sent += 1;
        let commits = rng.random_ratio(COMMITS_OF_10, 10);
        let (mut outcome, half) = producer.begin(process, queue, &value, commits, node).await;
        if let Some(half) = half {
            if commits {
                clients.awaited.wait_for(&value);
            }
            if !rng.random_ratio(1, SILENT_ONE_IN) {
                outcome = producer.end(process, &value, &half, commits, node).await;
            }
        }
        if outcome != Outcome::Acked {
            node = (node + 1) % clients.size();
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
    ) -> (Outcome, Option<Half>) {
        let Self { clients, client, decisions } = self;
        let attempt = attempt_of(value);
        decisions.decide(&attempt, commits);
        let facts = Facts {
            queue: Some(queue.to_string().into()),
            value: Some(value.into()),
            node: Some(clients.name(node)),
            commit: Some(commits),
            ..of_attempt(&attempt)
        };
        let who = Process::Worker(process);
        clients.recorder.record(who, Kind::Invoke, Function::TxnHalf, facts);
        let body = body::encode(value, &attempt, clients.spec.body_bytes);
        let (addr, within) = (&clients.addr(node), clients.spec.timeout.mean);
        let (outcome, half) = client.begin(addr, queue, body, &attempt, within).await;
        let (kind, facts) = told_of(outcome.clone());
        clients.recorder.record(who, kind, Function::TxnHalf, facts);
        (outcome, half)
    }

    async fn end(&self, process: u64, value: &str, half: &Half, commits: bool, node: usize) -> Outcome {
        let Self { clients, client, .. } = self;
        let facts = Facts { node: Some(clients.name(node)), ..of_attempt(&attempt_of(value)) };
        let who = Process::Worker(process);
        clients.recorder.record(who, Kind::Invoke, Function::TxnEnd, facts);
        let outcome = client.end(&clients.addr(node), half, commits, clients.spec.timeout.mean).await;
        let (kind, facts) = told_of(outcome.clone());
        clients.recorder.record(who, kind, Function::TxnEnd, facts);
        outcome
    }
}

fn attempt_of(value: &str) -> String {
    format!("{value}.0")
}

/// Reads every queue at every node to its end.
pub async fn finish(clients: &Clients) {
    reader::finish(clients, Function::TxnPoll).await;
}
