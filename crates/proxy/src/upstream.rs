//! Connections from the proxy to nodes and name servers.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use futures_util::future::{BoxFuture, join_all};
use platform::{Listener, Net, Platform};
use protocol::{Command, RequestCode, ResponseCode};
use remoting::{CallError, Client, ClientConfig, Connection, Handler, LogLimit, SharedLimits};
use tokio::io::AsyncWriteExt;
use tokio::time::timeout;

use crate::config::Config;
use crate::gate::Gate;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);
/// Leaves a client with the default 3 s timeout enough time to try a second name server.
const NAMESRV_TIMEOUT: Duration = Duration::from_millis(1_200);

/// Dials nodes, and calls name servers.
pub(crate) struct Upstream {
    net: Arc<dyn Net>,
    pub tls: Option<Arc<tls::Client>>,
    client: Client,
    /// The memory for large responses, from the first byte that a node sends until the client has the last.
    responses: Arc<SharedLimits>,
    namesrv_addrs: Vec<String>,
    /// Index of the name server that responded most recently.
    preferred: AtomicUsize,
    /// Decides whose requests are passed on.
    pub gate: Gate,
    /// Rate limit for logging failed connections.
    pub log_limit: LogLimit,
}

/// The reason that no name server responded.
#[derive(Debug, thiserror::Error)]
pub(crate) enum NamesrvError {
    #[error(transparent)]
    Call(#[from] CallError),
    #[error("the name server {addr} failed: {remark}")]
    Failed { addr: String, remark: String },
    #[error("no name server is configured")]
    NotConfigured,
}

impl Upstream {
    pub fn new(config: &Config, platform: &Platform) -> Result<Self, tls::TlsError> {
        let tls =
            config.upstream_tls.clone().map(|settings| tls::Client::new(settings, platform)).transpose()?;
        let net = Arc::clone(&platform.net);
        let secured = tls.as_ref().map_or_else(|| Arc::clone(&net), |tls| tls.wrap(Arc::clone(&net)));
        let client =
            Client::new(Platform { net: secured, ..platform.clone() }, ClientConfig::default(), None);
        Ok(Self {
            net,
            tls,
            client,
            responses: Arc::new(SharedLimits::new(usize::MAX, config.buffered_bytes_max)),
            namesrv_addrs: config.namesrv_addrs.clone(),
            preferred: AtomicUsize::new(0),
            gate: Gate::new(config.networks.clone()),
            log_limit: LogLimit::default(),
        })
    }

    /// Opens a connection to a node. With `on_behalf_of`, it begins with a PROXY protocol header for that
    /// client connection.
    pub async fn connect(
        &self,
        addr: &str,
        on_behalf_of: Option<&Connection>,
        handler: Arc<dyn Handler>,
    ) -> io::Result<OwnedConnection> {
        let client = on_behalf_of.map(|client| (client.peer(), client.local()));
        let socket = timeout(CONNECT_TIMEOUT, self.dial(addr, client, self.tls.as_ref())).await??;
        Ok(OwnedConnection(self.client.adopt(socket, handler, &self.responses)))
    }

    /// Like [`Self::connect`], but without framing or a timeout. `on_behalf_of` is the peer and the local address
    /// of a client connection.
    pub async fn dial(
        &self,
        addr: &str,
        on_behalf_of: Option<(SocketAddr, SocketAddr)>,
        tls: Option<&Arc<tls::Client>>,
    ) -> io::Result<platform::Connection> {
        let mut net = Arc::clone(&self.net);
        if let Some((peer, local)) = on_behalf_of {
            net = Arc::new(WithHeader { net, header: tls::proxy_protocol::v2_header(peer, local) });
        }
        if let Some(tls) = tls {
            net = tls.wrap(net);
        }
        net.connect(addr).await
    }

    /// Tries the name servers in turn until one responds.
    pub async fn call_any(&self, request: &Command) -> Result<Command, NamesrvError> {
        let (first, count) = (self.preferred.load(Ordering::Relaxed), self.namesrv_addrs.len());
        let mut result = Err(NamesrvError::NotConfigured);
        for index in (first..first + count).map(|index| index % count) {
            match self.call(&self.namesrv_addrs[index], request).await {
                // A name server that has just restarted knows no topics yet, but another may.
                Ok(response) if is_missing_route(request, &response) => result = Ok(response),
                Ok(response) => {
                    self.preferred.store(index, Ordering::Relaxed);
                    return Ok(response);
                }
                Err(error) => {
                    if result.is_err() {
                        result = Err(error);
                    }
                    if index == first {
                        self.preferred.store((first + 1) % count, Ordering::Relaxed);
                    }
                }
            }
        }
        result
    }

    /// Calls all name servers concurrently. Returns each one's address and response.
    pub async fn call_all(&self, request: &Command) -> Vec<(&String, Result<Command, NamesrvError>)> {
        join_all(self.namesrv_addrs.iter().map(|addr| async move { (addr, self.call(addr, request).await) }))
            .await
    }

    async fn call(&self, addr: &str, request: &Command) -> Result<Command, NamesrvError> {
        Ok(self
            .client
            .call(addr, Command { flag: 0, ..request.clone() }, NAMESRV_TIMEOUT)
            .await
            .inspect_err(|error| {
                // The name server's machine may be gone, which an idle connection would never reveal.
                if matches!(error, CallError::Unknown { .. }) {
                    self.client.close_addr(addr);
                }
            })?)
    }

    /// Closes all connections.
    pub async fn shutdown(&self) {
        self.client.shutdown().await;
    }
}

fn is_missing_route(request: &Command, response: &Command) -> bool {
    (request.code, response.code) == (RequestCode::GET_ROUTEINFO_BY_TOPIC, ResponseCode::TOPIC_NOT_EXIST)
}

/// A connection that is closed when this is dropped.
pub(crate) struct OwnedConnection(pub Arc<Connection>);

impl Drop for OwnedConnection {
    fn drop(&mut self) {
        self.0.close();
    }
}

/// Writes a header on each new connection, before any TLS handshake.
struct WithHeader {
    net: Arc<dyn Net>,
    header: Vec<u8>,
}

impl Net for WithHeader {
    fn listen(&self, addr: SocketAddr) -> BoxFuture<'_, io::Result<Box<dyn Listener>>> {
        self.net.listen(addr)
    }

    fn connect<'a>(&'a self, addr: &'a str) -> BoxFuture<'a, io::Result<platform::Connection>> {
        Box::pin(async move {
            let mut socket = self.net.connect(addr).await?;
            socket.writer.write_all(&self.header).await?;
            Ok(socket)
        })
    }
}
