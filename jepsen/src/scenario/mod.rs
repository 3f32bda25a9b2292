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
use harness::NODES_MAX;
use serde::Deserialize;
use thiserror::Error;

use crate::fault::FaultKind;

pub use attach::AttachSpec;
pub use builtin::{BUILTIN_SCENARIOS, BuiltinScenario, TEMPLATE};
pub use fault::{FaultSpec, Shape};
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
    /// The file is well formed, but describes something that cannot be run.
    #[error("{file} cannot be run:\n  {}", .problems.join("\n  "))]
    Invalid {
        /// The file's name.
        file: String,
        /// One sentence per problem.
        problems: Vec<String>,
    },
}

/// A validated scenario.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Scenario {
    /// The scenario's name, which matches its file name.
    pub name: String,
    /// A one-sentence description.
    #[serde(default)]
    pub about: String,
    /// The random seed. With 0, the run picks one and records it.
    #[serde(default)]
    pub seed: u64,
    /// The group to start.
    #[serde(default)]
    pub cluster: ClusterSpec,
    /// The existing group to use with `trireme chaos attach`.
    #[serde(default)]
    pub attach: Option<AttachSpec>,
    /// The workloads, which run concurrently.
    pub workload: Vec<Workload>,
    /// The phases, which run in order.
    pub phase: Vec<Phase>,
    /// The minimum coverage. A run that falls short is *unknown*.
    #[serde(default)]
    pub require: Require,
    /// Upper limits on the results. A run that exceeds one is *invalid*.
    #[serde(default)]
    pub limits: Limits,
}

/// The group under test.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct ClusterSpec {
    /// The number of broker nodes.
    pub nodes: usize,
    /// The number of name servers.
    pub namesrv: usize,
    /// The flush mode.
    pub flush: Flush,
    /// How the nodes are networked.
    pub backend: Backend,
    /// How the workloads reach the group.
    pub clients: ClientPath,
    /// The kind of disk under each store.
    pub disk: DiskKind,
    /// Size of each store's disk in MiB, unless it is a directory.
    pub disk_mib: u32,
    /// Whether the group gets an `archiveUrl`, in the output directory.
    pub bucket: bool,
    /// Whether clients must sign their requests.
    pub access: AccessMode,
    /// Broker properties that add to or override those of the harness.
    pub properties: BTreeMap<String, String>,
}

impl ClusterSpec {
    /// Whether the nodes delete consumed messages when their disks fill up. The harness turns that off by
    /// default.
    pub fn has_forced_retention(&self) -> bool {
        !self.bucket
            && self
                .properties
                .get("cleanFileForciblyEnable")
                .is_some_and(|value| value.eq_ignore_ascii_case("true"))
    }
}

/// The group's `accessMode`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum AccessMode {
    /// Requests are not checked.
    Off,
    /// The run creates a super user and switches the group to `enforce`. The workloads sign as that user.
    Enforce,
}

/// The kind of disk under each store. All but `Dir` need root.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum DiskKind {
    /// A subdirectory of the output directory.
    Dir,
    /// A tmpfs of a fixed size.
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
            bucket: false,
            access: AccessMode::Off,
            properties: BTreeMap::new(),
        }
    }
}

/// The short names of the `flushDiskType` values.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize, clap::ValueEnum)]
#[serde(rename_all = "lowercase")]
pub enum Flush {
    /// `SYNC_FLUSH`
    Sync,
    /// `ASYNC_FLUSH`
    Async,
}

impl Flush {
    /// The value of `flushDiskType`.
    pub fn property(self) -> &'static str {
        match self {
            Self::Sync => "SYNC_FLUSH",
            Self::Async => "ASYNC_FLUSH",
        }
    }
}

/// How the nodes are networked.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize, clap::ValueEnum)]
#[serde(rename_all = "lowercase")]
pub enum Backend {
    /// Loopback, through TCP relays that buffer data while a link is cut
    Proxy,
    /// One network namespace per node; a cut link drops packets (needs root and iproute2)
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

/// One workload.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Workload {
    /// The kind of workload.
    #[serde(rename = "use")]
    pub kind: WorkloadKind,
    /// The number of topics. Applies only to workloads that have their own.
    #[serde(default = "one")]
    pub topics: usize,
    /// Queues per topic.
    #[serde(default = "four")]
    pub queues: usize,
    /// The number of consumer groups, each of which reads everything.
    #[serde(default = "one")]
    pub groups: usize,
    /// Operations per second, across all workers.
    pub rate: u32,
    /// The number of workers. Each has one operation in flight, or up to `in_flight` sends.
    #[serde(default = "four")]
    pub concurrency: usize,
    /// The most sends that each `log` worker has in flight. Above 1, each worker pipelines its sends on its
    /// own connection, and many messages share a unique key, as when an application reuses a message object.
    #[serde(default = "one")]
    pub in_flight: usize,
    /// The nodes that the senders of `log` connect to.
    #[serde(default)]
    pub connect: Connect,
    /// The minimum body size. The value and its checksum need about 60 bytes.
    #[serde(default = "default_body_bytes")]
    pub body_bytes: usize,
    /// The request timeout, after which the outcome is unknown.
    #[serde(default = "default_timeout")]
    pub timeout: Span,
    /// The lifetime of a queue lock that is not renewed (a minute in RocketMQ), or the invisible time of a
    /// pop.
    #[serde(default = "default_lease")]
    pub lease: Span,
    /// The delay levels to use, from RocketMQ's defaults.
    #[serde(default = "default_levels")]
    pub levels: Vec<u8>,
}

