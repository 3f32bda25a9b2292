//! Scenario files: the cluster, the workloads, the phases with their faults, and the coverage that a run must
//! reach.
//!
//! A scenario is a TOML file; `scenarios/my-scenario.toml` documents the format. Parsing rejects anything
//! that this version cannot do and lists every problem, because a fault that silently does not happen would
//! make a pass meaningless.

mod attach;
mod builtin;
mod fault;
pub mod plan;
mod spans;
mod target;

use std::collections::BTreeMap;
use std::time::Duration;

use harness::Capability;
use serde::Deserialize;
use thiserror::Error;

pub use attach::AttachSpec;
pub use builtin::{BUILTIN_SCENARIOS, BuiltinScenario, TEMPLATE};
pub use fault::{FaultKind, FaultSpec, Shape};
pub use spans::{Jump, Span};
pub use target::Target;

/// A scenario that cannot be run.
#[derive(Debug, Error)]
pub enum ScenarioError {
    /// Malformed TOML, an unknown key or a value of the wrong type.
    #[error("{file} is not a scenario: {message}")]
    Syntax {
        /// The file's name.
        file: String,
        /// The parser's message, which quotes the line.
        message: String,
    },
    /// Everything that is well-formed and still impossible.
    #[error("{file} cannot be run:\n  {}", .problems.join("\n  "))]
    Invalid {
        /// Where it came from.
        file: String,
        /// One sentence each.
        problems: Vec<String>,
    },
}

/// A whole scenario, checked.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Scenario {
    /// Its name, which is also its file's.
    pub name: String,
    /// What it shows, in a sentence.
    #[serde(default)]
    pub about: String,
    /// Of every random choice; 0 picks one and records it.
    #[serde(default)]
    pub seed: u64,
    /// What is started.
    #[serde(default)]
    pub cluster: ClusterSpec,
    /// A group that runs anyway, for `trireme chaos attach`.
    #[serde(default)]
    pub attach: Option<AttachSpec>,
    /// What it is loaded with.
    pub workload: Vec<Workload>,
    /// What happens when, one after the other.
    pub phase: Vec<Phase>,
    /// What must have been seen for the verdict to count; otherwise it is *unknown*.
    #[serde(default)]
    pub require: Require,
    /// What the figures must not exceed; otherwise the verdict is *invalid*.
    #[serde(default)]
    pub limits: Limits,
}

/// The group under test.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct ClusterSpec {
    /// Nodes of the broker group.
    pub nodes: usize,
    /// Name servers.
    pub namesrv: usize,
    /// When an acknowledged message is on disk.
    pub flush: Flush,
    /// Where the processes run.
    pub backend: Backend,
    /// How the workloads reach the group.
    pub clients: ClientPath,
    /// What the stores lie on.
    pub disk: DiskKind,
    /// Size of each store's disk in MiB, unless it is a directory.
    pub disk_mib: u32,
    /// Whether clients must sign their requests.
    pub access: AccessMode,
    /// Properties of every node, beside the harness's own.
    pub properties: BTreeMap<String, String>,
}

impl ClusterSpec {
    /// Whether the nodes delete their oldest messages when their disks fill up. The harness turns that off by
    /// default.
    pub fn has_forced_retention(&self) -> bool {
        self.properties.get("cleanFileForciblyEnable").is_some_and(|value| value.eq_ignore_ascii_case("true"))
    }
}

/// The group's `accessMode`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum AccessMode {
    /// Anybody may do anything.
    Off,
    /// The run creates a super user and switches the group to `enforce`. The workloads sign as that user.
    Enforce,
}

/// What the stores lie on. Everything but a directory needs root.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum DiskKind {
    /// A directory under the run's own.
    Dir,
    /// Memory, of a certain size.
    Tmpfs,
    /// An ext4 image on a loop device.
    Ext4,
}

impl Default for ClusterSpec {
    fn default() -> Self {
        Self {
            nodes: 3,
            namesrv: 1,
            flush: Flush::Sync,
            backend: Backend::Proxy,
            clients: ClientPath::Direct,
            disk: DiskKind::Dir,
            disk_mib: 512,
            access: AccessMode::Off,
            properties: BTreeMap::new(),
        }
    }
}

/// `flushDiskType`, in short.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize, clap::ValueEnum)]
#[serde(rename_all = "lowercase")]
pub enum Flush {
    /// `SYNC_FLUSH`
    Sync,
    /// `ASYNC_FLUSH`
    Async,
}

impl Flush {
    /// The word of the property file.
    pub fn property(self) -> &'static str {
        match self {
            Self::Sync => "SYNC_FLUSH",
            Self::Async => "ASYNC_FLUSH",
        }
    }
}

