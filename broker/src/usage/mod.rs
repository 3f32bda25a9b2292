//! Disk usage: bytes by topic, the busiest producers, and the state of the quotas.
//!
//! `send/leader/meter.rs` applies the quotas and counts the sends. This module reports on them, and sets those of users.

pub mod expiry;
pub mod held;
mod lite;
pub mod quotas;
pub mod requests;
pub mod topics;
pub mod unread;