/// The nodes that senders connect to.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Connect {
    /// Any node.
    #[default]
    Any,
    /// Only followers. When a follower is elected, its senders move to another node.
    Followers,
}

/// The kinds of workloads.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum WorkloadKind {
    /// Sends unique messages, and reads them back with several consumers.
    Log,
    /// Commits, queries and resets the offsets of `groups` consumer groups in the queues of `log`.
    Offsets,
    /// Queries the leader at every node and at the name server.
    Leader,
    /// Sends delayed messages to its own topics.
    Delay,
    /// Sends transactional messages to its own topics.
    Txn,
    /// Sends messages to its own topics, and consumes them with pop.
    Pop,
    /// Ordered consumers that compete for locks on the queues of `log`, and commit offsets.
    Ordered,
    /// Unsigned requests, which every node must reject.
    Unsigned,
    /// Sends messages to its own topics, which `groups` groups of each consumer kind join during the run.
    Join,
}

impl WorkloadKind {
    const ALL: [Self; 9] = [
        Self::Log,
        Self::Offsets,
        Self::Leader,
        Self::Delay,
        Self::Txn,
        Self::Pop,
        Self::Ordered,
        Self::Unsigned,
        Self::Join,
    ];

    /// Whether the workload has its own topics.
    pub fn has_topics(self) -> bool {
        matches!(self, Self::Log | Self::Delay | Self::Txn | Self::Pop | Self::Join)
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
            Self::Join => "join",
        }
    }
}

/// The delays of RocketMQ's first delay levels in milliseconds, starting at level 1.
pub const DELAY_LEVELS_MS: [u64; 5] = [1_000, 5_000, 10_000, 30_000, 60_000];

/// One phase of a run.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Phase {
    /// The phase's name in the report. The name `drain` selects the final read.
    pub name: String,
    /// The phase's duration or, for `drain`, its timeout.
    pub secs: Option<u64>,
    /// Whether messages are sent.
    #[serde(default = "yes")]
    pub sends: bool,
    /// At this interval, a new random subset of the phase's faults becomes active.
    pub mix: Option<Span>,
    /// Makes this a healing phase: ends all faults, and waits up to this long for the group to recover.
    pub recover_within: Option<Span>,
    /// The faults to inject.
    #[serde(default)]
    pub fault: Vec<FaultSpec>,
}

/// The minimum coverage of a run.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct Require {
    /// Injected faults of each kind.
    pub faults: BTreeMap<FaultKind, u64>,
    /// Acknowledged messages.
    pub acked: u64,
    /// Successful operations of each kind.
    pub ops: BTreeMap<String, u64>,
    /// Leader changes, counting the first leader.
    pub leaders_seen: u64,
    /// Messages of `log` that retention has deleted.
    pub expired: u64,
}

/// Upper limits on the results of a run.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct Limits {
    /// Lost messages.
    pub lost: u64,
    /// Messages duplicated by the broker.
    pub duplicated: u64,
    /// Sends of `log` that failed or whose outcome is unknown. Default: any number.
    pub unacked: Option<u64>,
    /// Delivered messages of `delay` that a node no longer serves at the end. Default: any number.
    pub delay_deleted: Option<u64>,
    /// The longest time without an acknowledgement while sends were running.
    pub unavailable_max: Option<Span>,
    /// The longest time from a fault to the next acknowledgement.
    pub recovery_max: Option<Span>,
    /// The longest time from the final healing until sends resume and every consumer has reached the end.
    /// Default: 60 s.
    pub liveness_max: Option<Span>,
}

