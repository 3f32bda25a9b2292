//! Salvage: restoring the intact entries that a gap separates from the restored chain.
//!
//! Followers replay the restored log, so it can have neither gaps nor effects that depend on lost entries. Salvaged
//! messages are therefore written as new entries, whose queue offsets close up. A consumer may get a message again,
//! but skips none.

pub(super) mod after_gap;
pub(super) mod before_gap;
mod units;
