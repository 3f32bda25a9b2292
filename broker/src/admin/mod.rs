//! Admin requests about a node: its configuration, runtime statistics, data digests and its group's members.

pub mod backup;
pub mod config;
pub mod digest;
pub mod members;
pub mod requests;
pub mod runtime;
