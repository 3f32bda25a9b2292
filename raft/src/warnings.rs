//! Warnings about this node that appear in its view but not in openraft's metrics.

use std::sync::Arc;

use parking_lot::Mutex;

/// The current warnings, shared between the tasks that set them and the observer.
#[derive(Clone, Default)]
pub(crate) struct Warnings(Arc<Mutex<WarningSet>>);

/// A copy of the current warnings.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct WarningSet {
    /// Why the latest checkpoint could not be written. The write is being retried.
    pub(crate) checkpoint: Option<String>,
    /// How this node's configuration differs from the membership in the log.
    pub(crate) configuration: Option<String>,
    /// What the change of members is waiting for, if this node leads.
    pub(crate) change_waits_for: Option<String>,
}

impl Warnings {
    pub(crate) fn get(&self) -> WarningSet {
        self.0.lock().clone()
    }

    /// Returns whether the warning changed.
    pub(crate) fn set_configuration(&self, differs: Option<String>) -> bool {
        let mut warnings = self.0.lock();
        let has_changed = warnings.configuration != differs;
        warnings.configuration = differs;
        has_changed
    }

    /// Returns whether the reason changed.
    pub(crate) fn set_change_waits_for(&self, reason: Option<String>) -> bool {
        let mut warnings = self.0.lock();
        let has_changed = warnings.change_waits_for != reason;
        warnings.change_waits_for = reason;
        has_changed
    }

    pub(crate) fn set_checkpoint(&self, error: Option<String>) {
        self.0.lock().checkpoint = error;
    }
}
