//! The name server, which tracks the leader and the topics of each broker group from the brokers'
//! registrations.
//!
//! Name servers are independent of each other: brokers register with all of them, and clients query any.
//! [`Namesrv`] wires the parts together. `route_table` holds the routing logic, `processor` serves RocketMQ's
//! requests, `liveness` expires brokers, and `http` serves the HTTP API. Only the KV config and the names of the
//! broker groups are kept on disk.

mod config;
mod http;
mod kv_config;
mod liveness;
mod processor;
mod route_table;

use std::future::Future;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;

use platform::Platform;
use platform::watch;
use remoting::{Server, ServerConfig};
use tokio::task::JoinHandle;

pub use config::{Config, Switches};
pub use kv_config::KvError;

use http::HttpServer;
use kv_config::KvConfig;
use processor::{Processor, Shared};

/// Why a name server failed to start.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// A port could not be bound. The message names the address.
    #[error(transparent)]
    Listen(#[from] io::Error),
    /// The TLS settings are unusable.
    #[error("cannot set up TLS")]
    Tls(#[from] tls::TlsError),
    /// The KV config exists but cannot be read.
    #[error(transparent)]
    KvConfig(#[from] KvError),
    /// The list of broker groups exists but cannot be read.
    #[error(
        "cannot load the list of broker groups; deleting its file only makes this name server forget dead groups"
    )]
    KnownGroups(#[source] KvError),
}

/// A running name server. Dropping it without [`shutdown`](Self::shutdown) stops it without waiting.
pub struct Namesrv {
    server: Server,
    http: Option<HttpServer>,
    liveness: JoinHandle<()>,
    /// Reloads certificates when their files change.
    certificates: JoinHandle<()>,
    stop: watch::Sender<bool>,
}

impl Namesrv {
    /// Starts a name server, which is serving requests by the time this returns.
    ///
    /// # Errors
    /// See [`StartError`]. Nothing is left running.
    pub async fn start(config: &Config, platform: &Platform) -> Result<Self, StartError> {
        let kv = KvConfig::open(platform.disk.clone(), &config.kv_config_path)?;
        let shared = Arc::new(Shared::new(
            config,
            kv,
            KvConfig::open(platform.disk.clone(), &config.known_groups_path())
                .map_err(StartError::KnownGroups)?,
            platform,
        ));
        let (stop, stopped) = watch::channel(false);
        let processor = Arc::new(Processor::new(shared.clone()));
        let remoting = ServerConfig { idle_timeout: config.idle_close, ..ServerConfig::default() };
        let tls = tls::Server::new(config.tls.clone(), platform)?;
        let net = tls.wrap(Arc::clone(&platform.net));
        let proxied = tls::proxy_protocol::wrap(Arc::clone(&platform.net), config.trusted_proxies.clone());
        let server = Server::start(&*tls.wrap(proxied), config.listen, processor, remoting).await?;
        let http = match HttpServer::start(&*net, config, shared.clone(), stopped.clone()).await {
            Ok(http) => Some(http),
            Err(error) if config.http_is_required => return Err(error.into()),
            Err(error) => {
                tracing::warn!(%error, "failed to start the HTTP server; continuing without it (set httpPort to use another port)");
                None
            }
        };
        let liveness = tokio::spawn(liveness::watch(shared, config.scan_interval, stopped));
        let certificates = tokio::spawn(tls.watch_files());
        Ok(Self { server, http, liveness, certificates, stop })
    }

    /// Returns the address for clients and brokers.
    pub fn local_addr(&self) -> SocketAddr {
        self.server.local_addr()
    }

    /// Returns the HTTP address, if HTTP is being served.
    pub fn http_addr(&self) -> Option<SocketAddr> {
        self.http.as_ref().map(|http| http.local)
    }

    /// Stops the name server, and waits until its tasks have ended and its ports are free.
    pub async fn shutdown(self) {
        self.stop.send_replace(true);
        self.certificates.abort();
        self.server.shutdown().await;
        if let Some(http) = self.http {
            http.join().await;
        }
        let _ = self.liveness.await; // fails only if the runtime is shutting down
    }
}

/// Runs a name server until `shutdown` resolves. Prints the boot line that RocketMQ's start scripts wait for.
///
/// # Errors
/// Fails if the name server cannot start.
pub async fn run(
    config: Config,
    platform: Platform,
    shutdown: impl Future<Output = ()>,
) -> Result<(), StartError> {
    let namesrv = Namesrv::start(&config, &platform).await?;
    let (addr, http) = (namesrv.local_addr(), namesrv.http_addr());
    platform::Sink::stdout()
        .line(&format!("The Name Server boot success. serializeType=JSON, address {addr}"));
    tracing::info!(%addr, http = http.map(tracing::field::display), "name server started");
    shutdown.await;
    namesrv.shutdown().await;
    tracing::info!(%addr, "name server stopped");
    Ok(())
}
