//! The state that the clients of all workloads share: connections, addresses, the recorder and the control
//! switches.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use harness::outcome::Outcome;
use harness::raw_client::{Queue, RawClient};
use platform::RngSource;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use tokio::sync::watch;

use super::outstanding::Outstanding;
use crate::group::Nodes;
use crate::history::{Fields, Function, Kind, Process};
use crate::recorder::Recorder;
use crate::scenario::{DELAY_LEVELS_MS, Workload, WorkloadKind};

/// The name under which the history records the proxy in place of a node.
pub const PROXY: &str = "proxy";

/// The context of a workload's clients.
#[derive(Clone)]
pub struct Clients {
    /// Records the history.
    pub recorder: Recorder,
    /// The client for all requests.
    pub client: RawClient,
    /// The nodes' names and addresses.
    pub nodes: Arc<Nodes>,
    /// The group's address at the proxy. If it is set, it replaces the address of every node.
    pub proxy: Option<Arc<str>>,
    /// Whether only the leader serves pulls, as in RocketMQ.
    pub only_leader_reads: bool,
    /// Whether the group may delete messages during the run. Consumers then skip to the first message that is
    /// left.
    pub retention: bool,
    /// The prefix of every name that the run creates.
    pub prefix: Arc<str>,
    /// The name server's address.
    pub namesrv: Arc<str>,
    /// The queues of `log`.
    pub queues: Arc<[Queue]>,
    /// When the last delayed message is due, in nanoseconds since the start of the run, or 0 if there is
    /// none.
    pub delayed_until: Arc<AtomicU64>,
    /// Messages that are yet to be delivered or acknowledged.
    pub outstanding: Outstanding,
    /// The source of random choices.
    pub rng: Arc<dyn RngSource>,
    /// The workload's settings.
    pub spec: Workload,
    /// Settings for the senders that scenario files do not have.
    pub send_options: SendOptions,
}

/// Message settings that only a [`crate::scripted::ScriptedRun`] uses.
#[derive(Clone, Copy, Debug, Default)]
pub struct SendOptions {
    /// Whether each message of `log` has its own unique key, as with RocketMQ's clients.
    pub has_unique_key: bool,
    /// The delay of every message of `delay`, instead of a random level.
    pub delay: Option<Delay>,
}

/// The delay of a message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Delay {
    /// One of the levels in [`DELAY_LEVELS_MS`], counted from 1.
    Level(u8),
    /// A timer, in milliseconds.
    Timer(u64),
}

impl Delay {
    pub(super) fn ms(self) -> u64 {
        match self {
            Self::Level(level) => DELAY_LEVELS_MS[usize::from(level) - 1],
            Self::Timer(ms) => ms,
        }
    }

    /// The encoded message property that requests this delay.
    pub(super) fn property(self) -> String {
        match self {
            Self::Level(level) => format!("DELAY\u{1}{level}\u{2}"),
            Self::Timer(ms) => format!("TIMER_DELAY_MS\u{1}{ms}\u{2}"),
        }
    }
}

/// Runs an operation, and records its invocation and its completion.
pub(super) async fn record_op(
    clients: &Clients,
    process: u64,
    function: Function,
    request: Fields,
    operation: impl Future<Output = (Kind, Fields)>,
) -> Kind {
    clients.recorder.record(Process::Worker(process), Kind::Invoke, function, request);
    let (kind, response) = operation.await;
    clients.recorder.record(Process::Worker(process), kind, function, response);
    kind
}

/// The fields of a completion that failed or whose outcome is unknown.
pub(super) fn error_fields(cause: &str) -> Fields {
    Fields { error: Some(cause.to_owned()), ..Fields::default() }
}

/// The completion event for the outcome of a write.
pub(super) fn completion_of(outcome: Outcome) -> (Kind, Fields) {
    match outcome {
        Outcome::Acked => (Kind::Ok, Fields::default()),
        Outcome::Failed(cause) => (Kind::Fail, error_fields(&cause)),
        Outcome::Unknown(cause) => (Kind::Info, error_fields(&cause)),
    }
}

/// The interval at which each of `workers` must operate for a total of `rate` per second.
pub(super) fn worker_interval(rate: u32, workers: usize) -> Duration {
    (Duration::from_secs(1) * workers as u32 / rate).max(Duration::from_micros(100))
}

impl Clients {
    /// The number of nodes.
    pub(super) fn size(&self) -> usize {
        self.nodes.size()
    }