/// The operations that `require.ops` may name.
const OPS: [&str; 26] = [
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
    "join-send",
    "join-read",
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
        if !(1..=NODES_MAX).contains(&nodes) {
            problems.push(format!("cluster.nodes is {nodes}; it must be between 1 and {NODES_MAX}"));
        }
        if self.cluster.namesrv != 1 {
            problems.push(format!("cluster.namesrv is {}; only 1 is supported", self.cluster.namesrv));
        }
        for workload in &self.workload {
            workload.problems(&mut problems);
            if workload.connect == Connect::Followers && nodes == 1 {
                problems.push("workload.connect = \"followers\" needs more than one node".to_owned());
            }
        }
        self.client_path_problems(&mut problems);
        problems.extend(self.member_change_problem());
        problems.extend(self.backend_problem());
        for kind in WorkloadKind::ALL {
            let count = self.workload.iter().filter(|workload| workload.kind == kind).count();
            // Without the `log` workload, nothing shows whether the group was available at all.
            if count > 1 || (kind == WorkloadKind::Log && count == 0) {
                problems.push(format!("workload `{}` appears {count} times", kind.name()));
            }
        }
        if self.workload_of(WorkloadKind::Unsigned).is_some() && self.cluster.access != AccessMode::Enforce {
            problems.push("workload `unsigned` needs cluster.access = \"enforce\"".to_owned());
        }
        if self.workload_of(WorkloadKind::Join).is_some() && self.cluster.has_forced_retention() {
            problems.push("workload `join` cannot be combined with cleanFileForciblyEnable".to_owned());
        }
        if let Some(fault) = self.faults().find(|fault| fault.kind.targets_bucket() && !self.cluster.bucket) {
            problems.push(format!("fault `{}` needs cluster.bucket = true", fault.kind.as_str()));
        }
        if self.require.expired > 0 && !self.cluster.has_forced_retention() {
            problems.push(
                "require.expired needs cleanFileForciblyEnable = \"true\" in cluster.properties".to_owned(),
            );
        }
        for op in self.require.ops.keys().filter(|op| !OPS.contains(&op.as_str())) {
            problems.push(format!(
                "require.ops names the unknown operation `{op}`; expected one of {}",
                OPS.join(", ")
            ));
        }
        if self.phase.is_empty() {
            problems.push("there must be at least one phase".to_owned());
        }
        for (at, phase) in self.phase.iter().enumerate() {
            phase.problems(nodes, at + 1 == self.phase.len(), &mut problems);
        }
        for kind in self.require.faults.keys() {
            let planned = self.faults().any(|fault| fault.kind == *kind);
            if !planned {
                problems.push(format!("require.faults names `{}`, but no phase injects it", kind.as_str()));
            }
        }
        problems
    }

    /// A mixed scenario may run without its relay faults, but one that has no others would test nothing.
    fn backend_problem(&self) -> Option<String> {
        let kind = self.faults().next()?.kind.as_str();
        let injects_nothing =
            self.cluster.backend == Backend::Netns && self.faults().all(|fault| fault.kind.needs_relays());
        injects_nothing.then(|| format!("fault `{kind}` needs cluster.backend = \"proxy\""))
    }

    /// Nodes that join have no relays, namespaces or disks of their own, and the command has no credentials.
    fn member_change_problem(&self) -> Option<String> {
        let change = self.faults().find(|fault| fault.kind.changes_members())?;
        let conflicts = [
            (self.faults().any(|fault| fault.kind.is_network_fault()), "network faults"),
            (self.cluster.backend == Backend::Netns, "cluster.backend = \"netns\""),
            (self.cluster.disk != DiskKind::Dir, "cluster.disk"),
            (self.cluster.access == AccessMode::Enforce, "cluster.access = \"enforce\""),
        ];
        let (_, conflict) = conflicts.into_iter().find(|(applies, _)| *applies)?;
        Some(format!("fault `{}` cannot be combined with {conflict}", change.kind.as_str()))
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
            problems.push(format!("workload `{name}`: `in_flight` and `connect` apply only to `log`"));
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
                problems.push(format!("workload.{name} is {value}; it must be between {min} and {max}"));
            }
        }
        let highest = DELAY_LEVELS_MS.len() as u8;
        if self.levels.is_empty() || self.levels.iter().any(|level| !(1..=highest).contains(level)) {
            problems.push(format!(
                "workload.levels is {:?}; levels must be between 1 and {highest}",
                self.levels
            ));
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
            problems.push("phase `drain` must be the last one".to_owned());
        }
        if (self.is_drain() || self.recover_within.is_some()) && !self.fault.is_empty() {
            problems.push(format!("phase `{name}` heals or drains, so it cannot have faults"));
        }
        if self.mix.is_some_and(|mix| mix.mean < Duration::from_secs(1) || !mix.jitter.is_zero()) {
            problems.push(format!("phase `{name}`: `mix` must be at least 1s and have no jitter"));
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
