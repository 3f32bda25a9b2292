//! The group's feature level, and what a leader sees to besides entries: that it rises once every member can read what
//! is new, and that the membership in the log tells where its members are.

use std::sync::Arc;
use std::sync::atomic::{AtomicU16, Ordering};

use serde::{Deserialize, Serialize};
use store::codec::{self, Record};
use tokio::sync::Notify;

/// From this level on the membership in the log has names and addresses.
pub(crate) const MEMBERS_HAVE_ADDRESSES: u16 = 2;

/// The level that the group has, as far as this node has applied its log.
#[derive(Clone, Debug)]
pub(crate) struct FeatureLevel(Arc<(AtomicU16, Notify)>);

impl Default for FeatureLevel {
    /// Of every group before it first rises.
    fn default() -> Self {
        Self(Arc::new((AtomicU16::new(1), Notify::new())))
    }
}

impl FeatureLevel {
    pub(crate) fn group(&self) -> u16 {
        self.0.0.load(Ordering::Relaxed)
    }

    /// It never falls.
    pub(crate) fn raise(&self, level: u16) {
        self.0.0.fetch_max(level, Ordering::Relaxed);
        self.0.1.notify_waiters();
    }

    /// Returns once the group has that level.
    pub(crate) async fn reached(&self, level: u16) {
        loop {
            let raised = self.0.1.notified();
            if self.group() >= level {
                return;
            }
            raised.await;
        }
    }
}

/// A change of the group's own state, in an entry of its own kind.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum GroupChange {
    /// All members can read what this level brings.
    RaiseLevel(u16),
}

impl Record for GroupChange {
    const KIND: u16 = 0x020f;
    const NAME: &'static str = "group-change";
    const BYTES_MAX: usize = 4096;
}

/// Why this build cannot belong to a group of that level.
pub(crate) fn check(level: u16) -> Result<(), LevelError> {
    let ours = codec::feature_level();
    if level <= ours { Ok(()) } else { Err(LevelError { level, ours }) }
}

/// This build cannot belong to the group.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("the group's feature level is {level}, this build has {ours}; it takes a newer build")]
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