/// Where the processes run, and what lies between them.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize, clap::ValueEnum)]
#[serde(rename_all = "lowercase")]
pub enum Backend {
    /// On this machine's own address, behind proxies that hold back what is cut
    Proxy,
    /// Each on a host of its own, between which packets are lost (root, iproute2)
    Netns,
}

/// How the workloads reach the group.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize, clap::ValueEnum)]
#[serde(rename_all = "lowercase")]
pub enum ClientPath {
    /// Clients connect to the nodes
    Direct,
    /// Clients connect to a `trireme proxy` that the run starts
    Proxy,
}

/// One load.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Workload {
    /// Which.
    #[serde(rename = "use")]
    pub kind: WorkloadKind,
    /// Topics written to. `offsets` and `leader` have none of their own.
    #[serde(default = "one")]
    pub topics: usize,
    /// Queues a topic.
    #[serde(default = "four")]
    pub queues: usize,
    /// Consumer groups, each reading everything.
    #[serde(default = "one")]
    pub groups: usize,
    /// Operations a second, over all workers.
    pub rate: u32,
    /// Workers, each with one operation under way at a time, or with `in_flight` sends.
    #[serde(default = "four")]
    pub concurrency: usize,
    /// Sends of `log` that each worker has under way at a time, at most. With more than one it has a
    /// connection of its own, does not wait for answers, and sends one message object to all topics again and
    /// again, so that many share a unique key.
    #[serde(default = "one")]
    pub in_flight: usize,
    /// Which nodes the senders of `log` connect to.
    #[serde(default)]
    pub connect: Connect,
    /// Bytes a body, at least; the value and its checksum need about 60.
    #[serde(default = "default_body_bytes")]
    pub body_bytes: usize,
    /// How long one send may take until its outcome is unknown.
    #[serde(default = "default_timeout")]
    pub timeout: Span,
    /// How long a queue lock holds that is not renewed (of RocketMQ's brokers a minute), or a popped message
    /// is its consumer's.
    #[serde(default = "default_lease")]
    pub lease: Span,
    /// Delay levels used, each of RocketMQ's own.
    #[serde(default = "default_levels")]
    pub levels: Vec<u8>,
}

/// Which nodes senders connect to.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Connect {
    /// Any node.
    #[default]
    Any,
    /// Nodes that do not lead. When one of them does, its senders connect to another node.
    Followers,
}

/// The loads that this version knows.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum WorkloadKind {
    /// Unique messages to queues, read back by several consumers.
    Log,
    /// Consumer offsets of `groups` groups in the queues of `log`, stored, asked for and reset.
    Offsets,
    /// Questions for the leader at every node and at the name server.
    Leader,
    /// Messages that are to be delivered later, to topics of their own.
    Delay,
    /// Messages that are delivered if their transaction is committed, to topics of their own.
    Txn,
    /// Messages that members of a consumer group have for a time, in topics of their own.
    Pop,
    /// Members of a consumer group that lock the queues of `log`, and say how far it is.
    Ordered,
    /// Requests without a signature, which every node must refuse.
    Unsigned,
}

impl WorkloadKind {
    const ALL: [Self; 8] = [
        Self::Log,
        Self::Offsets,
        Self::Leader,
        Self::Delay,
        Self::Txn,
        Self::Pop,
        Self::Ordered,
        Self::Unsigned,
    ];

    /// Whether the workload has its own topics.
    pub fn has_topics(self) -> bool {
        matches!(self, Self::Log | Self::Delay | Self::Txn | Self::Pop)
    }

    /// The workload's name in scenario files.
    pub fn name(self) -> &'static str {
        match self {
            Self::Log => "log",
            Self::Offsets => "offsets",
            Self::Leader => "leader",
            Self::Delay => "delay",
            Self::Txn => "txn",
            Self::Pop => "pop",
            Self::Ordered => "ordered",
            Self::Unsigned => "unsigned",
        }
    }
}

/// How long RocketMQ's first delay levels hold a message back, in milliseconds: level 1 and on.
pub const DELAY_LEVELS_MS: [u64; 5] = [1_000, 5_000, 10_000, 30_000, 60_000];

/// A stretch of the run.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Phase {
    /// What it is called in the report. `drain` is the final reading.
    pub name: String,
    /// How long it lasts; for `drain`, how long it may last.
    pub secs: Option<u64>,
    /// Whether messages are sent.
    #[serde(default = "yes")]
    pub sends: bool,
    /// Every so long other faults of this phase are drawn, or none, and the rest stay away.
    pub mix: Option<Span>,
    /// Heals everything and waits, at most this long, until the group serves again.
    pub recover_within: Option<Span>,
    /// What happens in it.
    #[serde(default)]
    pub fault: Vec<FaultSpec>,
}

