//! Log damage that blocks this node while the entries are fetched from its peers.
//!
//! A blocked node keeps its log and still votes, but does not serve clients.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

/// A stalled replication stream reports itself several times within this period, and one that ends just stops doing so.
const STALL_EXPIRY: Duration = Duration::from_secs(3);

/// The current blockers, shared between the blocked tasks and those that report on them.
#[derive(Clone, Default)]
pub(crate) struct Blockers(Arc<Mutex<Inner>>);

/// A read that stopped at a damaged entry.
#[derive(Clone, Copy)]
pub(crate) struct FailedRead {
    pub(crate) log_index: u64,
    /// The log's damage generation before the read began.
    pub(crate) generation: u64,
}

#[derive(Default)]
struct Inner {
    /// Whether Raft is running. Until then nothing can be repaired, so waiting would be pointless.
    is_running: bool,
    /// Why the checkpoint has not been restored yet.
    restore: Option<String>,
    /// The committed entry that cannot be read.
    apply: Option<FailedRead>,
    /// The entry that prevents the queue offsets from being rebuilt.
    offsets: Option<FailedRead>,
    /// The entry that could not be sent to a follower that lacks it, and when.
    replication: Option<(u64, Instant)>,
    /// The first entry of a hole that may hide a change of members.
    membership: Option<u64>,
}

impl Blockers {
    fn with<T>(&self, work: impl FnOnce(&mut Inner) -> T) -> T {
        work(&mut self.0.lock())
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

    /// Returns whether the entry changed.
    pub(crate) fn set_apply(&self, read: Option<FailedRead>) -> bool {
        let before = self.with(|blockers| std::mem::replace(&mut blockers.apply, read));
        before.map(|read| read.log_index) != read.map(|read| read.log_index)
    }

    pub(crate) fn set_offsets(&self, read: Option<FailedRead>) {
        self.with(|blockers| blockers.offsets = read);
    }

    pub(crate) fn record_stalled_replication(&self, log_index: u64) {
        self.with(|blockers| blockers.replication = Some((log_index, Instant::now())));
    }

    pub(crate) fn set_membership(&self, log_index: Option<u64>) {
        self.with(|blockers| blockers.membership = log_index);
    }

    /// Whether the members that openraft found at startup may be outdated.
    pub(crate) fn blocks_elections(&self) -> bool {
        self.with(|blockers| blockers.membership.is_some())
    }

    /// The damaged entry that a follower needs.
    pub(crate) fn replication(&self) -> Option<u64> {
        let (log_index, stalled_at) = self.with(|blockers| blockers.replication)?;
        (stalled_at.elapsed() < STALL_EXPIRY).then_some(log_index)
    }

    /// Whether the queue offsets cannot be rebuilt yet.
    pub(crate) fn blocks_offsets(&self) -> bool {
        self.with(|blockers| blockers.offsets.is_some())
    }

    /// The damaged entry that this node itself needs in order to continue.
    ///
    /// Only reads in the current damage `generation` count. An earlier one may succeed when it is retried,
    /// because most entries become usable once they are known to be damaged on every node.
    pub(crate) fn blocking_entry(&self, generation: u64) -> Option<u64> {
        let read = self.with(|blockers| blockers.apply.or(blockers.offsets))?;
        (read.generation == generation).then_some(read.log_index)
    }

    /// Describes what blocks this node, or returns `None` if nothing does.
    pub(crate) fn describe(&self) -> Option<String> {
        self.with(|blockers| match (&blockers.restore, blockers.apply, blockers.offsets) {
            (Some(reason), ..) => Some(format!(
                "the consume queues and the key index cannot be rebuilt until the damaged part of the log \
                 is fetched from another node: {reason}"
            )),
            (None, Some(FailedRead { log_index, .. }), _) => Some(format!(
                "entry {log_index} is damaged in this node's log; applying is paused until it is fetched \
                 from another node"
            )),
            (None, None, Some(FailedRead { log_index, .. })) => Some(format!(
                "entry {log_index} is damaged in this node's log; queue offsets cannot be assigned until \
                 it is fetched from another node"
            )),
            (None, None, None) => blockers.membership.map(|log_index| {
                format!(
                    "entry {log_index} is damaged in this node's log; the node does not campaign until it is \
                     fetched from another node"
                )
            }),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Regression test: a node discarded its log just before the retry that would have succeeded.
    #[test]
    fn a_read_blocks_only_if_it_failed_after_the_damage_last_changed() {
        let setters: [fn(&Blockers, Option<FailedRead>); 2] =
            [Blockers::set_offsets, |blockers, read| _ = blockers.set_apply(read)];
        for set in setters {
            let blockers = Blockers::default();
            set(&blockers, Some(FailedRead { log_index: 27, generation: 1 }));
            assert_eq!(blockers.blocking_entry(2), None);
            assert!(blockers.describe().is_some(), "the node must not serve meanwhile");
            set(&blockers, Some(FailedRead { log_index: 27, generation: 2 }));
            assert_eq!(blockers.blocking_entry(2), Some(27));
        }
    }
}
