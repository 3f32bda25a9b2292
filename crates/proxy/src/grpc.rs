//! A group's gRPC port: passes each client connection through to a healthy node.
//!
//! HTTP/2 runs between the client and the node, so the proxy cannot move a connection. It closes the connection
//! instead, and the client connects again.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::BytesMut;
use h2::Reason;
use h2::frame::{GoAway, Settings, StreamId};
use platform::{Connection, Listener};
use remoting::LogLimit;
use settings::Standing;
use tokio::io::AsyncWriteExt;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout};
use tracing::warn;

use crate::group::Group;
use crate::grpc_splice::splice;
use crate::grpc_tls::GrpcTls;
use crate::upstream::Upstream;

/// How long a new connection waits for a healthy node. After that it goes to any node, which decides for
/// itself what it can serve.
const HEALTHY_TIMEOUT: Duration = Duration::from_secs(1);
/// How long a new connection waits for any node.
const NODE_TIMEOUT: Duration = Duration::from_millis(2_500);
const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);
const RETRY_INTERVAL: Duration = Duration::from_millis(20);
/// How long a node may be unhealthy before its connections are closed. It spans two of the node's reports, so
/// that an election closes none.
const LEAVE_AFTER: Duration = Duration::from_secs(1);
/// The same for a node that has missed a report or been deposed, which no election will cure.
const LEAVE_SILENT_AFTER: Duration = Duration::from_millis(500);

/// The pass-through for one group.
pub(crate) struct PassThrough {
    pub group: Arc<Group>,
    pub upstream: Arc<Upstream>,
    pub tls: Arc<GrpcTls>,
    /// For refusing a client without asking a node.
    pub own_tls: Arc<tls::Server>,
    /// Whether plaintext connections are rejected.
    pub requires_tls: bool,
    pub idle_timeout: Duration,
    pub log_limit: LogLimit,
}

/// A connection to a node, made for one client.
struct Connected {
    /// The node's gRPC address.
    addr: String,
    node: Connection,
    /// The handshake that the proxy owes the client.
    client_tls: Option<Arc<tls::Server>>,
}

impl PassThrough {
    /// Serves the clients of `listener`, which limits their number. Dropping the future closes them all.
    pub async fn serve(self: Arc<Self>, listener: Box<dyn Listener>) {
        let mut connections = JoinSet::new();
        loop {
            tokio::select! {
                accepted = listener.accept() => match accepted {
                    Ok(client) => drop(connections.spawn(Arc::clone(&self).serve_client(client))),
                    Err(error) => {
                        self.warn(&format!("failed to accept a gRPC client: {error}"));
                        sleep(RETRY_INTERVAL).await;
                    }
                },
                Some(_) = connections.join_next() => {}
            }
            self.group.counters.grpc_connections.store(connections.len() as u64, Ordering::Relaxed);
        }
    }

    async fn serve_client(self: Arc<Self>, client: Connection) {
        let Ok(Ok((first_byte, client))) = timeout(self.idle_timeout, tls::peek_first_byte(client)).await
        else {
            return;
        };
        let uses_tls = first_byte == tls::FIRST_BYTE;
        if let Some(refusal) = self.upstream.gate.refusal(client.peer, Standing::Client) {
            let _ = timeout(NODE_TIMEOUT, self.refuse(client, uses_tls, &refusal)).await; // closed either way
            return;
        }
        if self.requires_tls && !uses_tls {
            let client = client.peer;
            return self
                .warn(&format!("closed a plaintext gRPC client, {client}: tls.server.mode is enforcing"));
        }
        let Connected { addr, node, client_tls } =
            match self.connect((client.peer, client.local), uses_tls).await {
                Ok(connected) => connected,
                Err(error) => return self.warn(&format!("closed a gRPC client: {error}")),
            };
        let client = match client_tls {
            Some(tls) => tls.accept_h2(client).await,
            None => Some(client),
        };
        let Some(client) = client else { return };
        let leave = async {
            self.wait_until_unhealthy(&addr).await;
            self.group.counters.grpc_displaced.fetch_add(1, Ordering::Relaxed);
            self.warn(&format!("{addr} is down or behind; closing its gRPC clients so that they move"));
        };
        splice(client, node, self.idle_timeout, leave).await;
    }

    /// Sends empty `SETTINGS` and a `GOAWAY` with the reason, which gRPC libraries put into their error.
    async fn refuse(&self, client: Connection, uses_tls: bool, reason: &str) -> Option<()> {
        let mut client = if uses_tls { self.own_tls.accept_h2(client).await? } else { client };
        let mut frames = BytesMut::new();
        Settings::default().encode(&mut frames);
        GoAway::with_debug_data(StreamId::ZERO, Reason::REFUSED_STREAM, reason.to_owned().into())
            .encode(&mut frames);
        client.writer.write_all(&frames).await.ok()?;
        client.writer.flush().await.ok()?;
        // Closing with unread input would reset the connection, and could discard the frames.
        tokio::io::copy(&mut client.reader, &mut tokio::io::sink()).await.ok().map(drop)
    }

    /// Connects to the best node that accepts. `client` is the peer and the local address of the client's
    /// connection.
    async fn connect(&self, client: (SocketAddr, SocketAddr), uses_tls: bool) -> io::Result<Connected> {
        let started = Instant::now();
        let mut cause = "no responding node serves gRPC".to_owned();
        while started.elapsed() < NODE_TIMEOUT {
            let mut targets = self.group.grpc_nodes.borrow().healthy();
            if targets.is_empty() && started.elapsed() >= HEALTHY_TIMEOUT {
                targets = self.group.grpc_nodes.borrow().responding();
            }
            for target in targets {
                let on_behalf_of = target.trusts_proxy.then_some(client);
                let connecting = async {
                    let tls = self.tls.sides(uses_tls, &target)?;
                    let node = self.upstream.dial(&target.addr, on_behalf_of, tls.node.as_ref()).await?;
                    io::Result::Ok(Connected { addr: target.addr.clone(), node, client_tls: tls.client })
                };
                match timeout(CONNECT_TIMEOUT, connecting).await.unwrap_or_else(|late| Err(late.into())) {
                    Ok(connected) => return Ok(connected),
                    Err(error) => cause = format!("cannot connect to {}: {error}", target.addr),
                }
            }
            sleep(RETRY_INTERVAL).await;
        }
        Err(io::Error::other(cause))
    }

    /// Returns once the node at `addr` has been unhealthy for a while, during which another was healthy.
    async fn wait_until_unhealthy(&self, addr: &str) {
        let mut nodes = self.group.grpc_nodes.subscribe();
        loop {
            // Neither wait can fail, because the group owns the sender.
            let _ = nodes.wait_for(|nodes| nodes.should_leave(addr)).await;
            let patience = if nodes.borrow().is_follower(addr) { LEAVE_AFTER } else { LEAVE_SILENT_AFTER };
            if timeout(patience, nodes.wait_for(|nodes| !nodes.should_leave(addr))).await.is_err() {
                return;
            }
        }
    }

    fn warn(&self, message: &str) {
        if let Some(suppressed) = self.log_limit.admit() {
            warn!(group = self.group.name, suppressed, "{message}");
        }
    }
}
