//! A pipelined sender. It writes bursts of messages to its own connection without waiting for responses,
//! alternating between one queue of each topic.
//!
//! All senders reuse one message object, so many messages share a unique key: RocketMQ's clients assign the
//! key once per object.

use std::sync::Arc;

use futures_util::stream::FuturesUnordered;
use futures_util::{StreamExt as _, future::BoxFuture};
use harness::ClusterView;
use harness::body;
use harness::outcome::Outcome;
use harness::raw_client::{Pipeline, Queue};
use parking_lot::Mutex;
use platform::RngSource;
use rand::Rng;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use tokio::sync::watch;
use tokio::time::{Instant, MissedTickBehavior, interval_at};

use super::clients::{Clients, Switches, worker_interval};
use super::sender::send_completion;
use crate::history::{Fields, Function, Kind, Process};
use crate::scenario::Connect;

/// Number of sends that share a unique key, across all senders.
const SENDS_PER_KEY: u32 = 64;
/// One in this many bursts opens a new connection. After a kill, all senders end up on the only remaining
/// follower; this spreads them out again.
const BURSTS_PER_CONNECTION: u32 = 24;

/// Models an application's reused message object, all of whose sends have the same unique key.
pub(super) struct SharedMessage(Mutex<Keys>);

struct Keys {
    rng: StdRng,
    key: Arc<str>,
    remaining: u32,
}

impl SharedMessage {
    pub(super) fn new(rng: &dyn RngSource) -> Self {
        Self(Mutex::new(Keys { rng: rng.rng("unique keys"), key: "".into(), remaining: 0 }))
    }

    /// The key for the next send. It changes after [`SENDS_PER_KEY`] sends.
    fn key(&self) -> Arc<str> {
        let mut keys = self.0.lock();
        if keys.remaining == 0 {
            let number: u128 = keys.rng.random();
            (keys.key, keys.remaining) = (format!("{number:032X}").into(), SENDS_PER_KEY);
        }
        keys.remaining -= 1;
        keys.key.clone()
    }
}

/// A logical process, which has at most one send in flight.
struct Worker {
    process: u64,
    sent: u64,
}

/// A completed send.
struct Completion {
    worker: Worker,
    connection: u64,
    is_acked: bool,
}

/// A sender and its connection.
struct Sender {
    clients: Clients,
    message: Arc<SharedMessage>,
    views: watch::Receiver<Option<ClusterView>>,
    rng: StdRng,
    connection: Option<(usize, Pipeline)>,
    idle: Vec<Worker>,
    in_flight: FuturesUnordered<BoxFuture<'static, Completion>>,
}

pub(super) async fn run(
    clients: Clients,
    switches: Arc<Switches>,
    views: watch::Receiver<Option<ClusterView>>,
    message: Arc<SharedMessage>,
    number: usize,
) {
    let spec = &clients.spec;
    let queues: Vec<Queue> =
        clients.queues.iter().skip(number % spec.queues).step_by(spec.queues).cloned().collect();
    let burst = spec.in_flight;
    let period = worker_interval(spec.rate, spec.concurrency) * burst as u32;
    // Stagger the senders, so that some burst is always in flight.
    let mut ticks = interval_at(Instant::now() + period * number as u32 / spec.concurrency as u32, period);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let rng = clients.rng.rng(&format!("pipelined sender {number}"));
    let (idle, in_flight) = (Vec::new(), FuturesUnordered::new());
    let mut sender = Sender { clients, message, views, rng, connection: None, idle, in_flight };
    let mut queue_cycle = queues.iter().cycle();
    while !switches.is_stopped() {
        tokio::select! {
            Some(completion) = sender.in_flight.next() => sender.complete(completion),
            _ = ticks.tick() => {
                if !switches.is_sending() || !sender.connect().await {
                    continue;
                }
                while sender.in_flight.len() < burst && let Some(queue) = queue_cycle.next() {
                    sender.start_send(queue).await;
                }
            }
        }
    }
    while sender.in_flight.next().await.is_some() {}
}

impl Sender {
    /// Keeps the current connection or opens one to another node. Sends in flight on the old connection are
    /// still awaited.
    async fn connect(&mut self) -> bool {
        if let Some((node, line)) = &self.connection
            && self.rng.random_range(0..BURSTS_PER_CONNECTION) > 0
            && line.is_open()
            && self.may_stay_at(*node)
        {
            return true;
        }
        self.connection = None;
        let nodes: Vec<usize> =
            self.clients.nodes.members().into_iter().filter(|node| self.may_connect_to(*node)).collect();
        let Some(&node) = nodes.choose(&mut self.rng) else { return false };
        let (client, addr) = (self.clients.client.clone(), self.clients.addr(node));
        let line = Pipeline::open(&client, &addr).await;
        self.connection = line.ok().map(|line| (node, line));
        self.connection.is_some()
    }

    /// Whether a sender may stay connected to this node.
    fn may_stay_at(&self, node: usize) -> bool {
        let leader = self.views.borrow().as_ref().and_then(ClusterView::leader);
        self.clients.spec.connect == Connect::Any || leader != Some(node)
    }

    /// Whether a sender may connect to this node now.
    fn may_connect_to(&self, node: usize) -> bool {
        let is_running = self.views.borrow().as_ref().is_some_and(|view| view.is_up(node));
        self.clients.proxy.is_some() || is_running && self.may_stay_at(node)
    }

    /// With `connect = "any"`, a sender leaves a node that does not acknowledge. It never leaves the proxy.
    fn complete(&mut self, completion: Completion) {
        let leaves =
            !completion.is_acked && self.clients.spec.connect == Connect::Any && self.clients.proxy.is_none();
        self.connection.take_if(|(_, line)| leaves && line.id() == completion.connection);
        self.idle.push(completion.worker);
    }

    /// Records a send and queues it on the connection, in order.
    async fn start_send(&mut self, queue: &Queue) {
        let Some((node, line)) = &self.connection else { return };
        let clients = self.clients.clone();
        let mut worker =
            self.idle.pop().unwrap_or_else(|| Worker { process: clients.recorder.new_process(), sent: 0 });
        let value = format!("{}-{}", worker.process, worker.sent);
        let attempt = format!("{value}.0");
        worker.sent += 1;
        let body = body::encode(&value, &attempt, clients.spec.body_bytes);
        let (connection, unique_key) = (line.id(), self.message.key());
        let fields = Fields {
            queue: Some(queue.to_string().into()),
            value: Some(value.into()),
            attempt: Some(attempt.into()),
            node: Some(clients.name(*node)),
            connection: Some(connection),
            unique_key: Some(unique_key.clone()),
            ..Fields::default()
        };
        clients.recorder.record(Process::Worker(worker.process), Kind::Invoke, Function::Send, fields);
        let sending = line.start_send(queue, body, &unique_key, clients.spec.timeout.mean).await;
        self.in_flight.push(Box::pin(async move {
            let (outcome, sent) = sending.await;
            let (kind, fields) = send_completion(&outcome, sent);
            clients.recorder.record(Process::Worker(worker.process), kind, Function::Send, fields);
            if matches!(outcome, Outcome::Unknown(_)) {
                worker = Worker { process: clients.recorder.new_process(), sent: 0 };
            }
            Completion { worker, connection, is_acked: outcome == Outcome::Acked }
        }));
    }
}
