//! The node's HTTP views for people, load balancers and scripts: who leads, how the node stands, is it fit.
//!
//! `GET /leader` is linearizable: the node confirms with a majority after the request arrived. Everything else
//! tells what this node knows by itself. Names are the field's own, the same as in the logs. A new view: a function in one of
//! the files here, or a file of its own, and a route below.

mod access;
mod health;
mod history;
mod leader;
mod start;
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
    let names: web::Names =
        Arc::new(vec![node.config.network.advertised_host.clone(), node.config.host_name().to_owned()]);
    let guard = middleware::from_fn_with_state(names, web::own_pages_only);
    let permitted = middleware::from_fn_with_state(Arc::clone(&node), access::permitted);
    let changes = Router::new()
        .route("/leader/transfer", post(leader::transfer))
        .route("/drain", post(leader::drain))
        .route("/group/found", post(leader::found))
        .route("/access/clear", post(access::clear))
        .route_layer(permitted)
        .route_layer(guard);
    let views = Router::new()
        .route("/", get(start::views))
        .route("/leader", get(leader::leader))
        .route("/access", get(access::access))
        .route("/status", get(status::status))
        .route("/healthz", get(health::healthz))
        .route("/readyz", get(health::readyz))
        .route("/is-leader", get(health::is_leader))
        .route("/events", get(history::events))
        .route("/metrics", get(history::metrics))
        .route("/debug/digest", get(history::debug_digest))
        .merge(changes)
        .with_state(node);
    web::serve(listener, views, shutdown).await
}
