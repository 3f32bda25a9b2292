//! `trireme proxy`: a stateless relay that keeps a client's connection open while its broker group changes
//! leaders.
//!
//! | file | role |
//! |---|---|
//! | `namesrv.rs` | answers route requests with the proxy's own address |
//! | `directory.rs`, `ports.rs`, `accept.rs` | discovers broker groups, and opens a port for each |
//! | `gate.rs` | admits callers by their address |
//! | `group.rs` | tracks the leader of one group |
//! | `frontend.rs`, `relay.rs`, `open_request.rs`, `memory.rs` | relays one client connection, and keeps its open requests |
//! | `link.rs`, `upstream.rs` | connects it to the leader, and moves it to the next one |
//! | `grpc.rs`, `grpc_nodes.rs`, `grpc_tls.rs`, `grpc_splice.rs` | passes gRPC connections through to a healthy node |
//! | `grpc_calls.rs` | makes a gRPC client repeat the calls that its node left unanswered |
//!
//! The protocol between proxy and node is `protocol::command::session`.

mod accept;
mod config;
mod directory;
mod frontend;
mod gate;
mod group;
mod grpc;
mod grpc_calls;
mod grpc_nodes;
mod grpc_splice;
mod grpc_tls;
mod http;
mod link;
mod memory;
mod namesrv;
mod open_request;
mod ports;
mod relay;
mod upstream;

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{BoxFuture, join_all};
use platform::{Net, Platform, ResettingNet, watch};
use remoting::{LogLimit, Server};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};
use tracing::{error, info};

pub use config::Config;

use accept::ClientNet;
use directory::Directory;
use grpc::PassThrough;
use grpc_tls::{GrpcTls, TlsSides};
use namesrv::NamesrvFrontend;
use relay::Relay;
use upstream::Upstream;

/// How long a shutdown waits for the responses to in-flight requests.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(2);
const POLL_INTERVAL: Duration = Duration::from_millis(5);

/// An error that prevents the proxy from starting.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// A port cannot be opened. The message includes the address.
    #[error(transparent)]
    Listen(#[from] io::Error),
    /// The TLS settings cannot be used.
    #[error("cannot set up TLS")]
    Tls(#[from] tls::TlsError),
}

/// Runs a proxy until `shutdown` becomes true. Its remaining tasks end with the runtime.
///
/// # Errors
/// If the proxy fails to start.
pub fn run(
    config: Config,
    platform: Platform,
    shutdown: watch::Receiver<bool>,
) -> BoxFuture<'static, Result<(), StartError>> {
    // Boxed, so that it is compiled with this crate's settings and not with the caller's.
    Box::pin(run_until_shutdown(config, platform, shutdown))
}

