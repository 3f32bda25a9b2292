//! A stretch of the log: what is looked at, and told of, at once.

use serde::{Deserialize, Serialize};

use super::layout::EntryError;
use crate::CommitlogOffset;

/// A stretch of the log, within one segment.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct LogRange {
    /// Where its first entry begins.
    pub start: CommitlogOffset,
    /// Behind its last entry.
    pub end: CommitlogOffset,
    /// Index of its first entry.
    pub first_index: u64,
    /// Index of the entry behind its last one.
    pub next_index: u64,
}

/// What is known of a damaged stretch.
#[derive(Clone, Debug)]
pub(super) struct DamageInfo {
    pub(super) reason: String,
    pub(super) is_lost: bool,
}

/// Why bytes are not a stretch of this log.
#[derive(Debug, thiserror::Error)]
pub enum LogRangeError {
    /// Too few or too many bytes.
    #[error("{found} bytes instead of {expected}")]
    Length {
        /// How many there are.
        found: u64,
        /// How many there should be.
        expected: u64,
    },
    /// A damaged entry.
    #[error("entry {log_index} at commitlog offset {offset}: {source}")]
    Entry {
        /// The entry that should be there.
        log_index: u64,
        /// Where.
        offset: CommitlogOffset,
        /// What is wrong with it.
        source: EntryError,
    },
    /// An intact entry of another place, index or term.
    #[error(
        "entry {found_index} of term {found_term} for {found_offset}, not entry {log_index} of term {term} at {offset}"
    )]
    Mismatch {
        /// What is there.
        found_index: u64,
        /// Its term.
        found_term: u64,
        /// Its place.
        found_offset: CommitlogOffset,
        /// What should be there.
        log_index: u64,
        /// Its term.
        term: u64,
        /// Its place.
        offset: CommitlogOffset,
    },
}
