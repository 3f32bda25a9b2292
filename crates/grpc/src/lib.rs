//! RocketMQ's gRPC API, version 2: its messages, and an HTTP/2 server that passes calls to a [`Service`].
//!
//! The crate knows nothing about topics or nodes. What a call means is up to the service.

#[cfg(feature = "client")]
pub mod client;
pub mod digest;
pub mod limits;
mod link;
pub mod messages;
mod metadata;
mod server;
mod service;

#[cfg(feature = "client")]
pub use client::Client;
pub use link::Link;
pub use metadata::{Metadata, Signature};
pub use server::Server;
pub use service::{Delivery, Messaging, Outcome, Service, StreamError, TelemetryStream};