async fn run_until_shutdown(
    config: Config,
    platform: Platform,
    mut shutdown: watch::Receiver<bool>,
) -> Result<(), StartError> {
    let tls = tls::Server::new(config.tls.clone(), &platform)?;
    let upstream = Upstream::new(&config, &platform)?;
    let own_tls = TlsSides { client: Some(Arc::clone(&tls)), node: upstream.tls.clone() };
    let grpc_tls = Arc::new(GrpcTls::new(&config, own_tls, &platform)?);
    let (bind, namesrv_port, http_port) = (config.bind, config.namesrv_port, config.http_port);
    let clients = ClientNet::new(Arc::new(ResettingNet));
    // A reset could discard a node's last responses, and gRPC clients do notice a graceful close.
    let grpc_clients = clients.over(Arc::clone(&platform.net));
    let [net, grpc_net] = [clients, grpc_clients]
        .map(|net| tls::proxy_protocol::wrap(Arc::new(net), config.trusted_proxies.clone()));
    let directory = Directory::start(config, upstream, tls.wrap(net)).await?;
    let mut servers = Vec::new();
    let handler =
        Arc::clone(directory.routes.get_or_init(|| Arc::new(NamesrvFrontend(Arc::clone(&directory)))));
    if let Some(port) = namesrv_port {
        let addr = SocketAddr::new(bind, port);
        servers.push(Server::start(&*directory.net, addr, handler, directory.server_config.clone()).await?);
    }
    let mut tasks = JoinSet::new();
    serve_grpc(&directory, &*grpc_net, &grpc_tls, &tls, &mut tasks).await?;
    // HTTP keeps responding during the shutdown, so that probes can observe it.
    let (_keep_serving, http_shutdown) = watch::channel(false);
    if let Some(port) = http_port {
        let addr = SocketAddr::new(bind, port);
        let listener = tls.wrap(Arc::clone(&platform.net)).listen(addr).await.map_err(|error| {
            io::Error::new(error.kind(), format!("cannot listen on {addr} for HTTP (--http-port): {error}"))
        })?;
        let router = http::router(Arc::clone(&directory), shutdown.clone());
        tasks.spawn(async move {
            if let Err(error) = web::serve(listener, router, http_shutdown).await {
                error!(%error, "the HTTP server failed");
            }
        });
    }
    tasks.spawn(tls.watch_files());
    tasks.spawn(Arc::clone(&directory.memory).evict_stalled());
    tasks.spawn(Arc::clone(&directory).follow());
    info!(%bind, namesrv_port, http_port, "proxy started");
    if let Some(line) = directory.config.started_line {
        platform::Sink::stdout().line(line);
    }

    let _ = shutdown.wait_for(|stop| *stop).await; // a dropped sender means the same
    drain(&directory).await;
    servers.extend(directory.take_servers());
    // Fail long polls only once the ports are closed, and reset the connections right afterward. The C++
    // client polls again immediately, and would wait for the full timeout if that poll went to this process.
    let fail_open_requests = async {
        sleep(POLL_INTERVAL).await;
        for relay in relays(&directory) {
            relay.begin_shutdown();
            relay.end_shutdown();
        }
    };
    tokio::join!(join_all(servers.into_iter().map(Server::shutdown)), fail_open_requests);
    tasks.shutdown().await;
    directory.upstream.shutdown().await;
    Ok(())
}

/// Opens the ports in `grpcPorts`.
async fn serve_grpc(
    directory: &Directory,
    net: &dyn Net,
    tls: &Arc<GrpcTls>,
    own_tls: &Arc<tls::Server>,
    tasks: &mut JoinSet<()>,
) -> io::Result<()> {
    let config = &directory.config;
    for (name, group) in &directory.grpc_groups {
        let addr = SocketAddr::new(config.bind, config.grpc_ports[name]);
        let listener = net.listen(addr).await.map_err(|error| {
            io::Error::new(error.kind(), format!("cannot listen on {addr} for gRPC (--grpc): {error}"))
        })?;
        let pass_through = PassThrough {
            group: Arc::clone(group),
            upstream: Arc::clone(&directory.upstream),
            tls: Arc::clone(tls),
            own_tls: Arc::clone(own_tls),
            requires_tls: config.tls.mode == tls::Mode::Enforcing,
            idle_timeout: config.idle_close,
            log_limit: LogLimit::default(),
        };
        tasks.spawn(Arc::new(pass_through).serve(listener));
        info!(group = name, port = addr.port(), "listening for gRPC clients");
    }
    Ok(())
}

fn relays(directory: &Directory) -> Vec<Arc<Relay>> {
    directory.frontends().iter().flat_map(|frontend| frontend.relays()).collect()
}

/// Rejects new requests, and waits for the responses to those in flight, except long polls.
async fn drain(directory: &Directory) {
    let deadline = Instant::now() + DRAIN_TIMEOUT;
    loop {
        // Clients can still connect in the meantime.
        let relays = relays(directory);
        for relay in &relays {
            relay.begin_shutdown();
        }
        if relays.iter().all(|relay| relay.is_drained()) || Instant::now() >= deadline {
            return;
        }
        sleep(POLL_INTERVAL).await;
    }
}
