//! The HTTP API: registered groups, their leaders, metrics, and the log filter.

use std::fmt;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use axum::extract::{Path, State};
use axum::http::{HeaderMap, StatusCode};
use axum::response::Response;
use axum::routing::get;
use platform::Net;
use platform::watch;
use serde_json::{Value, json};
use tokio::task::JoinHandle;
use tokio::time::timeout;
use web::AddressGuard;
use web::metrics::{Families, Format};

use crate::config::Config;
use crate::processor::Shared;
use crate::route_table::{Group, RouteTable};

/// How long requests in flight may continue after shutdown starts.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_millis(500);

/// A running HTTP server.
pub(crate) struct HttpServer {
    pub local: SocketAddr,
    task: JoinHandle<()>,
}

impl HttpServer {
    /// Listens on the configured address, and serves until `stopped`.
    pub async fn start(
        net: &dyn Net,
        config: &Config,
        shared: Arc<Shared>,
        stopped: watch::Receiver<bool>,
    ) -> io::Result<Self> {
        let addr = config.http;
        let listener = net.listen(addr).await.map_err(|error| {
            io::Error::new(error.kind(), format!("cannot listen on {addr} for HTTP: {error}"))
        })?;
        let local = listener.local_addr();
        let guard = AddressGuard {
            server: "name server",
            networks: config.networks.clone(),
            names: config.http_names.clone(),
        };
        let router = guard
            .protect(web::log_filter::routes().route("/metrics", get(metrics)))
            .route("/healthz", get(|| async { "ok\n" }))
            // Nodes can only register with a name server that is reachable, so this must not wait for them.
            .route("/readyz", get(|| async { "ok\n" }))
            .route("/groups", get(groups))
            .route("/groups/{name}/leader", get(leader))
            .fallback(|| async {
                not_found("not found; try /groups, /groups/<name>/leader, /metrics, /healthz or /readyz")
            })
            .with_state(shared);
        let task = tokio::spawn(async move {
            if let Err(error) = web::serve(listener, router, stopped).await {
                tracing::error!(%error, "the HTTP server failed");
            }
        });
        Ok(Self { local, task })
    }

    /// Waits for requests in flight. Call it after signaling shutdown.
    pub async fn join(mut self) {
        if timeout(SHUTDOWN_TIMEOUT, &mut self.task).await.is_err() {
            self.task.abort();
        }
    }
}

async fn groups(State(shared): State<Arc<Shared>>) -> Response {
    let now = shared.now();
    let groups: Vec<Value> = shared.table().groups().map(|group| view(group, now)).collect();
    let (mut body, table) = (json!({ "groups": groups }), shared.table());
    if !table.missing(None).is_empty() {
        body["missing"] = json!(table.missing(None));
    }
    web::json(StatusCode::OK, &body)
}

async fn leader(State(shared): State<Arc<Shared>>, Path(name): Path<String>) -> Response {
    let now = shared.now();
    let view = shared.table().group(&name).map(|group| view(group, now));
    match view {
        Some(view) => web::json(StatusCode::OK, &view),
        None => not_found(&format!("group {name:?} is not registered with this name server")),
    }
}

/// Describes one group as JSON.
///
/// `leader` is the leader's client address, or `null` if there is none. `term` is the Raft term of the last
/// leader that registered, or 0 for RocketMQ brokers. `lastHeardMs` is the age of a node's last registration
/// or heartbeat.
fn view(group: &Group, now: Duration) -> Value {
    let nodes = group.members.iter().map(|(id, member)| {
        let last_heard_ms = now.saturating_sub(member.last_heard).as_millis() as u64;
        json!({ "id": id, "addr": member.addr, "lastHeardMs": last_heard_ms })
    });
    json!({
        "group": group.name,
        "cluster": group.cluster,
        "leader": group.leader().map(|leader| &leader.addr),
        "term": group.term(),
        "nodes": nodes.collect::<Vec<_>>(),
        "groupAddress": group.address,
    })
}

/// Serves Prometheus metrics. `node_id` is the broker group, as in the brokers' own metrics.
async fn metrics(State(shared): State<Arc<Shared>>, headers: HeaderMap) -> Response {
    let format = Format::negotiate(&headers);
    let common = vec![("node_type", "nameserver".to_owned())];
    format.response(format.write(common, move |out| collect(&shared.table(), shared.now(), out)))
}

fn collect(table: &RouteTable, now: Duration, out: &mut Families<'_>) -> fmt::Result {
    fn labels(group: &Group) -> [(&'static str, &str); 2] {
        [("cluster", &group.cluster), ("node_id", &group.name)]
    }
    fn per_group<'a>(
        groups: &[&'a Group],
        value: fn(&Group) -> i64,
    ) -> impl Iterator<Item = ([(&'static str, &'a str); 2], i64)> {
        groups.iter().map(move |group| (labels(group), value(group)))
    }
    let groups: Vec<&Group> = table.groups().collect();
    out.gauge("rocketmq_namesrv_groups", "Registered broker groups.", groups.len())?;
    out.gauge("rocketmq_namesrv_topics", "Topics with a route.", table.topics().count())?;
    let rows = per_group(&groups, |group| group.members.len() as i64);
    out.gauges("rocketmq_namesrv_nodes", "Registered nodes.", rows)?;
    let rows = per_group(&groups, |group| i64::from(group.leader().is_some()));
    out.gauges("rocketmq_namesrv_leader", "1 if a leader is registered.", rows)?;
    let rows = per_group(&groups, Group::term);
    out.gauges("rocketmq_namesrv_term", "Term of the last leader that registered.", rows)?;
    let rows = table.known().iter().map(|(name, cluster)| {
        ([("cluster", cluster.as_str()), ("node_id", name.as_str())], i64::from(table.group(name).is_none()))
    });
    out.gauges("rocketmq_namesrv_group_missing", "1 if no node of a known group is registered.", rows)?;
    let silent = groups.iter().flat_map(|group| {
        let [cluster, node_id] = labels(group);
        group.members.values().map(move |member| {
            let labels = [cluster, node_id, ("addr", member.addr.as_str())];
            (labels, now.saturating_sub(member.last_heard).as_secs_f64())
        })
    });
    out.gauges(
        "rocketmq_namesrv_silent_seconds",
        "Time since a node's last registration or heartbeat.",
        silent,
    )
}

fn not_found(error: &str) -> Response {
    web::json(StatusCode::NOT_FOUND, &json!({ "error": error }))
}
