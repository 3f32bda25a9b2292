//! Deterministic simulation of workers, network and clocks, all driven by one seed. The simulated disk is in
//! `store`.
//!
//! Everything runs on a single-threaded tokio runtime with paused time, which advances only when no task can
//! run. Nothing here depends on a real clock, a thread id or hash map order.

mod clock;
mod net;
mod tasks;
mod trace;

pub use clock::SimClock;
pub use net::{SimHost, SimNet};
pub use tasks::{SimJobs, SimTasks, SimWorker};
pub use trace::Trace;
