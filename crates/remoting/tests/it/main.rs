//! Integration tests of servers and clients over loopback sockets.

#![expect(clippy::unwrap_used, reason = "a story that cannot go on fails")]

mod back_pressure;
mod calls;
mod closing;
mod hostile;
mod support;
mod write_batching;
