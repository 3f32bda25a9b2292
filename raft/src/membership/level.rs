//! The group's feature level, which determines the formats that members may write. The leader raises it once
//! every member supports a higher one, unless it is held.
//!
//! A new group starts at level 1, and an old store may be at any level. Below [`LEVEL_MIN`], a node replicates and
//! votes but serves nobody, and a leader writes nothing but the raise.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU16, Ordering};

use serde::{Deserialize, Serialize};
use store::codec::{self, LEVEL_MIN, Record};

use crate::membership::roster::Roster;

/// The group's feature level as of this node's last applied entry.
#[derive(Clone, Debug)]
pub(crate) struct FeatureLevel(Arc<LevelState>);

#[derive(Debug)]
struct LevelState {
    level: AtomicU16,
    is_held: AtomicBool,
}

impl Default for FeatureLevel {
    /// Every group starts at level 1.
    fn default() -> Self {
        Self(Arc::new(LevelState { level: AtomicU16::new(1), is_held: AtomicBool::new(false) }))
    }
}

impl FeatureLevel {
    pub(crate) fn group(&self) -> u16 {
        self.0.level.load(Ordering::Relaxed)
    }

    /// Whether the applied state holds the level; see [`Apply::holds_feature_level`](crate::Apply::holds_feature_level).
    pub(crate) fn is_held(&self) -> bool {
        self.0.is_held.load(Ordering::Relaxed)
    }

    pub(crate) fn set_held(&self, is_held: bool) {
        self.0.is_held.store(is_held, Ordering::Relaxed);
    }

    /// Raises the level. It never decreases.
    pub(crate) fn raise(&self, level: u16) {
        self.0.level.fetch_max(level, Ordering::Relaxed);
    }
}

/// The level at which a leader should have its group. `common` is the highest that all members are known to support.
///
/// Neither a hold nor an absent member keeps a group below [`LEVEL_MIN`], because older builds are refused anyway.
pub(crate) fn target(common: u16, is_held: bool) -> u16 {
    if is_held { LEVEL_MIN } else { common.max(LEVEL_MIN) }
}

/// A change to the group's own state, stored in a dedicated kind of entry.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum GroupChange {
    /// Every member supports this level.
    RaiseLevel(u16),
    /// The next roster. It is ignored unless it supersedes the applied one.
    SetRoster(Roster),
}

impl Record for GroupChange {
    const KIND: u16 = 0x020f;
    const NAME: &'static str = "group-change";
    const BYTES_MAX: usize = 4096;
}

/// Checks that this build supports `level`.
pub(crate) fn check(level: u16) -> Result<(), LevelError> {
    let ours = codec::feature_level();
    if level <= ours { Ok(()) } else { Err(LevelError { level, ours }) }
}

/// This build is too old for the group.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("the group's feature level is {level}, this build has {ours}; a newer build is required")]
pub(crate) struct LevelError {
    level: u16,
    ours: u16,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn group_change_matches_the_golden_bytes() {
        crate::suite::golden(&[GroupChange::RaiseLevel(2)], &[]);
    }

    #[test]
    fn an_unsupported_level_is_reported_with_both_numbers() {
        check(codec::feature_level()).unwrap();
        let message = check(900).unwrap_err().to_string();
        let ours = codec::feature_level();
        assert!(message.contains(&format!("feature level is 900, this build has {ours}")), "{message}");
    }
}
