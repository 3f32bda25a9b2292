//! The points at which the log behind this broker name may have changed; see `consumer/takeover/`.

use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use store::CommitlogOffset;
use tokio::sync::Notify;

use crate::node::services::verified_consumers::VerifiedConsumers;
use crate::state::verifications::{Fact, Occurrence, Verifications};

/// A point in the log, after which running consumers may know another history.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ForkPoint {
    pub commitlog_offset: u64,
    /// Whether another group had the name. If not, all nodes started, possibly on older copies of their disks, or on empty ones.
    pub is_takeover: bool,
    pub recorded_ms: u64,
    /// How long the group has run since, by its leaders' monotonic clocks.
    pub age_hours: u64,
}

impl ForkPoint {
    /// Whether the group began here. It may have replaced one that no name server remembers.
    pub fn is_founding(&self) -> bool {
        self.commitlog_offset == 0 && !self.is_takeover
    }

    pub fn precedes(&self, occurrence: Option<Occurrence>) -> bool {
        occurrence.is_some_and(|occurrence| self.commitlog_offset <= occurrence.commitlog_offset)
    }
}

/// This process's share of the guard.
#[derive(Default)]
pub struct Takeover {
    /// Whether the recorded fork points account for this process's start.
    pub is_start_recorded: AtomicBool,
    /// A takeover that the log may not record yet. It counts from the end of the log at startup, if that is later.
    pub pending: Mutex<Option<CommitlogOffset>>,
    /// Whether there is no fork point, recorded or assumed. It changes under the lock of `pending`.
    pub is_idle: AtomicBool,
    /// The monotonic time at which a consumer first waited for a name server to say whether there was a takeover.
    pub first_wait_at: OnceLock<Duration>,
    pub consumers: Mutex<VerifiedConsumers>,
    /// The rows that the replicated table may lack, from any node.
    pub unrecorded: Mutex<Verifications>,
    /// Those of this node that its peers lack too.
    pub unannounced: Mutex<Vec<(Fact, Occurrence)>>,
    pub stash_loaded: OnceLock<()>,
    pub has_new_peer: AtomicBool,
    pub has_new_rows: Notify,
}

impl Takeover {
    /// Notes a takeover, which voids the checks so far.
    pub fn begin(&self, at: CommitlogOffset) {
        let mut pending = self.pending.lock();
        if pending.is_none() {
            *pending = Some(at);
            self.is_idle.store(false, Ordering::Release);
            self.forget();
        }
    }

    pub fn is_active(&self) -> bool {
        !self.is_idle.load(Ordering::Acquire)
    }

    pub fn forget(&self) {
        *self.consumers.lock() = VerifiedConsumers::default();
    }

    /// Keeps rows until the log has them.
    pub fn adopt(&self, rows: &[(Fact, Occurrence)]) {
        self.unrecorded.lock().add(rows);
        self.has_new_rows.notify_one();
    }
}
