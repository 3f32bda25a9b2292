//! Tracks the entries submitted to openraft, so that retries cannot reorder them.
//!
//! openraft checks its lease for each entry, so it can reject one and accept the next. If the rejected entry
//! were resubmitted immediately, it would be stored after a later one. It is therefore held back until every
//! later entry has completed.

use std::collections::{BTreeMap, BTreeSet};

use platform::mutants::is_active;

/// Pending and rejected entries, numbered in submission order.
pub(crate) struct InFlight<E> {
    /// The number of the latest submission.
    last_number: u64,
    /// Submitted entries that have not completed.
    pending: BTreeSet<u64>,
    rejected: BTreeMap<u64, E>,
    /// The latest entry that completed without being rejected, and so may be in the log.
    newest_stored: u64,
}

/// A rejected entry that is no longer held back.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Released<E> {
    pub(crate) entry: E,
    /// Whether a later entry may be in the log.
    pub(crate) is_overtaken: bool,
}

impl<E> Default for InFlight<E> {
    fn default() -> Self {
        Self { last_number: 0, pending: BTreeSet::new(), rejected: BTreeMap::new(), newest_stored: 0 }
    }
}

impl<E> InFlight<E> {
    /// Registers a submission and returns its number.
    pub(crate) fn submit(&mut self) -> u64 {
        self.last_number += 1;
        self.pending.insert(self.last_number);
        self.last_number
    }

    /// Holds back an entry that openraft did not append.
    pub(crate) fn reject(&mut self, number: u64, entry: E) {
        self.pending.remove(&number);
        self.rejected.insert(number, entry);
    }

    /// Records that an entry was stored or has an unknown outcome. Does nothing if it was rejected.
    pub(crate) fn complete(&mut self, number: u64) {
        if self.pending.remove(&number) {
            self.newest_stored = self.newest_stored.max(number);
        }
    }

    /// Whether any entry is held back. If so, no new entry may be submitted.
    pub(crate) fn has_rejected(&self) -> bool {
        !self.rejected.is_empty()
    }

    /// Keeps only the rejected entries for which `keep` returns `Some`.
    pub(crate) fn retain(&mut self, mut keep: impl FnMut(E) -> Option<E>) {
        let rejected = std::mem::take(&mut self.rejected);
        self.rejected =
            rejected.into_iter().filter_map(|(number, entry)| Some((number, keep(entry)?))).collect();
    }

    /// Releases all rejected entries, oldest first. Returns nothing while an entry that is newer than the
    /// oldest of them is pending.
    pub(crate) fn release(&mut self) -> Vec<Released<E>> {
        let is_mutant = is_active("refused-behind-later");
        let Some((oldest, _)) = self.rejected.first_key_value() else { return Vec::new() };
        if self.pending.last().is_some_and(|newest| newest > oldest) && !is_mutant {
            return Vec::new();
        }
        let newest_stored = if is_mutant { 0 } else { self.newest_stored };
        let rejected = std::mem::take(&mut self.rejected);
        rejected
            .into_iter()
            .map(|(number, entry)| Released { entry, is_overtaken: number < newest_stored })
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Submits `count` entries, numbered from 1.
    fn submitted(count: u64) -> InFlight<&'static str> {
        let mut in_flight = InFlight::default();
        assert!((1..=count).all(|number| in_flight.submit() == number));
        in_flight
    }

    fn released(entry: &'static str, is_overtaken: bool) -> Released<&'static str> {
        Released { entry, is_overtaken }
    }

    #[test]
    fn a_rejected_entry_waits_for_all_later_entries() {
        let mut in_flight = submitted(4);
        in_flight.reject(2, "second");
        assert!(in_flight.has_rejected());
        assert_eq!(in_flight.release(), []);
        in_flight.reject(4, "fourth");
        assert_eq!(in_flight.release(), [], "the third may be stored");
        in_flight.complete(3);
        // The first entry precedes all of them, so it may still be pending.
        assert_eq!(in_flight.release(), [released("second", true), released("fourth", false)]);
        assert!(!in_flight.has_rejected());
    }

    #[test]
    fn rejected_entries_are_retried_in_order_if_no_later_one_was_stored() {
        let mut in_flight = submitted(4);
        in_flight.complete(1);
        for (number, entry) in [(2, "second"), (3, "third"), (4, "fourth")] {
            assert_eq!(in_flight.release(), []);
            in_flight.reject(number, entry);
            in_flight.complete(number); // no effect
        }
        let retried = ["second", "third", "fourth"];
        assert_eq!(in_flight.release(), retried.map(|entry| released(entry, false)));
        // Resubmitted entries get new numbers.
        assert_eq!(in_flight.submit(), 5);
        in_flight.reject(5, "second");
        assert_eq!(in_flight.release(), [released("second", false)]);
    }

    #[test]
    fn abandoned_entries_are_dropped() {
        let mut in_flight = submitted(3);
        in_flight.reject(1, "first");
        in_flight.reject(2, "second");
        in_flight.retain(|entry| (entry != "first").then_some(entry));
        in_flight.complete(3);
        assert_eq!(in_flight.release(), [released("second", true)]);
    }

    #[test]
    fn the_mutant_retries_a_rejected_entry_after_a_later_one() {
        let _mutant = platform::mutants::inject("refused-behind-later");
        let mut in_flight = submitted(3);
        in_flight.reject(1, "first");
        in_flight.complete(2);
        assert_eq!(in_flight.release(), [released("first", false)]);
    }
}
