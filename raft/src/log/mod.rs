//! Raft's storage: the commitlog as openraft's log, and the metadata files next to it.

pub(crate) mod blockers;
pub(crate) mod files;
pub(crate) mod log_store;
mod roster_file;
mod slot;
mod verified_read;
