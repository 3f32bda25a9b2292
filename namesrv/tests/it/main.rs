//! Integration tests of the name server over real sockets.
#![expect(clippy::unwrap_used, reason = "a panic fails the test")]

mod auth;
mod failover;
mod replay;
mod service;
mod support;
