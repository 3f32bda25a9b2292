//! Integration tests that run brokers in this process and talk to them over real sockets, and the
//! simulation.
#![expect(clippy::unwrap_used, reason = "a test that cannot continue should fail")]

mod admin;
mod clients;
mod cold;
mod delay;
mod events;
mod expansion;
mod filters;
mod follower;
mod light;
mod malformed;
mod metrics;
mod mqadmin;
mod offsets;
mod pop;
mod pull;
mod recording;
mod replay;
mod replay_clients;
mod reply;
mod send;
mod send_model;
mod sim;
mod support;
mod timer;
mod transactions;
mod views;