/// What a run must have seen.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct Require {
    /// How often each fault was installed, at least.
    pub faults: BTreeMap<FaultKind, u64>,
    /// Acknowledged messages, at least.
    pub acked: u64,
    /// Operations of each function that took effect, at least.
    pub ops: BTreeMap<String, u64>,
    /// Changes of who leads, counted with the first leader, at least.
    pub leaders_seen: u64,
    /// Messages of `log` that retention has deleted, at least.
    pub expired: u64,
}

/// What the figures must not exceed.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct Limits {
    /// Lost messages.
    pub lost: u64,
    /// Messages duplicated by the broker.
    pub duplicated: u64,
    /// Sends of `log` that failed or whose outcome is unknown. Default: any number.
    pub unacked: Option<u64>,
    /// The longest time without an acknowledgement while sends were running.
    pub unavailable_max: Option<Span>,
    /// The longest time from a fault to the next acknowledgement.
    pub recovery_max: Option<Span>,
    /// The longest time from the final healing until sends resume and every consumer has reached the end.
    /// Default: 60 s.
    pub liveness_max: Option<Span>,
}

/// The operations that `require.ops` may name.
const OPS: [&str; 24] = [
    "send",
    "poll",
    "drain",
    "max",
    "commit",
    "query",
    "reset",
    "delay-send",
    "delay-poll",
    "txn-half",
    "txn-end",
    "txn-check",
    "txn-poll",
    "pop-send",
    "pop",
    "pop-ack",
    "pop-later",
    "lock",
    "unlock",
    "owner-query",
    "owner-commit",
    "leader",
    "local-leader",
    "route",
];

fn one() -> usize {
    1
}

fn four() -> usize {
    4
}

fn yes() -> bool {
    true
}

fn default_body_bytes() -> usize {
    256
}

fn default_levels() -> Vec<u8> {
    (1..=DELAY_LEVELS_MS.len() as u8).collect()
}

fn default_lease() -> Span {
    Span { mean: Duration::from_secs(60), jitter: Duration::ZERO }
}

fn default_timeout() -> Span {
    // Shorter than the 3 s of RocketMQ's clients, so that a worker stuck on a paused node soon tries another.
    Span { mean: Duration::from_secs(1), jitter: Duration::ZERO }
}

impl Scenario {
    /// Parses and validates a scenario. `file` names it in errors.
    ///
    /// # Errors
    /// The first syntax error, or else all validation problems at once.
    pub fn parse(text: &str, file: &str) -> Result<Self, ScenarioError> {
        let scenario: Self = toml::from_str(text)
            .map_err(|error| ScenarioError::Syntax { file: file.to_owned(), message: error.to_string() })?;
        let problems = scenario.problems();
        if problems.is_empty() {
            Ok(scenario)
        } else {
            Err(ScenarioError::Invalid { file: file.to_owned(), problems })
        }
    }

    /// The workload of the given kind, if the scenario has one.
    pub fn workload_of(&self, kind: WorkloadKind) -> Option<&Workload> {
        self.workload.iter().find(|workload| workload.kind == kind)
    }

    /// The faults of all phases.
    pub fn faults(&self) -> impl Iterator<Item = &FaultSpec> {
        self.phase.iter().flat_map(|phase| &phase.fault)
    }

    /// The special capabilities that the machine needs to run this scenario.
    pub fn needs(&self) -> Vec<Capability> {
        let mut needs: Vec<_> = self.faults().filter_map(|fault| fault.kind.needs()).collect();
        needs.extend((self.cluster.backend == Backend::Netns).then_some(Capability::Hosts));
        needs.extend((self.cluster.disk == DiskKind::Tmpfs).then_some(Capability::SmallDisk));
        needs.sort_unstable();
        needs.dedup();
        needs
    }

    /// The total duration of the timed phases, excluding recovery and drain.
    pub fn duration(&self) -> Duration {
        let timed = self.phase.iter().filter(|phase| !phase.is_drain());
        Duration::from_secs(timed.filter_map(|phase| phase.secs).sum())
    }

