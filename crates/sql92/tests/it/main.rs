//! Expressions held against what RocketMQ's own library says, and against an evaluator that is too simple to be wrong.

#![expect(clippy::unwrap_used, reason = "tests may panic, their helpers too")]

mod java;
mod limits;
mod naive;
