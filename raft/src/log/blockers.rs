//! What a node waits for before it goes on applying: parts of its own log that are damaged, and are being fetched from
//! other nodes meanwhile. It keeps its log and votes, and does not serve.

use std::sync::{Arc, Mutex, PoisonError};

/// Shared by those who wait and those who tell of it.
#[derive(Clone, Default)]
pub(crate) struct Blockers(Arc<Mutex<Inner>>);

#[derive(Default)]
struct Inner {
    /// Raft runs, so that somebody can fetch what is missing: before, waiting would be in vain.
    is_running: bool,
    /// Why the state of the checkpoint is not there yet.
    restore: Option<String>,
    /// The committed entry that cannot be read.
    apply: Option<u64>,
    /// The entry that keeps queue offsets from being counted.
    offsets: Option<u64>,
    /// The entry that a follower waits for.
    replication: Option<u64>,
}

impl Blockers {
    fn with<T>(&self, work: impl FnOnce(&mut Inner) -> T) -> T {
        work(&mut self.0.lock().unwrap_or_else(PoisonError::into_inner))
    }

    pub(crate) fn set_running(&self) {
        self.with(|blockers| blockers.is_running = true);
    }

    pub(crate) fn is_running(&self) -> bool {
        self.with(|blockers| blockers.is_running)
    }

    pub(crate) fn set_restore(&self, reason: Option<String>) {
        self.with(|blockers| blockers.restore = reason);
    }

    /// Says whether that is news.
    pub(crate) fn set_apply(&self, log_index: Option<u64>) -> bool {
        self.with(|blockers| std::mem::replace(&mut blockers.apply, log_index) != log_index)
    }

    pub(crate) fn set_offsets(&self, log_index: Option<u64>) {
        self.with(|blockers| blockers.offsets = log_index);
    }

    pub(crate) fn set_replication(&self, log_index: Option<u64>) {
        self.with(|blockers| blockers.replication = log_index);
    }

    /// The entry that a follower waits for, since it is damaged here.
    pub(crate) fn replication(&self) -> Option<u64> {
        self.with(|blockers| blockers.replication)
    }

    /// Whether queue offsets cannot be counted yet.
    pub(crate) fn blocks_offsets(&self) -> bool {
        self.with(|blockers| blockers.offsets.is_some())
    }

    /// The entry without which this node does not go on.
    pub(crate) fn blocking_entry(&self) -> Option<u64> {
        self.with(|blockers| blockers.apply.or(blockers.offsets))
    }

    /// What is waited for, in a sentence; `None` if nothing is.
    pub(crate) fn describe(&self) -> Option<String> {
        self.with(|blockers| match (&blockers.restore, blockers.apply, blockers.offsets) {
            (Some(reason), ..) => Some(format!(
                "queues and index cannot be built from the log before what is damaged in it is fetched from another \
                 node: {reason}"
            )),
            (None, Some(log_index), _) => Some(format!(
                "entry {log_index} is damaged in this node's log: nothing is applied before it is fetched from another \
                 node"
            )),
            (None, None, Some(log_index)) => Some(format!(
                "entry {log_index} is damaged in this node's log: new messages get no queue offsets before it is fetched \
                 from another node"
            )),
            (None, None, None) => None,
        })
    }
}