    fn problems(&self) -> Vec<String> {
        let mut problems = Vec::new();
        let nodes = self.cluster.nodes;
        if !(1..=9).contains(&nodes) {
            problems.push(format!("cluster.nodes is {nodes}; between 1 and 9 are possible"));
        }
        if self.cluster.namesrv != 1 {
            problems.push(format!("cluster.namesrv is {}; this version starts one", self.cluster.namesrv));
        }
        for workload in &self.workload {
            workload.problems(&mut problems);
            if workload.connect == Connect::Followers && nodes == 1 {
                problems.push("workload.connect wants followers; one node has none".to_owned());
            }
        }
        self.client_path_problems(&mut problems);
        for kind in WorkloadKind::ALL {
            let count = self.workload.iter().filter(|workload| workload.kind == kind).count();
            // Without the `log` workload, nothing shows whether the group was available at all.
            if count > 1 || (kind == WorkloadKind::Log && count == 0) {
                problems.push(format!("workload `{}` stands there {count} times", kind.name()));
            }
        }
        if self.workload_of(WorkloadKind::Unsigned).is_some() && self.cluster.access != AccessMode::Enforce {
            problems.push("workload `unsigned` needs cluster.access = \"enforce\"".to_owned());
        }
        if self.require.expired > 0 && !self.cluster.has_forced_retention() {
            problems.push(
                "require.expired needs cleanFileForciblyEnable = \"true\" in cluster.properties".to_owned(),
            );
        }
        for op in self.require.ops.keys().filter(|op| !OPS.contains(&op.as_str())) {
            problems.push(format!("require.ops wants `{op}`; there are {}", OPS.join(", ")));
        }
        if self.phase.is_empty() {
            problems.push("no phase: nothing would happen".to_owned());
        }
        for (at, phase) in self.phase.iter().enumerate() {
            phase.problems(nodes, at + 1 == self.phase.len(), &mut problems);
        }
        for kind in self.require.faults.keys() {
            let planned = self.faults().any(|fault| fault.kind == *kind);
            if !planned {
                problems.push(format!("require.faults wants `{}`, which no phase does", kind.as_str()));
            }
        }
        problems
    }

    fn client_path_problems(&self, problems: &mut Vec<String>) {
        match self.cluster.clients {
            ClientPath::Direct => {
                if let Some(fault) = self.faults().find(|fault| fault.kind.targets_proxy()) {
                    problems
                        .push(format!("fault `{}` needs cluster.clients = \"proxy\"", fault.kind.as_str()));
                }
            }
            ClientPath::Proxy => {
                if self.workload.iter().any(|workload| workload.connect == Connect::Followers) {
                    problems.push(
                        "workload.connect = \"followers\" needs cluster.clients = \"direct\"".to_owned(),
                    );
                }
            }
        }
    }
}

impl Workload {
    /// Whether each sender pipelines its sends on its own connection.
    pub fn is_pipelined(&self) -> bool {
        self.in_flight > 1 || self.connect != Connect::Any
    }

    fn problems(&self, problems: &mut Vec<String>) {
        if self.is_pipelined() && self.kind != WorkloadKind::Log {
            let name = self.kind.name();
            problems.push(format!("workload `{name}`: `in_flight` and `connect` are for `log`"));
        }
        let bounds = [
            ("topics", self.topics as u64, 1, 100),
            ("queues", self.queues as u64, 1, 64),
            ("groups", self.groups as u64, 0, 8),
            ("rate", self.rate.into(), 1, 100_000),
            ("concurrency", self.concurrency as u64, 1, 256),
            ("in_flight", self.in_flight as u64, 1, 256),
            ("body_bytes", self.body_bytes as u64, 0, 1 << 20),
        ];
        for (name, value, min, max) in bounds {
            if !(min..=max).contains(&value) {
                problems.push(format!("workload.{name} is {value}; between {min} and {max} are possible"));
            }
        }
        let highest = DELAY_LEVELS_MS.len() as u8;
        if self.levels.is_empty() || self.levels.iter().any(|level| !(1..=highest).contains(level)) {
            problems
                .push(format!("workload.levels is {:?}; levels 1 to {highest} are possible", self.levels));
        }
    }
}

impl Phase {
    /// Whether this phase is the final read.
    pub fn is_drain(&self) -> bool {
        self.name == "drain"
    }

    fn problems(&self, nodes: usize, last: bool, problems: &mut Vec<String>) {
        let name = &self.name;
        match (self.secs, self.recover_within) {
            (None, None) => problems.push(format!("phase `{name}` has neither `secs` nor `recover_within`")),
            (Some(_), Some(_)) => {
                problems.push(format!("phase `{name}` has both `secs` and `recover_within`"));
            }
            _ => {}
        }
        if self.is_drain() && !last {
            problems.push("phase `drain` is not the last one".to_owned());
        }
        if (self.is_drain() || self.recover_within.is_some()) && !self.fault.is_empty() {
            problems.push(format!("phase `{name}` heals, and has faults"));
        }
        if self.mix.is_some_and(|mix| mix.mean < Duration::from_secs(1) || !mix.jitter.is_zero()) {
            problems.push(format!("phase `{name}`, `mix`: a second or more is possible, without +-"));
        }
        for fault in &self.fault {
            let problem = fault.problem(nodes).or_else(|| fault.schedule_problem(self.secs?));
            problems.extend(
                problem.map(|problem| format!("phase `{name}`, `{}`: {problem}", fault.kind.as_str())),
            );
        }
    }
}

#[cfg(test)]
mod tests;
