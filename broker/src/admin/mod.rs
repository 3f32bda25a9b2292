//! Admin requests about a node: its configuration, runtime statistics and data digests.

pub mod config;
pub mod digest;
pub mod requests;
pub mod runtime;
