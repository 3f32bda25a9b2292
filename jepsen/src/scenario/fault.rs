//! The faults of a scenario: what each is called, what it is told, whom it can be done to.

use std::time::Duration;

use harness::Capability;
use serde::{Deserialize, Serialize};

use super::{Jump, Span, Target};
use crate::history::Function;

/// One kind of fault, once or again and again.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct FaultSpec {
    /// Which.
    #[serde(rename = "do")]
    pub kind: FaultKind,
    /// Whom it hits.
    pub target: Option<Target>,
    /// Again and again, this long apart.
    pub every: Option<Span>,
    /// Once, this long after the phase began.
    pub at: Option<Span>,
    /// How long a killed node stays down.
    pub down: Option<Span>,
    /// How long a pause lasts.
    #[serde(rename = "for")]
    pub lasts: Option<Span>,
    /// How far a clock jumps; how long a link takes more.
    pub by: Option<Jump>,
    /// Which links a partition cuts.
    pub shape: Option<Shape>,
}

/// Which links between the nodes a partition cuts. Clients reach all nodes all the time.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Shape {
    /// Between the target and all others, both ways.
    #[default]
    Isolate,
    /// Nothing that the others write reaches the target.
    OneWayIn,
    /// Nothing that the target writes reaches the others.
    OneWayOut,
    /// The target sees everybody, and the others do not see each other.
    Bridge,
    /// Each node sees its two neighbours only. The target does not matter.
    Ring,
}

/// The faults that this version can do.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum FaultKind {
    /// SIGKILL, and a restart after `down`.
    Kill,
    /// SIGKILL of all nodes at the same moment, and their restart after `down`.
    KillAll,
    /// SIGSTOP, and SIGCONT after `for`.
    Pause,
    /// SIGTERM and restart of each node in turn, the next one when the group is whole again.
    RollingRestart,
    /// `POST /leader/transfer` to another node, again and again for `for`.
    TransferStorm,
    /// A kill, the store deleted, a restart after `down`. The next disk fault waits until all is whole again.
    Wipe,
    /// A copy of the store of a stopped node, put back `for` later while the node is down. One at a time as well.
    DiskRollback,
    /// One bit of the log changed while the node is down. One at a time as well.
    BitFlip,
    /// The wall clock goes wrong by `by` (`-600s`), for `for`.
    ClockJump,
    /// Nobody reads what the node logs, for `for`.
    StuckLog,
    /// No space left on the disk, for `for`. Needs `cluster.disk = "tmpfs"` or `"ext4"`.
    FullDisk,
    /// Reads take long, for `for`.
    SlowRead,
    /// What was not synced is gone; restart after `down`. Needs `cluster.disk = "ext4"`.
    PowerCut,
    /// Links between the nodes are cut, as `shape` says, for `for`.
    Partition,
    /// The target is cut off and back again, several times a second, for `for`.
    Flap,
    /// All links are cut one after the other, and come back in another order, within `for`.
    Swizzle,
    /// The target's links take longer by `by`, and carry little, for `for`.
    SlowLink,
    /// SIGKILL of the name server, and its restart after `down`, without anything that it knew.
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

    /// Its word in scenario files.
    pub fn as_str(self) -> &'static str {
        self.function().as_str()
    }

    /// Whether it can be done to a group that was not started for it.
    pub fn supports_attach(self) -> bool {
        matches!(self, Self::Kill | Self::KillAll | Self::Pause | Self::RollingRestart | Self::TransferStorm)
    }

    /// Whether it is done to the links between the nodes, which lead through proxies then.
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

    /// Which of `target`, `down`, `for` and `by` mean something for it.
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
    /// Reports a fault whose first occurrence can fall outside a phase of `phase_secs`, where it would never happen.
    pub(super) fn schedule_problem(&self, phase_secs: u64) -> Option<String> {
        let (key, first) = self.at.map(|at| ("at", at)).or(self.every.map(|every| ("every", every)))?;
        let latest = first.mean + first.jitter;
        (latest >= Duration::from_secs(phase_secs)).then(|| {
            format!("`{key}` can be {latest:?}, but the phase ends after {phase_secs}s; lower `{key}` or raise `secs`")
        })
    }

    pub(super) fn problem(&self, nodes: usize) -> Option<String> {
        if self.every.is_some() == self.at.is_some() {
            return Some("give `every` or `at`, one of them".to_owned());
        }
        if self
            .every
            .is_some_and(|every| every.mean.saturating_sub(every.jitter) < Duration::from_millis(100))
        {
            return Some("`every` may come within less than 100ms".to_owned());
        }
        let [target, down, lasts, by] = self.kind.keys();
        let keys = [
            ("target", target, self.target.is_some()),
            ("down", down, self.down.is_some()),
            ("for", lasts, self.lasts.is_some()),
            ("by", by, self.by.is_some()),
        ];
        for (key, applies, given) in keys {
            // A node comes back at once where nothing else is said.
            if applies && !given && key != "down" {
                return Some(format!("`{key}` is missing"));
            }
            if !applies && given {
                return Some(format!("`{key}` means nothing here"));
            }
        }
        if self.shape.is_some() && self.kind != FaultKind::Partition {
            return Some("`shape` means nothing here".to_owned());
        }
        if self.shape == Some(Shape::Ring) && nodes < 4 {
            return Some(format!("a ring of {nodes} nodes lacks no link; 4 are needed"));
        }
        if self.kind == FaultKind::SlowLink && self.by.is_some_and(|by| by.ms <= 0) {
            return Some("no link takes less than no time".to_owned());
        }
        self.target.as_ref().and_then(|target| target.problem(nodes))
    }
}
