//! RocketMQ's semantics over the replicated log: what clients send, pull, ask and are told.
//!
//! This is the one crate where all parts meet: `protocol` (words and bytes), `remoting` (frames over TCP), `store`
//! (the log and what is built from it) and `raft` (who leads, what is committed). Its folders stand on floors, from `state/` up to
//! `frontend/`; ARCHITECTURE.md has the table. A message's way: `frontend/remoting.rs` takes the frames of one read, `send/` has them pass the
//! gate and proposes them, `state/apply.rs` makes the committed entry visible, `pull/` hands it out.

mod access;
mod admin;
mod assignment;
mod clients;
pub mod config;
mod consumer;
mod delay;
mod events;
mod filter;
mod frontend;
mod handlers;
mod housekeeping;
mod locks;
mod lookup;
mod metrics;
mod node;
mod open;
mod pop;
mod pull;
mod reply;
mod request;
mod run;
mod send;
mod session;
#[cfg(test)]
mod sim;
mod state;
mod stats;
mod timer;
mod topics;
mod transaction;

pub use config::BrokerConfig;
pub use node::local_time::time_zone;
pub use node::routes::ROUTE_REFRESH_TIMEOUT as DRAINED_WITHIN;
pub use open::RunError;
pub use open::foreign::{ForeignStore, check_not_rocketmq, check_store, resolve as resolve_dir};
pub use run::{run, run_here};
