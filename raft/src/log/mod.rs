//! The commitlog as openraft's log, and the small files beside it.

pub(crate) mod blockers;
pub(crate) mod files;
pub(crate) mod log_store;
mod verified_read;
