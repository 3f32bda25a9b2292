//! Integration tests of servers and clients over loopback sockets.

#![expect(clippy::unwrap_used, reason = "a test fails by panicking")]

mod back_pressure;
mod calls;
mod closing;
mod hostile;
mod support;
mod write_batching;
