//! The sender shared by the `delay`, `pop` and `join` workloads, which have their own topics.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use harness::body;
use harness::outcome::Outcome;
use harness::raw_client::Queue;
use rand::Rng;
use rand::seq::IndexedRandom;
use tokio::time::{MissedTickBehavior, interval};

use super::clients::{Clients, Delay, Switches, completion_of, worker_interval};
use crate::history::{Fields, Function, Kind, Process};
use crate::scenario::WorkloadKind;

/// Sends messages to varying nodes until stopped, and records each send as `function`.
pub(super) async fn send(clients: Clients, switches: Arc<Switches>, number: usize, function: Function) {
    let mut rng = clients.rng.rng(&format!("{} {number}", function.as_str()));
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
        let delay = match clients.spec.kind {
            WorkloadKind::Delay => clients
                .send_options
                .delay
                .or_else(|| clients.spec.levels.choose(&mut rng).copied().map(Delay::Level)),
            _ => None,
        };
        if rng.random_range(0..4) == 0 {
            node = clients.random_member(&mut rng);
        }
        let value = format!("{process}-{sent}");
        sent += 1;
        match send_once(&clients, function, process, queue, &value, delay, node).await {
            Outcome::Acked => switches.count_ack(),
            Outcome::Failed(_) => node = clients.nodes.next_member(node),
            Outcome::Unknown(_) => {
                node = clients.nodes.next_member(node);
                (process, sent) = (clients.recorder.new_process(), 0);
            }
        }
    }
}

async fn send_once(
    clients: &Clients,
    function: Function,
    process: u64,
    queue: &Queue,
    value: &str,
    delay: Option<Delay>,
    node: usize,
) -> Outcome {
    let attempt = format!("{value}.0");
    let body = body::encode(value, &attempt, clients.spec.body_bytes);
    let delay_ms = delay.map(Delay::ms);
    let fields = Fields {
        queue: Some(queue.to_string().into()),
        value: Some(value.into()),
        attempt: Some(attempt.into()),
        node: Some(clients.name(node)),
        delay_ms,
        ..Fields::default()
    };
    let worker = Process::Worker(process);
    clients.recorder.record(worker, Kind::Invoke, function, fields);
    let (addr, timeout) = (&clients.addr(node), clients.spec.timeout.mean);
    let outcome = match delay {
        Some(delay) => {
            clients.client.send_with_properties(addr, queue, body, &delay.property(), timeout).await
        }
        None if function == Function::JoinSend => clients.client.send(addr, queue, body, timeout).await.0,
        None => {
            // The message may be consumed before its send is acknowledged.
            clients.outstanding.insert(value);
            let (outcome, _) = clients.client.send(addr, queue, body, timeout).await;
            if outcome != Outcome::Acked {
                clients.outstanding.remove_all([value].into_iter());
            }
            outcome
        }
    };
    let (kind, fields) = completion_of(outcome.clone());
    let at = clients.recorder.record(worker, kind, function, fields);
    if let (Outcome::Acked, Some(delay_ms)) = (&outcome, delay_ms) {
        let due = at.as_nanos() as u64 + delay_ms * 1_000_000;
        clients.delayed_until.fetch_max(due, Ordering::Relaxed);
    }
    outcome
}
