//! The faults that a scenario can inject, and their parameters.

use std::time::Duration;

use harness::Capability;
use serde::{Deserialize, Serialize};

use super::{Jump, Span, Target};
use crate::history::Function;

/// A fault in a phase, which is injected once or repeatedly.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct FaultSpec {
    /// The kind of fault.
    #[serde(rename = "do")]
    pub kind: FaultKind,
    /// The nodes to inject it into.
    pub target: Option<Target>,
    /// The interval, for a repeated fault.
    pub every: Option<Span>,
    /// The time after the start of the phase, for a single fault.
    pub at: Option<Span>,
    /// How long a killed node stays down.
    pub down: Option<Span>,
    /// How long the fault lasts.
    #[serde(rename = "for")]
    pub lasts: Option<Span>,
    /// The size of a clock jump, or the added delay of a slow link.
    pub by: Option<Jump>,
    /// Which links a partition cuts.
    pub shape: Option<Shape>,
}

/// The links between the nodes that a partition cuts. Clients can always reach every node.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Shape {
    /// The target is cut off from all other nodes, in both directions.
    #[default]
    Isolate,
    /// The target can send but not receive.
    OneWayIn,
    /// The target can receive but not send.
    OneWayOut,
    /// The target reaches every node, but the others cannot reach each other.
    Bridge,
    /// Each node reaches only its two neighbors. The target is ignored.
    Ring,
}

/// The kinds of faults.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum FaultKind {
    /// SIGKILL, and a restart after `down`.
    Kill,
    /// SIGKILL of all nodes at the same moment, and their restart after `down`.
    KillAll,
    /// SIGSTOP, and SIGCONT after `for`.
    Pause,
    /// SIGTERM and restart of each node in turn, waiting for it to rejoin.
    RollingRestart,
    /// Repeated leadership transfers to random nodes.
    TransferStorm,
    /// Kills the node, deletes its store, and restarts it after `down`.
    Wipe,
    /// Copies the node's store, and restores that copy `for` later. The node is killed for both steps.
    DiskRollback,
    /// Kills the node, flips one bit in its log, and restarts it after `down`.
    BitFlip,
    /// Shifts the node's wall clock by `by`, such as `-600s`.
    ClockJump,
    /// Stops reading the node's log output, so that the pipe fills up.
    StuckLog,
    /// Fills the node's disk. Needs `cluster.disk = "tmpfs"` or `"ext4"`.
    FullDisk,
    /// Restarts the node with a cold page cache and throttled reads.
    SlowRead,
    /// Discards all unsynced writes, and restarts the node after `down`. Needs `cluster.disk = "ext4"`.
    PowerCut,
    /// Cuts the links given by `shape`.
    Partition,
    /// Cuts and restores the target's links in quick succession.
    Flap,
    /// Cuts all links one by one, and restores them in a different order.
    Swizzle,
    /// Delays the target's links by `by`, and limits their throughput.
    SlowLink,
    /// SIGKILL of the name server, and a restart with no state after `down`.
    KillNamesrv,
    /// SIGKILL of the proxy, and a restart after `down`. Needs `cluster.clients = "proxy"`.
    KillProxy,
    /// SIGTERM of the proxy, and a restart after `down`. Needs `cluster.clients = "proxy"`.
    StopProxy,
}

impl FaultKind {
    /// What the history calls it.
    pub fn function(self) -> Function {
        match self {
            Self::Kill => Function::Kill,
            Self::KillAll => Function::KillAll,
            Self::Pause => Function::Pause,
            Self::RollingRestart => Function::RollingRestart,
            Self::TransferStorm => Function::TransferStorm,
            Self::Wipe => Function::Wipe,
            Self::DiskRollback => Function::DiskRollback,
            Self::BitFlip => Function::BitFlip,
            Self::ClockJump => Function::ClockJump,
            Self::StuckLog => Function::StuckLog,
            Self::FullDisk => Function::FullDisk,
            Self::SlowRead => Function::SlowRead,
            Self::PowerCut => Function::PowerCut,
            Self::Partition => Function::Partition,
            Self::Flap => Function::Flap,
            Self::Swizzle => Function::Swizzle,
            Self::SlowLink => Function::SlowLink,
            Self::KillNamesrv => Function::KillNamesrv,
            Self::KillProxy => Function::KillProxy,
            Self::StopProxy => Function::StopProxy,
        }
    }

