//! What a running node has to say about itself that raft's metrics do not know.

use std::sync::{Arc, Mutex, PoisonError};

/// Set where it happens, shown in every view.
#[derive(Clone, Default)]
pub(crate) struct Warnings(Arc<Mutex<WarningSet>>);

/// In words.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct WarningSet {
    /// Why the newest checkpoint is not on disk; it is tried again.
    pub(crate) checkpoint: Option<String>,
    /// How this node's configuration differs from the log.
    pub(crate) configuration: Option<String>,
}

impl Warnings {
    pub(crate) fn get(&self) -> WarningSet {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// Says whether that is news.
    pub(crate) fn set_configuration(&self, differs: Option<String>) -> bool {
        let mut warnings = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let has_changed = warnings.configuration != differs;
        warnings.configuration = differs;
        has_changed
    }

    pub(crate) fn set_checkpoint(&self, error: Option<String>) {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).checkpoint = error;
    }
}
