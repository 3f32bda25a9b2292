//! Transactions: half messages, their ends, and questions about those that have none.
//!
//! A half message lies in RocketMQ's half topic, where no consumer sees it, and has a row in the replicated tables
//! (`state/half_messages.rs`) until it ends. To commit it is one log entry: the final message and the effect that closes the row. So the
//! first end stands, whoever leads when it is told again, and nothing is delivered twice.
//!
//! An end is decided from applied state, in one term, and at most one of each half message is on its way
//! ([`HalfClaims`]): one that finds its row closed is a broken log, and stops applying.

mod check_back;
mod check_request;
mod claims;
mod end;
mod half;
mod record;
pub mod requests;
mod resume;
mod schedule;

pub use check_back::run_check_backs;
pub use claims::HalfClaims;
pub use half::{HalfMessage, check_final_size, check_half, is_half};