    /// The fault's name in scenario files and histories.
    pub fn as_str(self) -> &'static str {
        self.function().as_str()
    }

    /// Whether the fault can be injected into an attached group.
    pub fn supports_attach(self) -> bool {
        matches!(self, Self::Kill | Self::KillAll | Self::Pause | Self::RollingRestart | Self::TransferStorm)
    }

    /// Whether the fault affects the links between the nodes.
    pub fn is_network_fault(self) -> bool {
        matches!(self, Self::Partition | Self::Flap | Self::Swizzle | Self::SlowLink)
    }

    /// Whether it hits the proxy between the clients and the group.
    pub fn targets_proxy(self) -> bool {
        matches!(self, Self::KillProxy | Self::StopProxy)
    }

    /// What the machine must offer.
    pub(super) fn needs(self) -> Option<Capability> {
        match self {
            Self::ClockJump => Some(Capability::Clock),
            Self::FullDisk => Some(Capability::SmallDisk),
            Self::PowerCut => Some(Capability::PowerCut),
            Self::SlowRead => Some(Capability::SlowReads),
            _ => None,
        }
    }

    /// Which of the keys `target`, `down`, `for` and `by` apply to the fault.
    fn keys(self) -> [bool; 4] {
        match self {
            Self::Kill | Self::Wipe | Self::BitFlip | Self::PowerCut => [true, true, false, false],
            Self::KillAll | Self::RollingRestart | Self::KillNamesrv | Self::KillProxy | Self::StopProxy => {
                [false, true, false, false]
            }
            Self::Pause
            | Self::DiskRollback
            | Self::StuckLog
            | Self::FullDisk
            | Self::SlowRead
            | Self::Partition
            | Self::Flap => [true, false, true, false],
            Self::ClockJump | Self::SlowLink => [true, false, true, true],
            Self::TransferStorm | Self::Swizzle => [false, false, true, false],
        }
    }
}

impl FaultSpec {
    /// Reports a fault whose first occurrence can fall outside a phase of `phase_secs`, where it would never
    /// happen.
    pub(super) fn schedule_problem(&self, phase_secs: u64) -> Option<String> {
        let (key, first) = self.at.map(|at| ("at", at)).or(self.every.map(|every| ("every", every)))?;
        let latest = first.mean + first.jitter;
        (latest >= Duration::from_secs(phase_secs)).then(|| {
            format!("`{key}` can be {latest:?}, but the phase ends after {phase_secs}s; lower `{key}` or raise `secs`")
        })
    }

    pub(super) fn problem(&self, nodes: usize) -> Option<String> {
        if self.every.is_some() == self.at.is_some() {
            return Some("set exactly one of `every` and `at`".to_owned());
        }
        if self
            .every
            .is_some_and(|every| every.mean.saturating_sub(every.jitter) < Duration::from_millis(100))
        {
            return Some("`every` must be at least 100ms, after subtracting its jitter".to_owned());
        }
        let [target, down, lasts, by] = self.kind.keys();
        let keys = [
            ("target", target, self.target.is_some()),
            ("down", down, self.down.is_some()),
            ("for", lasts, self.lasts.is_some()),
            ("by", by, self.by.is_some()),
        ];
        for (key, applies, given) in keys {
            // `down` is optional: by default a node restarts immediately.
            if applies && !given && key != "down" {
                return Some(format!("`{key}` is missing"));
            }
            if !applies && given {
                return Some(format!("`{key}` does not apply to this fault"));
            }
        }
        if self.shape.is_some() && self.kind != FaultKind::Partition {
            return Some("`shape` does not apply to this fault".to_owned());
        }
        if self.shape == Some(Shape::Ring) && nodes < 4 {
            return Some(format!("a ring of {nodes} nodes cuts no link; it needs at least 4"));
        }
        if self.kind == FaultKind::SlowLink && self.by.is_some_and(|by| by.ms <= 0) {
            return Some("`by` must be positive".to_owned());
        }
        self.target.as_ref().and_then(|target| target.problem(nodes))
    }
}
