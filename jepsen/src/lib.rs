//! Jepsen-style fault-injection testing, exposed as `trireme chaos`. A run injects faults into a group,
//! records what clients, nodes and the nemesis did, and checks that record against the group's guarantees.
//!
//! A [`scenario`] describes the run. The [`runner`] starts the processes and drives the [`workload`] and the
//! [`nemesis`] through the scenario's phases, and all of them write to one [`history`]. The [`checker`]s read
//! nothing but that history, and [`report`] presents their verdicts.
//!
//! The crate uses only the wire protocol and HTTP, and does not depend on the broker's internals.

/// Like `println!`, but ignores a closed stdout. A panic could leave nodes paused or down.
macro_rules! outln {
    ($($text:tt)*) => {{
        use std::io::Write as _;
        let _ = writeln!(std::io::stdout(), $($text)*);
    }};
}

pub mod bucket;
pub mod checker;
mod cli;
pub mod fault;
pub mod group;
pub mod history;
pub mod logs;
pub mod monitor;
pub mod nemesis;
pub mod node_events;
pub mod progress;
pub mod recorder;
pub mod report;
pub mod runner;
pub mod scenario;
pub mod scripted;
pub mod workload;

pub use cli::run;
