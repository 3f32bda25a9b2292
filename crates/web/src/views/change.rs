//! A change of members that is in progress, as `/status` and `/members` report it.

use std::fmt;

use serde::{Deserialize, Serialize};

/// A change of members that has begun and is not complete.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Change {
    /// The node that joins.
    pub add: Option<String>,
    /// The node that leaves.
    pub remove: Option<String>,
    /// How far the change has come.
    pub stage: ChangeStage,
    /// When it began, in milliseconds since the epoch.
    pub started_ms: u64,
    /// How much of the log the joining node has; `None` if unknown, and always in `/status`.
    pub copied_bytes: Option<u64>,
    /// How much there is to copy in all; `None` if unknown, and always in `/status`.
    pub total_bytes: Option<u64>,
    /// What the leader is waiting for. In `/status`, only the leader knows.
    pub waits_for: Option<String>,
}

impl fmt::Display for Change {
    /// Describes the change, as in `replacing n1 with n3`.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match (&self.add, &self.remove) {
            (Some(new), Some(old)) if new == old => write!(f, "moving {old}"),
            (Some(new), Some(old)) => write!(f, "replacing {old} with {new}"),
            (Some(new), None) => write!(f, "adding {new}"),
            (None, Some(old)) => write!(f, "removing {old}"),
            (None, None) => f.write_str("changing members"),
        }
    }
}

/// The stages of a [`Change`], in order.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum ChangeStage {
    /// The joining node copies the log as a learner.
    Copying,
    /// The leaving node hands over its leadership and its clients.
    Leaving,
    /// The change was canceled, and the node that was joining is being removed.
    Canceling,
    /// Not reported, or a stage that only a newer build knows.
    #[default]
    #[serde(other)]
    Unknown,
}
