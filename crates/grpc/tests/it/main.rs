//! Tests of the server, with a service that records its calls.
//!
//! They need the test client: `cargo test -p trireme-grpc --features client`. A workspace build has it.

#![expect(clippy::unwrap_used, reason = "tests may panic, their helpers too")]

mod calls;
mod connections;
mod frames;
mod requests;
mod support;
mod timeouts;
mod wire;
