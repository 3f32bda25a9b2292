//! Integration tests that run several Raft nodes in one process, over real sockets and files.

#![expect(clippy::unwrap_used, reason = "a test fails by panicking")]
#![expect(
    clippy::result_large_err,
    reason = "the error is the last observed state, which a failing test prints"
)]

mod damage;
mod dead_leader;
mod dead_leader_model;
mod disk;
mod election;
mod fence;
mod group;
mod halt;
mod identity;
mod members;
mod members_model;
mod model;
mod network;
mod one_node;
mod proxy;
mod replication;
mod retention;
mod sim;
mod transfer;
mod units;
