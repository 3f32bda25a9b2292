//! RocketMQ 5 clients, which speak gRPC.

mod clients;
mod consume;
mod proxy;
mod route;
mod send;
pub mod support;
mod transport;
