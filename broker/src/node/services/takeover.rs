//! The points at which the log behind this broker name may have changed; see `consumer/takeover/`.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::sync::Notify;

use crate::config::live::FORK_POINTS;
use crate::node::services::verified_consumers::VerifiedConsumers;

/// Keeps the record small. Beyond it, all groups count as served.
const SERVED_GROUPS_MAX: usize = 100;

/// A point in the log, after which running consumers may know another history.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ForkPoint {
    pub commitlog_offset: u64,
    /// Whether another group had the name. If not, all nodes started, possibly on older copies of their disks, or on empty ones.
    pub is_takeover: bool,
    pub recorded_ms: u64,
    /// The groups that have been verified since, but may never commit an offset to prove it.
    pub served_groups: BTreeSet<String>,
}

impl ForkPoint {
    pub fn has_served(&self, group: &str) -> bool {
        self.served_groups.len() >= SERVED_GROUPS_MAX || self.served_groups.contains(group)
    }

    /// Returns whether any of `groups` was new.
    pub fn add_served(&mut self, groups: &BTreeSet<String>) -> bool {
        let room = SERVED_GROUPS_MAX.saturating_sub(self.served_groups.len());
        let new: Vec<_> = groups.difference(&self.served_groups).take(room).cloned().collect();
        let has_new = !new.is_empty();
        self.served_groups.extend(new);
        has_new
    }

    /// Whether the group began here. It may have replaced one that no name server remembers.
    pub fn is_founding(&self) -> bool {
        self.commitlog_offset == 0 && !self.is_takeover
    }

    /// Reads the group's fork points from its replicated properties, oldest first.
    pub fn recorded(properties: &BTreeMap<String, String>) -> Vec<Self> {
        properties.get(FORK_POINTS).and_then(|json| serde_json::from_str(json).ok()).unwrap_or_default()
    }
}

/// This process's share of the guard.
#[derive(Default)]
pub struct Takeover {
    /// Whether the recorded fork points account for this process's start.
    pub is_start_recorded: AtomicBool,
    /// Whether there is a takeover that the log may not record yet.
    pub is_pending: AtomicBool,
    /// Whether the start is recorded, and all fork points have expired.
    pub is_idle: AtomicBool,
    /// The monotonic time at which a consumer first waited for a name server to say whether there was a takeover.
    pub first_wait_at: OnceLock<Duration>,
    pub consumers: Mutex<VerifiedConsumers>,
    /// Notified when `consumers` has something to announce.
    pub has_announcement: Notify,
}

impl Takeover {
    /// Notes a takeover, which voids the checks so far.
    pub fn begin(&self) {
        if !self.is_pending.swap(true, Ordering::AcqRel) {
            self.forget();
        }
    }

    pub fn is_active(&self) -> bool {
        self.is_pending.load(Ordering::Acquire) || !self.is_idle.load(Ordering::Acquire)
    }

    pub fn forget(&self) {
        *self.consumers.lock() = VerifiedConsumers::default();
    }
}
