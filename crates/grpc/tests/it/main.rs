//! The server, with a service that records its calls.

#![expect(clippy::unwrap_used, reason = "tests may panic, their helpers too")]

mod calls;
mod connections;
mod frames;
mod requests;
mod support;
mod timeouts;
mod wire;
