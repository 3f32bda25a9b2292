//! Changes that a node took from its clients, besides sends. Each has a number in the log, so that node finds out whether it was made,
//! whoever leads by then. There is no order among them.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use store::codec::{NUMBERED_SINCE, Record};

/// Which change of which process.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ChangeId {
    /// One life of the process that took it from its client.
    pub run_id: u64,
    pub sequence: u64,
}

/// Says that the effects before it are one change with a number.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NumberedChange {
    pub id: ChangeId,
    /// How many effects.
    pub effects: u32,
}

impl Record for NumberedChange {
    const KIND: u16 = 0x0317;
    const NAME: &'static str = "numbered";
    const SINCE: u16 = NUMBERED_SINCE;
    const BYTES_MAX: usize = 64;
}

/// The changes of this run that nobody has been answered for.
pub struct AppliedChanges {
    run_id: u64,
    inner: Mutex<Inner>,
}

#[derive(Default)]
struct Inner {
    last_sequence: u64,
    /// What applying gave for each effect, once that is done.
    slot: BTreeMap<u64, Option<Vec<Bytes>>>,
    /// How often entries were skipped.
    gaps: u64,
}

impl AppliedChanges {
    /// None yet, of the run with this number.
    pub fn new(run_id: u64) -> Self {
        Self { run_id, inner: Mutex::default() }
    }

    fn lock(&self) -> MutexGuard<'_, Inner> {
        self.inner.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Gives a change its number.
    pub fn register(self: &Arc<Self>) -> PendingChange {
        let mut inner = self.lock();
        inner.last_sequence += 1;
        let sequence = inner.last_sequence;
        inner.slot.insert(sequence, None);
        let id = ChangeId { run_id: self.run_id, sequence };
        PendingChange { id, gaps: inner.gaps, tracker: Some(Arc::clone(self)) }
    }

    /// An entry is applied that has a change of some run.
    pub(super) fn record(&self, id: ChangeId, values: &[Bytes]) {
        if id.run_id == self.run_id
            && let Some(slot) = self.lock().slot.get_mut(&id.sequence)
        {
            *slot = Some(values.to_vec());
        }
    }

    /// A snapshot took the place of entries, which nobody applies here any more.
    pub(super) fn record_gap(&self) {
        self.lock().gaps += 1;
    }
}

/// A change that was given a number, until it is dropped.
pub struct PendingChange {
    pub id: ChangeId,
    gaps: u64,
    /// `None` for a change that another node took.
    tracker: Option<Arc<AppliedChanges>>,
}

/// What the applied log says of a change.
#[derive(Debug, PartialEq, Eq)]
pub enum ChangeStatus {
    /// It was made; what applying gave for each of its effects.
    Applied(Vec<Bytes>),
    /// It was not made so far.
    NotApplied,
    /// This node has not seen all of the log.
    Unknown,
}

impl PendingChange {
    /// One of another node, which finds out itself.
    pub fn from_peer(id: ChangeId) -> Self {
        Self { id, gaps: 0, tracker: None }
    }

    /// Whether it was made, as far as the log is applied here.
    pub fn status(&self) -> ChangeStatus {
        let Some(tracker) = &self.tracker else { return ChangeStatus::Unknown };
        let inner = tracker.lock();
        match inner.slot.get(&self.id.sequence) {
            Some(Some(values)) => ChangeStatus::Applied(values.clone()),
            _ if inner.gaps != self.gaps => ChangeStatus::Unknown,
            _ => ChangeStatus::NotApplied,
        }
    }
}

impl Drop for PendingChange {
    fn drop(&mut self) {
        if let Some(tracker) = &self.tracker {
            tracker.lock().slot.remove(&self.id.sequence);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::state::golden;

    #[test]
    fn encoding_is_stable() {
        golden(&[NumberedChange { id: ChangeId { run_id: 7, sequence: 3 }, effects: 2 }], &[]);
    }

    #[test]
    fn change_is_tracked_until_dropped() {
        let tracker = Arc::new(AppliedChanges::new(7));
        let (first, second) = (tracker.register(), tracker.register());
        tracker.record(ChangeId { run_id: 8, sequence: 1 }, &[Bytes::from_static(b"other")]);
        assert_eq!(first.status(), ChangeStatus::NotApplied, "of another run");
        tracker.record(first.id, &[Bytes::from_static(b"a")]);
        tracker.record_gap();
        assert_eq!(first.status(), ChangeStatus::Applied(vec![Bytes::from_static(b"a")]));
        assert_eq!(second.status(), ChangeStatus::Unknown, "it may be in what was skipped");
        let id = second.id;
        drop((first, second));
        tracker.record(id, &[]);
        assert!(tracker.lock().slot.is_empty());
        assert_eq!(PendingChange::from_peer(id).status(), ChangeStatus::Unknown);
    }
}
