//! The ledger of writes and violations.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Debug;
use std::sync::Arc;

use parking_lot::Mutex;

/// Records the outcomes that clients were given, and the violations found so far. Clones share their state.
///
/// Each write has a unique value, and is stored at a position of type `P`. A write that is recorded neither as
/// acknowledged nor as rejected has an unknown outcome, and may be stored at most once.
#[derive(Clone, Default)]
pub struct Ledger<P>(Arc<Mutex<State<P>>>);

#[derive(Default)]
struct State<P> {
    acknowledged: BTreeMap<String, P>,
    rejected: BTreeSet<String>,
    violations: Vec<String>,
}

impl<P: Copy + Debug + Ord> Ledger<P> {
    /// Records a violated guarantee.
    pub fn violation(&self, description: String) {
        self.0.lock().violations.push(description);
    }

    /// The violations so far, oldest first.
    pub fn violations(&self) -> Vec<String> {
        self.0.lock().violations.clone()
    }

    /// Whether no violation has been recorded.
    pub fn is_clean(&self) -> bool {
        self.0.lock().violations.is_empty()
    }

    /// Records that a write was acknowledged as stored at `position`.
    pub fn acknowledged(&self, value: &str, position: P) {
        tracing::trace!(value, ?position, "acknowledged");
        self.0.lock().acknowledged.insert(value.to_owned(), position);
    }

    /// Records that a write certainly is not stored and never will be.
    pub fn rejected(&self, value: &str) {
        self.0.lock().rejected.insert(value.to_owned());
    }

    /// The number of acknowledged writes.
    pub fn acknowledged_count(&self) -> usize {
        self.0.lock().acknowledged.len()
    }

    /// The first acknowledged value that matches `predicate`.
    pub fn find_acknowledged(&self, predicate: impl Fn(&str) -> bool) -> Option<String> {
        self.0.lock().acknowledged.keys().find(|value| predicate(value)).cloned()
    }

    /// Checks the final state: every acknowledged write is at its position, no rejected write is stored, and
    /// nothing is stored twice.
    pub fn check_stored<'a>(&self, stored: impl IntoIterator<Item = (P, &'a str)>) {
        let State { acknowledged, rejected, violations } = &mut *self.0.lock();
        let mut positions = BTreeMap::new();
        for (position, value) in stored {
            if let Some(previous) = positions.insert(value, position) {
                violations.push(format!("{value} is stored twice, at {previous:?} and at {position:?}"));
            }
            if rejected.contains(value) {
                violations.push(format!("{value} was rejected, but is stored at {position:?}"));
            }
        }
        for (value, position) in &*acknowledged {
            let found = positions.get(&**value);
            if found != Some(position) {
                violations.push(format!("{value} was acknowledged at {position:?}, but found at {found:?}"));
            }
        }
    }
}
