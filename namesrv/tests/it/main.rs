//! Integration tests of the name server over real sockets.
#![expect(clippy::unwrap_used, reason = "a story that cannot go on fails")]

mod auth;
mod failover;
mod replay;
mod service;
mod support;
