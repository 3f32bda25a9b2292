//! Tests against RocketMQ's own library and against a naive reference evaluator.

#![expect(clippy::unwrap_used, reason = "tests may panic, their helpers too")]

mod java;
mod limits;
mod naive;
