//! The transport for RocketMQ's remoting protocol: accepting and opening TCP connections, matching responses
//! to requests, and shutting down. The meaning of a frame is up to the [`Handler`].
//!
//! Each connection has two tasks. The reader decodes frames and calls the handler inline, and the writer
//! gathers queued frames into vectored writes. There is backpressure in both directions: reading pauses while
//! the requests in flight and their replies hold too many bytes (see [`ServerConfig`]), and outgoing calls
//! wait while the write queue is full.
//!
//! - Each reply is one frame, and frames never interleave.
//! - Requests can flow both ways on one connection. Each side numbers its own.
//! - Closing a connection fails its pending calls immediately.
//! - Errors distinguish a request that was never written from one that got no response; see [`CallError`].

mod budget;
mod client;
mod config;
mod connection;
mod error;
mod lifecycle;
mod local;
mod log_limit;
mod outbox;
mod pending;
mod pool;
mod read;
mod read_buffer;
mod registry;
mod reply;
mod server;
mod shared;
mod write;

pub use client::Client;
pub use config::{ClientConfig, ServerConfig};
pub use connection::Connection;
pub use error::{CallError, NotSent, Unknown};
pub use local::{Handover, LocalConnection, LocalError};
pub use log_limit::LogLimit;
pub use reply::{Context, Handler, Reply, Responder};
pub use server::Server;
pub use shared::{Reservation, SharedLimits};
