//! The node's HTTP views for people, load balancers and scripts: who leads, how the node stands, is it fit.
//!
//! `GET /leader` is linearizable: the node confirms with a majority after the request arrived. Everything else
//! tells what this node knows by itself. Names are the field's own, the same as in the logs. A new view: a function in one of
//! the files here, or a file of its own, and a route below.

mod access;
mod diagnostics;
mod health;
mod index;
mod leader;
mod status;

use std::io;
use std::sync::Arc;

use axum::Router;
use axum::middleware;
use axum::routing::{get, post};
use platform::watch;

use crate::node::Node;

/// Serves the views on `listener` until `shutdown` says true.
///
/// # Errors
/// If the socket fails for good.
pub async fn serve(
    listener: Box<dyn platform::Listener>,
    node: Arc<Node>,
    shutdown: watch::Receiver<bool>,
) -> io::Result<()> {
    let names: web::AllowedHosts =
        Arc::new(vec![node.config.network.advertised_host.clone(), node.config.host_name().to_owned()]);
    let origin_guard = middleware::from_fn_with_state(names, web::reject_cross_site);
    let authorize = middleware::from_fn_with_state(Arc::clone(&node), access::require_permission);
    let mutations = Router::new()
        .route("/leader/transfer", post(leader::transfer))
        .route("/drain", post(leader::drain))
        .route("/group/found", post(leader::bootstrap))
        .route("/access/clear", post(access::clear))
        .route_layer(authorize)
        .route_layer(origin_guard);
    let router = Router::new()
        .route("/", get(index::index))
        .route("/leader", get(leader::leader))
        .route("/access", get(access::access))
        .route("/status", get(status::status))
        .route("/healthz", get(health::healthz))
        .route("/readyz", get(health::readyz))
        .route("/is-leader", get(health::is_leader))
        .route("/events", get(diagnostics::events))
        .route("/metrics", get(diagnostics::metrics))
        .route("/debug/digest", get(diagnostics::debug_digest))
        .merge(mutations)
        .with_state(node);
    web::serve(listener, router, shutdown).await
}
