//! Tests of the client against in-process fake brokers and name servers.

#![expect(clippy::unwrap_used, reason = "tests may panic")]

mod admin;
mod fake;
mod flow;
mod producer;
mod push;
mod released;
