//! RocketMQ 5 clients, which speak gRPC.

mod clients;
mod consume;
mod send;
mod support;
