//! The frontend for RocketMQ 5's gRPC clients.
//!
//! It translates each call into remoting requests, which take the same path as those from the client port. Any
//! node therefore serves any call, with the same permission check, forwarding and client registry.
//!
//! | file | contents |
//! |---|---|
//! | `bind.rs`, `acceptor.rs` | the port, and moving clients to other nodes |
//! | `channel.rs` | one HTTP/2 connection |
//! | `caller.rs`, `pipeline.rs`, `status.rs` | passing requests to the pipeline, and translating its errors |
//! | `sdk.rs` | what differs between the SDKs |
//! | `names.rs`, `namespace.rs` | checking what a call names |
//! | `route/` | routes, assignments, and sharing subscriptions with other broker groups |
//! | `send.rs`, `outgoing.rs`, `transaction.rs` | producers' calls |
//! | `receive.rs`, `parking.rs`, `delivered.rs`, `ack.rs`, `ack_batch.rs`, `renewal.rs`, `departures.rs` | consumers' calls |
//! | `lite_subscriptions.rs`, `lite_receive.rs` | lite topics |
//! | `telemetry.rs`, `members.rs`, `settings.rs`, `commands.rs` | registration, settings and the broker's commands |

mod acceptor;
mod ack;
mod ack_batch;
mod arrival;
mod backoff;
pub mod bind;
mod caller;
mod channel;
mod commands;
mod delivered;
mod departures;
mod filters;
mod leased;
mod lite_receive;
mod lite_subscriptions;
mod members;
mod names;
mod namespace;
mod outgoing;
mod parking;
mod pipeline;
mod receipt;
mod receive;
mod renewal;
mod reserved;
mod route;
mod sdk;
mod send;
mod settings;
mod status;
mod telemetry;
mod topic_type;
mod transaction;

use std::sync::Arc;

use acceptor::Acceptor;
use pipeline::Pipeline;
use platform::{Listener, watch};
use remoting::ServerConfig;

use crate::router::Router;

/// Serves gRPC on `listener`, within the limits that `config` shares with the client port. Once `stopping` is true,
/// it sends GOAWAY to its clients.
pub fn start(
    router: &Arc<Router>,
    listener: Box<dyn Listener>,
    config: &ServerConfig,
    stopping: watch::Receiver<bool>,
) -> grpc::Server {
    let acceptor = Arc::new(Acceptor::new(&router.node, Pipeline::new(router, config)));
    platform::spawn(Arc::clone(&acceptor).supervise(stopping));
    grpc::Server::with_listener(listener, acceptor, Arc::clone(&config.shared))
}
