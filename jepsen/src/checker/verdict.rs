//! Verdicts, and the witnesses that demonstrate an anomaly.

use std::fmt;

use serde::Serialize;

use crate::history::{EventTime, Read, Send};

/// The result of a check, ordered from best to worst.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum Validity {
    /// The check does not apply to this run or group.
    Unjudged,
    /// No violation was found, and there was enough evidence.
    Valid,
    /// No violation was found, but there was too little evidence.
    Unknown,
    /// The property was violated, and there is a witness.
    Invalid,
}

impl fmt::Display for Validity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Unjudged => "not checked",
            Self::Valid => "valid",
            Self::Unknown => "unknown",
            Self::Invalid => "INVALID",
        })
    }
}

/// A minimal set of events that demonstrates one anomaly.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Witness {
    /// A one-sentence description.
    pub what: String,
    /// The indexes of the events.
    pub events: Vec<u64>,
}

/// The result of one checker.
#[derive(Clone, Debug, Serialize)]
pub struct Verdict {
    /// The check's ID, such as `C1`.
    pub id: &'static str,
    /// The check's name, such as `lost`.
    pub name: &'static str,
    /// Whether the property holds.
    pub validity: Validity,
    /// The number of anomalies.
    pub anomalies: u64,
    /// Witnesses for the first [`WITNESSES_MAX`] anomalies.
    pub witnesses: Vec<Witness>,
    /// Why the result is unknown or not checked, and any other remarks.
    pub notes: Vec<String>,
}

/// The most witnesses kept per verdict. Further anomalies are only counted.
pub const WITNESSES_MAX: usize = 8;

impl Verdict {
    /// Creates a verdict that is valid so far.
    pub fn new(id: &'static str, name: &'static str) -> Self {
        Self { id, name, validity: Validity::Valid, anomalies: 0, witnesses: Vec::new(), notes: Vec::new() }
    }

    /// Adds an anomaly.
    pub fn reject(&mut self, message: String, events: impl IntoIterator<Item = u64>) {
        self.validity = Validity::Invalid;
        self.anomalies += 1;
        if self.witnesses.len() < WITNESSES_MAX {
            self.witnesses.push(Witness { what: message, events: events.into_iter().collect() });
        }
    }

    /// Marks the property as not checked, unless something was already found.
    #[must_use]
    pub fn skip(mut self, reason: &str) -> Self {
        if self.validity == Validity::Valid {
            self.validity = Validity::Unjudged;
        }
        self.notes.push(reason.to_owned());
        self
    }

    /// Records that there is too little evidence. An anomaly takes precedence.
    pub fn mark_unknown(&mut self, reason: String) {
        self.validity = self.validity.max(Validity::Unknown);
        self.notes.push(reason);
    }
}

/// The events of an operation, for a witness.
pub(super) fn events(invoked: EventTime, completed: Option<EventTime>) -> impl Iterator<Item = u64> {
    std::iter::once(invoked.event).chain(completed.map(|time| time.event))
}

pub(super) fn events_of_send(send: &Send) -> impl Iterator<Item = u64> {
    events(send.invoked, send.completed)
}

pub(super) fn events_of_read(read: &Read) -> impl Iterator<Item = u64> {
    events(read.invoked, read.completed)
}

/// The name of the node that served `read`, for a witness.
pub(super) fn node_of(read: &Read) -> &str {
    read.node.as_deref().unwrap_or("a node")
}
