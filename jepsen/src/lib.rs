//! Breaks a group of nodes on purpose, takes down everything that clients, nodes and nemesis did, and
//! judges from that alone whether the group kept its promises. The `jepsen` of Trireme.
//!
//! The way of a run: a [`scenario`] says what happens when; [`runner`] starts the processes and drives the
//! [`workload`] and the [`nemesis`] through its phases; all of them write one [`history`]; the
//! [`checker`]s read it, and [`report`] tells the result. The checkers depend on nothing but the history.
//!
//! This crate knows the wire and HTTP, and nothing of how the nodes are made.

/// Prints a line. Whoever closed the output reads nothing, and the run goes on: nodes may be held or down just now.
macro_rules! say {
    ($($text:tt)*) => {{
        use std::io::Write as _;
        let _ = writeln!(std::io::stdout(), $($text)*);
    }};
}

pub mod checker;
mod cli;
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
pub mod workload;

pub use cli::run;
