//! A sender of the `log` workload. It sends unique messages one at a time, and never retries.

use std::sync::Arc;

use harness::body;
use harness::outcome::Outcome;
use harness::raw_client::{Queue, SendAck};
use rand::Rng;
use rand::rngs::StdRng;
use tokio::time::{MissedTickBehavior, interval};

use super::clients::{Clients, Switches, error_fields, worker_interval};
use crate::history::{Fields, Function, Kind, Process};

/// The share of sends that go to the first queue, because contention is what exposes ordering bugs.
const HOT_PERCENT: u32 = 80;
/// One in this many senders picks a random node for each send, to exercise forwarding.
const STRAY_ONE_IN: usize = 4;

pub(super) async fn run(clients: Clients, switches: Arc<Switches>, number: usize) {
    let mut rng = clients.rng.rng(&format!("sender {number}"));
    let mut process = clients.recorder.new_process();
    let mut sent = 0_u64;
    let mut node = number % clients.size();
    let stray = number % STRAY_ONE_IN == STRAY_ONE_IN - 1;
    let mut ticks = interval(worker_interval(clients.spec.rate, clients.spec.concurrency));
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    while !switches.is_stopped() {
        ticks.tick().await;
        if !switches.is_sending() {
            continue;
        }
        let queue = pick_queue(&clients.queues, &mut rng);
        let to = if stray { clients.random_member(&mut rng) } else { node };
        let value = format!("{process}-{sent}");
        sent += 1;
        match send_once(&clients, process, queue, &value, to, false).await.0 {
            Outcome::Acked => {
                node = to;
                switches.count_ack();
            }
            Outcome::Failed(_) => node = clients.nodes.next_member(to),
            Outcome::Unknown(_) => {
                node = clients.nodes.next_member(to);
                (process, sent) = (clients.recorder.new_process(), 0);
            }
        }
    }
}

fn pick_queue<'a>(queues: &'a [Queue], rng: &mut StdRng) -> &'a Queue {
    if rng.random_range(0..100) < HOT_PERCENT {
        &queues[0]
    } else {
        &queues[rng.random_range(0..queues.len())]
    }
}

/// Sends one message once, and records the outcome.
pub(super) async fn send_once(
    clients: &Clients,
    process: u64,
    queue: &Queue,
    value: &str,
    to: usize,
    sentinel: bool,
) -> (Outcome, Option<SendAck>) {
    let attempt = format!("{value}.0");
    let body = body::encode(value, &attempt, clients.spec.body_bytes);
    let fields = Fields {
        queue: Some(queue.to_string().into()),
        value: Some(value.into()),
        attempt: Some(attempt.into()),
        node: Some(clients.name(to)),
        sentinel,
        ..Fields::default()
    };
    let worker = Process::Worker(process);
    clients.recorder.record(worker, Kind::Invoke, Function::Send, fields);
    let (addr, timeout) = (&clients.addr(to), clients.spec.timeout.mean);
    let (outcome, sent) = if clients.send_options.has_unique_key {
        clients.client.send_keyed(addr, queue, body, value, timeout).await
    } else {
        clients.client.send(addr, queue, body, timeout).await
    };
    let (kind, fields) = send_completion(&outcome, sent);
    clients.recorder.record(worker, kind, Function::Send, fields);
    (outcome, sent)
}

/// The completion event for a send.
pub(super) fn send_completion(outcome: &Outcome, sent: Option<SendAck>) -> (Kind, Fields) {
    match (outcome, sent) {
        (Outcome::Acked, Some(sent)) => {
            let fields = Fields {
                queue_offset: Some(sent.queue_offset),
                commitlog_offset: Some(sent.commitlog_offset),
                term: sent.term,
                log_index: sent.log_index,
                ..Fields::default()
            };
            (Kind::Ok, fields)
        }
        (Outcome::Acked, None) => (Kind::Info, error_fields("acknowledged without a position")),
        (Outcome::Failed(cause), _) => (Kind::Fail, error_fields(cause)),
        (Outcome::Unknown(cause), _) => (Kind::Info, error_fields(cause)),
    }
}
