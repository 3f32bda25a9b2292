//! The evidence of how a leader's term ended. It is only reported, and decides nothing.

use parking_lot::Mutex;

/// The evidence of how a term ended. A leader that falls silent leaves none.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TermEnd {
    /// The leader offered leadership to another node.
    Transferred,
    /// Its port refused connections, or its process had restarted.
    Exited,
    /// It responded, but no longer led.
    SteppedDown,
}

/// The first evidence about the latest term that has any. A leader may exit after it has handed over.
#[derive(Default)]
pub(crate) struct LastTermEnd(Mutex<Option<(u64, TermEnd)>>);

impl LastTermEnd {
    pub(crate) fn record(&self, term: u64, end: TermEnd) {
        let mut last = self.0.lock();
        *last = last.filter(|(known, _)| *known >= term).or(Some((term, end)));
    }

    pub(crate) fn of(&self, term: u64) -> Option<TermEnd> {
        self.0.lock().filter(|(known, _)| *known == term).map(|(_, end)| end)
    }
}
