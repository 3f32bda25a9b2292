//! The node's HTTP API, for operators, load balancers and scripts.
//!
//! `GET /leader` is linearizable: the node confirms leadership with a quorum after the request arrives.
//! `/members` is answered by the leader. Every other endpoint reports the node's local state. To add an endpoint,
//! write its handler in one of these modules and register it in [`serve`].

mod access;
mod archive;
mod backup;
pub mod console;
mod diagnostics;
mod health;
mod host;
mod index;
mod leader;
mod log_filter;
mod members;
pub mod relay;
pub mod status;

use std::io;
use std::sync::Arc;

use axum::Router;
use axum::middleware;
use axum::routing::{get, post};
use platform::watch;

use crate::node::Node;

/// Serves the API and the `console`'s routes on `listener` until `shutdown` becomes true.
///
/// # Errors
/// Returns an error if the listener fails permanently.
pub async fn serve(
    listener: Box<dyn platform::Listener>,
    node: Arc<Node>,
    console: Router,
    shutdown: watch::Receiver<bool>,
) -> io::Result<()> {
    let mut names = vec![node.config.network.advertised_host.clone(), node.config.host_name().to_owned()];
    names.extend_from_slice(&node.config.identity.http_names);
    let names: web::AllowedHosts = Arc::new(names);
    let origin_guard = middleware::from_fn_with_state(names, web::reject_cross_site);
    let authorize = middleware::from_fn_with_state(Arc::clone(&node), access::require_permission);
    let authorize_members =
        middleware::from_fn_with_state(Arc::clone(&node), access::require_permission_for_members);
    let mutations = Router::new()
        .route("/leader/transfer", post(leader::transfer))
        .route("/drain", post(leader::drain))
        .route("/group/found", post(leader::bootstrap))
        .route("/archive/abandon", post(archive::abandon))
        .route("/access/clear", post(access::clear))
        .route(web::log_filter::PATH, post(log_filter::change))
        .route_layer(authorize)
        .route("/members", post(members::change).route_layer(authorize_members))
        .route_layer(origin_guard.clone());
    let backups = Router::new()
        .route("/backup", get(backup::status))
        .route("/backup/log", get(backup::log))
        .route("/backup/checkpoint", get(backup::checkpoint))
        .route("/backup/part", get(backup::part))
        .route_layer(middleware::from_fn_with_state(Arc::clone(&node), backup::require_super_user))
        .route_layer(origin_guard.clone());
    let router = Router::new()
        .route("/", get(index::index))
        .route("/leader", get(leader::leader))
        .route("/access", get(access::access))
        .route("/status", get(status::status))
        .route("/members", get(members::list))
        .route("/healthz", get(health::healthz))
        .route("/readyz", get(health::readyz))
        .route("/is-leader", get(health::is_leader))
        .route("/events", get(diagnostics::events))
        .route("/rates", get(diagnostics::rates))
        .route("/metrics", get(diagnostics::metrics))
        .route("/debug/digest", get(diagnostics::debug_digest))
        .route(web::log_filter::PATH, get(log_filter::read))
        .merge(mutations)
        .merge(backups)
        .with_state(node)
        .merge(console.route_layer(origin_guard));
    web::serve(listener, router, shutdown).await
}
