//! What openraft was handed, in order, and what of it was refused.
//!
//! openraft looks at its lease for each entry, so it may refuse one and take the next. Handed over again at once, the refused
//! one would be stored behind what is younger. So it is held back until every entry handed over later has ended.

use std::collections::{BTreeMap, BTreeSet};

use platform::mutants::is_active;

/// The entries that openraft has, and those that it refused. Each has a number: its place in the order of handing over.
pub(crate) struct InFlight<E> {
    /// The number given last.
    last_number: u64,
    /// Handed over, and not ended.
    pending: BTreeSet<u64>,
    rejected: BTreeMap<u64, E>,
    /// The newest one that ended and was not refused: it may be in the log.
    newest_stored: u64,
}

/// An entry that was refused, and is held back no longer.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Released<E> {
    pub(crate) entry: E,
    /// A younger one may be in the log.
    pub(crate) is_overtaken: bool,
}

impl<E> Default for InFlight<E> {
    fn default() -> Self {
        Self { last_number: 0, pending: BTreeSet::new(), rejected: BTreeMap::new(), newest_stored: 0 }
    }
}

impl<E> InFlight<E> {
    /// The next entry is handed over: its number.
    pub(crate) fn submit(&mut self) -> u64 {
        self.last_number += 1;
        self.pending.insert(self.last_number);
        self.last_number
    }

    /// The entry with this number is not appended. It is held back.
    pub(crate) fn reject(&mut self, number: u64, entry: E) {
        self.pending.remove(&number);
        self.rejected.insert(number, entry);
    }

    /// The entry with this number is stored, or nobody knows. Without effect if it was refused.
    pub(crate) fn complete(&mut self, number: u64) {
        if self.pending.remove(&number) {
            self.newest_stored = self.newest_stored.max(number);
        }
    }

    /// Whether something is held back. Nothing may be handed over then.
    pub(crate) fn has_rejected(&self) -> bool {
        !self.rejected.is_empty()
    }

    /// Keeps of what is held back only what `keep` returns.
    pub(crate) fn retain(&mut self, mut keep: impl FnMut(E) -> Option<E>) {
        let rejected = std::mem::take(&mut self.rejected);
        self.rejected =
            rejected.into_iter().filter_map(|(number, entry)| Some((number, keep(entry)?))).collect();
    }

    /// Takes out all that is held back, oldest first, once everything younger than the oldest has ended; before, nothing.
    pub(crate) fn release(&mut self) -> Vec<Released<E>> {
        let is_planted = is_active("refused-behind-later");
        let Some((oldest, _)) = self.rejected.first_key_value() else { return Vec::new() };
        if self.pending.last().is_some_and(|newest| newest > oldest) && !is_planted {
            return Vec::new();
        }
        let newest_stored = if is_planted { 0 } else { self.newest_stored };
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

    /// Hands over `count` entries, which get the numbers from 1 on.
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
        // The first is older than all of them: it need not have ended.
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
            in_flight.complete(number); // says nothing new
        }
        let retried = ["second", "third", "fourth"];
        assert_eq!(in_flight.release(), retried.map(|entry| released(entry, false)));
        // They have new places now.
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
        let _planted = platform::mutants::inject("refused-behind-later");
        let mut in_flight = submitted(3);
        in_flight.reject(1, "first");
        in_flight.complete(2);
        assert_eq!(in_flight.release(), [released("first", false)]);
    }
}
