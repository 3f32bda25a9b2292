//! The state that the load and the page share: whether to send, and the results so far.

use std::time::Duration;

use client::ClientError;
use client::protocol::ResponseCode;

use super::checker::Checker;
use super::meter::Meter;

/// The page counts as open for this long after it was last requested.
const VISIT_LEASE: Duration = Duration::from_secs(3);
/// The load pauses after this long without a click, so that a forgotten tab does not fill the disk.
pub(super) const UNATTENDED_MAX: Duration = Duration::from_secs(10 * 60);

/// Why the load cannot send or read.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Problem {
    /// Whether the group's access control refused the request.
    pub is_denied: bool,
    pub message: String,
}

impl From<&ClientError> for Problem {
    fn from(error: &ClientError) -> Self {
        Self { is_denied: error.code() == Some(ResponseCode::NO_PERMISSION), message: error.to_string() }
    }
}

/// Whether the load should run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Demand {
    Wanted,
    /// Nobody has the page open.
    Unwatched,
    /// Someone has paused it.
    Paused,
    /// It ran for [`UNATTENDED_MAX`] without a click.
    Unattended,
}

#[derive(Debug, Default)]
pub(super) struct Ledger {
    pub checker: Checker,
    pub meter: Meter,
    /// The error of the last send, or of the last attempt to create the topic.
    pub send_problem: Option<Problem>,
    /// The error of the last read.
    pub read_problem: Option<Problem>,
    pub is_paused: bool,
    /// When the page was last requested, on the monotonic clock.
    visited_at: Option<Duration>,
    /// How long the page has been open since the last click.
    unattended_for: Duration,
}

impl Ledger {
    /// Records a request for the page.
    pub(super) fn on_visit(&mut self, now: Duration) {
        let since_last = self.visited_at.replace(now).map_or(Duration::ZERO, |last| now.saturating_sub(last));
        self.unattended_for += since_last.min(VISIT_LEASE);
    }

    /// Records a click on any button.
    pub(super) fn on_click(&mut self) {
        self.unattended_for = Duration::ZERO;
    }

    pub(super) fn is_watched(&self, now: Duration) -> bool {
        self.visited_at.is_some_and(|at| now < at + VISIT_LEASE)
    }

    pub(super) fn demand(&self, now: Duration) -> Demand {
        if !self.is_watched(now) {
            Demand::Unwatched
        } else if self.is_paused {
            Demand::Paused
        } else if self.unattended_for >= UNATTENDED_MAX {
            Demand::Unattended
        } else {
            Demand::Wanted
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_load_runs_only_while_someone_is_watching() {
        let (mut ledger, secs) = (Ledger::default(), Duration::from_secs);
        assert_eq!(ledger.demand(secs(0)), Demand::Unwatched);
        ledger.on_visit(secs(0));
        assert_eq!((ledger.demand(secs(2)), ledger.demand(secs(3))), (Demand::Wanted, Demand::Unwatched));
        ledger.on_visit(secs(5_000));
        assert_eq!(ledger.demand(secs(5_000)), Demand::Wanted, "the page was closed in between");
        (5_001..5_600).for_each(|second| ledger.on_visit(secs(second)));
        assert_eq!(ledger.demand(secs(5_600)), Demand::Unattended);
        ledger.on_click();
        assert_eq!(ledger.demand(secs(5_600)), Demand::Wanted);
    }
}
