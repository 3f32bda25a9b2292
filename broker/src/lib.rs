//! The broker: RocketMQ's request semantics on top of the replicated log.
//!
//! This crate ties together `protocol` (wire formats), `remoting` (frames over TCP), `store` (the commitlog
//! and its indexes) and `raft` (leadership and commit). Its modules are layered, from `state/` at the bottom
//! to `frontend/` at the top; ARCHITECTURE.md has the map.
//!
//! To follow a message through the code, start at `frontend/dispatch.rs`, which receives the request. `send/`
//! sequences and proposes it, `state/apply.rs` makes the committed entry visible, and `pull/` serves it to
//! consumers.

mod access;
mod admin;
mod archive;
mod assignment;
mod catalog;
mod clients;
pub mod config;
mod consumer;
mod delay;
mod events;
mod filter;
mod frontend;
mod handlers;
mod housekeeping;
mod light;
mod lite;
mod locks;
mod lookup;
mod metrics;
mod node;
mod open;
mod pop;
mod pull;
mod reply;
mod request;
pub mod restore;
mod retry;
mod run;
mod send;
mod session;
mod space;
mod state;
mod stats;
#[doc(hidden)]
pub mod testing;
mod timer;
mod topics;
mod transaction;
mod usage;
mod why;

pub use config::BrokerConfig;
pub use config::thresholds::SHORT_PERCENT;
pub use housekeeping::drain::DRAINED_WITHIN;
pub use node::local_time::time_zone;
pub use open::RunError;
pub use open::foreign::{ForeignStore, check_not_rocketmq, check_store, has_run, resolve as resolve_dir};
pub use run::{run, run_here};
