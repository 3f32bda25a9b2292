//! The faults of a phase, and the validation of their parameters.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::{Jump, Span, Target};
use crate::fault::FaultKind;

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
    /// The links that a partition cuts.
    pub shape: Option<Shape>,
    /// Whether a change of members is interrupted by a kill at a random step.
    pub interrupt: Option<bool>,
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
        let keys = [
            ("target", self.target.is_some()),
            ("down", self.down.is_some()),
            ("for", self.lasts.is_some()),
            ("by", self.by.is_some()),
            ("shape", self.shape.is_some()),
            ("interrupt", self.interrupt.is_some()),
        ];
        for (key, is_set) in keys {
            let applies = self.kind.keys().contains(&key);
            let has_default = matches!(key, "down" | "shape" | "interrupt");
            if applies && !is_set && !has_default {
                return Some(format!("`{key}` is missing"));
            }
            if !applies && is_set {
                return Some(format!("`{key}` does not apply to this fault"));
            }
        }
        if self.shape == Some(Shape::Ring) && nodes < 4 {
            return Some(format!("a ring of {nodes} nodes cuts no link; it needs at least 4"));
        }
        if self.kind == FaultKind::SlowLink && self.by.is_some_and(|by| by.ms <= 0) {
            return Some("`by` must be positive".to_owned());
        }
        if self.kind.changes_members() && self.target.is_some_and(|target| !target.is_single()) {
            return Some("`target` must be a single node".to_owned());
        }
        self.target.as_ref().and_then(|target| target.problem(nodes))
    }
}