    /// One of the current members.
    pub(super) fn random_member(&self, rng: &mut StdRng) -> usize {
        self.nodes.members().choose(rng).copied().unwrap_or_default()
    }

    /// The address at which clients currently reach `node`.
    pub(super) fn addr(&self, node: usize) -> Arc<str> {
        self.proxy.clone().unwrap_or_else(|| self.nodes.addr(node))
    }

    /// The name under which the history records `node`.
    pub(super) fn name(&self, node: usize) -> Arc<str> {
        if self.proxy.is_some() { PROXY.into() } else { self.nodes.name(node) }
    }

    /// A copy of these clients that bypasses the proxy, for operations that must reach a particular node.
    #[must_use]
    pub fn direct(&self) -> Self {
        Self { proxy: None, ..self.clone() }
    }

    /// The queues of a workload. Topics are named `t0`, `t1`, ... for `log`, and start with `d` for `delay`,
    /// `x` for `txn`, `p` for `pop` and `j` for `join`.
    pub fn queues(prefix: &str, spec: &Workload) -> Vec<Queue> {
        let topics = (0..spec.topics).map(|topic| Arc::<str>::from(topic_name(prefix, spec.kind, topic)));
        let queue_ids = 0..spec.queues as u32;
        topics
            .flat_map(|topic| queue_ids.clone().map(move |queue_id| Queue { topic: topic.clone(), queue_id }))
            .collect()
    }
}

impl Clients {
    /// The name of a workload's topic.
    pub fn topic(&self, kind: WorkloadKind, number: usize) -> String {
        topic_name(&self.prefix, kind, number)
    }

    /// The name of a consumer group of `offsets`.
    pub fn group(&self, number: usize) -> String {
        group_name(&self.prefix, number)
    }

    /// The consumer group of `ordered`.
    pub fn ordered_group(&self) -> String {
        ordered_group_name(&self.prefix)
    }

    /// The same context for another workload.
    #[must_use]
    pub fn with_spec(&self, spec: &Workload) -> Self {
        Self { spec: spec.clone(), ..self.clone() }
    }
}

/// The name of a workload's topic.
pub fn topic_name(prefix: &str, kind: WorkloadKind, number: usize) -> String {
    let letter = match kind {
        WorkloadKind::Delay => 'd',
        WorkloadKind::Txn => 'x',
        WorkloadKind::Pop => 'p',
        WorkloadKind::Join => 'j',
        WorkloadKind::Log
        | WorkloadKind::Offsets
        | WorkloadKind::Leader
        | WorkloadKind::Ordered
        | WorkloadKind::Unsigned => 't',
    };
    format!("{prefix}{letter}{number}")
}

/// The name of a consumer group of `offsets`.
pub fn group_name(prefix: &str, number: usize) -> String {
    format!("{prefix}og{number}")
}

/// The name of a consumer group of `log`. It commits offsets only in a run with retention.
pub fn poller_group_name(prefix: &str, number: usize) -> String {
    format!("{prefix}lg{number}")
}

/// The name of the consumer group of `ordered`.
pub fn ordered_group_name(prefix: &str) -> String {
    format!("{prefix}ordered")
}

/// The name of the consumer group of `pop`.
pub fn pop_group_name(prefix: &str) -> String {
    format!("{prefix}pop")
}

/// The switches that control the running workloads.
#[derive(Default)]
pub struct Switches {
    sending: AtomicBool,
    catching_up: AtomicBool,
    stopped: AtomicBool,
    /// The number of acknowledged sends, except pipelined and transactional ones.
    pub(super) acks: watch::Sender<u64>,
}

impl Switches {
    pub(super) fn count_ack(&self) {
        self.acks.send_modify(|acks| *acks += 1);
    }

    /// Starts or pauses the senders.
    pub fn set_sending(&self, on: bool) {
        self.sending.store(on, Ordering::Relaxed);
    }

    pub(super) fn is_sending(&self) -> bool {
        self.sending.load(Ordering::Relaxed)
    }

    /// Makes the consumers read as fast as they can from now on.
    pub(super) fn catch_up(&self) {
        self.catching_up.store(true, Ordering::Relaxed);
    }

    pub(super) fn is_catching_up(&self) -> bool {
        self.catching_up.load(Ordering::Relaxed)
    }

    /// Stops every client after its current operation.
    pub(super) fn stop(&self) {
        self.stopped.store(true, Ordering::Relaxed);
    }

    pub(super) fn is_stopped(&self) -> bool {
        self.stopped.load(Ordering::Relaxed)
    }
}
