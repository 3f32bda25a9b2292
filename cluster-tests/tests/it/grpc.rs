//! RocketMQ 5 clients, which speak gRPC.

mod clients;
mod consume;
mod proxy;
mod route;
mod send;
mod support;
mod transport;
