//! Tests of the client against in-process fake brokers and name servers.

#![expect(clippy::unwrap_used, reason = "a test says by its panic where it failed")]

mod fake;
mod flow;
mod producer;
mod push;
mod released;
