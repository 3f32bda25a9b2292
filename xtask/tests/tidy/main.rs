//! Repository conventions that no lint checks. Run them with `cargo xtask tidy`.
//!
//! Each test reports all of its findings at once, and lists its own exceptions.

#![expect(clippy::unwrap_used, reason = "test helpers may panic")]

mod cycles;
mod errors;
mod files;
mod layers;
mod links;
mod records;
mod source;
mod tree;
mod words;
