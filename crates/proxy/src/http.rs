//! The proxy's HTTP endpoints: `/healthz`, `/readyz`, `/metrics` and `/log/filter`.

use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use axum::Router;
use axum::extract::State;
use axum::http::{HeaderMap, StatusCode};
use axum::response::Response;
use axum::routing::get;
use platform::watch;
use web::AddressGuard;
use web::metrics::{Families, Format};

use crate::directory::Directory;
use crate::group::{ClientRefusal, Counters, Group};

#[derive(Clone)]
struct Context {
    directory: Arc<Directory>,
    is_stopping: watch::Receiver<bool>,
}

pub(crate) fn router(directory: Arc<Directory>, is_stopping: watch::Receiver<bool>) -> Router {
    let config = &directory.config;
    AddressGuard { server: "proxy", networks: config.networks.clone(), names: config.http_names.clone() }
        .protect(web::log_filter::routes().route("/metrics", get(metrics)))
        .route("/healthz", get(|| async { "ok\n" }))
        .route("/readyz", get(ready))
        .fallback(|| async { (StatusCode::NOT_FOUND, "not found; try /healthz, /readyz or /metrics\n") })
        .with_state(Context { directory, is_stopping })
}

/// The proxy is ready when every group in `groupPorts` serves its clients or, if none are listed, when any group
/// does. A group that takes no sends is only named, because its consumers still need the proxy.
async fn ready(State(Context { directory, is_stopping }): State<Context>) -> (StatusCode, String) {
    let (frontends, listed) = (directory.frontends(), &directory.config.group_ports);
    let (mut serving, mut outages) = (Vec::new(), Vec::new());
    for group in frontends.iter().map(|frontend| &frontend.group) {
        let (name, has_leader) = (&group.name, group.leader.borrow().is_some());
        match group.client_refusal() {
            Some(ClientRefusal { reason, has_users: false }) => {
                outages.push((name, format!("{name} refuses this proxy's clients: {reason}")));
            }
            _ if has_leader => serving.push(group),
            _ => outages.push((name, format!("no leader for {name}: {}", directory.describe_outage(group)))),
        }
    }
    let outage = outages.into_iter().find(|(name, _)| serving.is_empty() || listed.contains_key(*name));
    let reason = match outage {
        _ if *is_stopping.borrow() => "shutting down".to_owned(),
        Some((_, reason)) => reason,
        None if serving.is_empty() => {
            directory.namesrv_error().unwrap_or_else(|| "no name server lists a broker group".to_owned())
        }
        None => {
            let refusals: String = serving.iter().filter_map(|group| describe_refusal(group)).collect();
            return (StatusCode::OK, format!("ok{refusals}\n"));
        }
    };
    (StatusCode::SERVICE_UNAVAILABLE, format!("not ready: {reason}\n"))
}

fn describe_refusal(group: &Group) -> Option<String> {
    let name = &group.name;
    match group.client_refusal() {
        Some(refusal) => {
            Some(format!(", but {name} refuses clients without credentials: {}", refusal.reason))
        }
        None => Some(format!(", but {name} takes no sends: {}", group.refusal()?)),
    }
}

async fn metrics(State(Context { directory, .. }): State<Context>, headers: HeaderMap) -> Response {
    let format = Format::negotiate(&headers);
    let common = vec![("node_type", "proxy".to_owned())];
    format.response(format.write(common, move |out| write_metrics(&directory, out)))
}

/// `node_id` is the broker group, as in the brokers' own metrics.
fn labels(group: &Group) -> [(&'static str, &str); 1] {
    [("node_id", &group.name)]
}

fn write_grpc_metrics(directory: &Directory, out: &mut Families<'_>) -> fmt::Result {
    let groups = || directory.grpc_groups.values().map(|group| (labels(group), group));
    let rows = groups().map(|(labels, group)| (labels, group.grpc_nodes.borrow().healthy().len() as i64));
    out.gauges("rocketmq_proxy_grpc_nodes", "Healthy nodes that serve gRPC.", rows)?;
    let rows = groups()
        .map(|(labels, group)| (labels, group.counters.grpc_connections.load(Ordering::Relaxed) as i64));
    out.gauges("rocketmq_proxy_grpc_connections", "gRPC client connections.", rows)?;
    let rows =
        groups().map(|(labels, group)| (labels, group.counters.grpc_displaced.load(Ordering::Relaxed)));
    let help = "gRPC connections closed because their node was down or behind.";
    out.counters("rocketmq_proxy_grpc_displaced_connections", help, rows)
}

fn write_metrics(directory: &Directory, out: &mut Families<'_>) -> fmt::Result {
    let frontends = directory.frontends();
    let groups = || frontends.iter().map(|frontend| &*frontend.group);
    let rows = frontends.iter().map(|frontend| (labels(&frontend.group), frontend.relays().len() as i64));
    out.gauges("rocketmq_proxy_connections", "Client connections.", rows)?;
    let rows = groups().map(|group| (labels(group), i64::from(group.leader.borrow().is_some())));
    out.gauges("rocketmq_proxy_leader", "1 if the proxy knows the group's leader.", rows)?;
    let rows = groups().map(|group| (labels(group), i64::from(group.refusal().is_some())));
    out.gauges("rocketmq_proxy_sends_refused", "1 if the group has a leader, but takes no sends.", rows)?;
    let rows = groups().map(|group| (labels(group), group.counters.requests.load(Ordering::Relaxed)));
    out.counters("rocketmq_proxy_requests", "Requests from clients.", rows)?;
    let rows = groups().flat_map(|group| {
        let Counters { repeated, recovered, refused, unknown, .. } = &group.counters;
        let row = |(result, count): (&'static str, &AtomicU64)| {
            ([("node_id", group.name.as_str()), ("result", result)], count.load(Ordering::Relaxed))
        };
        [("repeated", repeated), ("recovered", recovered), ("refused", refused), ("unknown", unknown)]
            .map(row)
    });
    out.counters(
        "rocketmq_proxy_interrupted_requests",
        "Requests interrupted by a failover or an outage, by result.",
        rows,
    )?;
    write_grpc_metrics(directory, out)?;
    let memory = &directory.memory;
    out.gauge(
        "rocketmq_proxy_response_bytes",
        "Response bodies that clients have not read yet.",
        memory.bytes() as i64,
    )?;
    let help = "Clients disconnected because unread responses exceeded maxBufferedBytes.";
    out.counter("rocketmq_proxy_evicted_clients", help, memory.evictions.load(Ordering::Relaxed))
}
