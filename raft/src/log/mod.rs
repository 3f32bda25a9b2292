//! Raft's storage: the commitlog as openraft's log, and the metadata files next to it.

pub(crate) mod blockers;
pub(crate) mod files;
pub(crate) mod founding;
pub(crate) mod log_store;
pub(crate) mod restore_mark;
mod roster_file;
mod slot;
pub(crate) mod verified_read;
