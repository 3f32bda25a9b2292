//! The in-memory state of lite topics.

pub mod clock;
pub mod leader;
pub mod waiters;
