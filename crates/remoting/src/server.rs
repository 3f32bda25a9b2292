//! The remoting server, which accepts connections on one address.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use platform::watch;
use platform::{Listener, Net};
use tokio::task::JoinHandle;
use tokio::time::timeout;

use crate::config::ServerConfig;
use crate::connection::Connection;
use crate::registry::Registry;
use crate::reply::Handler;

/// Delay after a failed accept, which usually means that file descriptors ran out. Retrying at once would
/// just spin.
const ACCEPT_BACKOFF: Duration = Duration::from_millis(100);

/// A listener and its connections. Dropping it without [`shutdown`](Self::shutdown) closes them all at once.
pub struct Server {
    local: SocketAddr,
    registry: Arc<Registry>,
    drain_timeout: Duration,
    stop: watch::Sender<bool>,
    accept_task: Option<JoinHandle<()>>,
}

impl Server {
    /// Starts serving on `addr`. Port 0 picks a free port.
    ///
    /// # Errors
    /// If the address cannot be bound. The message includes the address.
    pub async fn start(
        net: &dyn Net,
        addr: SocketAddr,
        handler: Arc<dyn Handler>,
        config: ServerConfig,
    ) -> io::Result<Self> {
        let listener = net
            .listen(addr)
            .await
            .map_err(|error| io::Error::new(error.kind(), format!("cannot listen on {addr}: {error}")))?;
        Ok(Self::with_listener(listener, handler, config))
    }

    /// Starts serving the connections of `listener`.
    pub fn with_listener(
        listener: Box<dyn Listener>,
        handler: Arc<dyn Handler>,
        config: ServerConfig,
    ) -> Self {
        let local = listener.local_addr();
        let registry = Arc::new(Registry::default());
        let (stop, stopped) = watch::channel(false);
        let drain_timeout = config.drain_timeout;
        let accept_task = platform::spawn(accept_loop(listener, handler, config, registry.clone(), stopped));
        Self { local, registry, drain_timeout, stop, accept_task: Some(accept_task) }
    }

    /// The bound address.
    pub fn local_addr(&self) -> SocketAddr {
        self.local
    }

    /// The open connections, in no particular order.
    pub fn connections(&self) -> Vec<Arc<Connection>> {
        self.registry.all()
    }

    /// Stops accepting and reading, gives requests in flight the drain timeout to finish, and closes the
    /// rest. On return, all tasks have ended and the address is free.
    pub async fn shutdown(mut self) {
        self.stop.send_replace(true);
        if let Some(accept_task) = self.accept_task.take() {
            let _ = accept_task.await; // fails only if the runtime is shutting down
        }
        for connection in self.registry.all() {
            connection.finish();
        }
        if timeout(self.drain_timeout, self.registry.wait_until_empty()).await.is_err() {
            let connections = self.registry.len();
            tracing::debug!(addr = %self.local, connections, "closing connections with requests in flight");
            for connection in self.registry.all() {
                connection.close();
            }
            self.registry.wait_until_empty().await;
        }
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        if let Some(accept_task) = &self.accept_task {
            accept_task.abort();
            for connection in self.registry.all() {
                connection.close();
            }
        }
    }
}

async fn accept_loop(
    listener: Box<dyn Listener>,
    handler: Arc<dyn Handler>,
    config: ServerConfig,
    registry: Arc<Registry>,
    mut stopped: watch::Receiver<bool>,
) {
    loop {
        let accepted = tokio::select! {
           biased;
            _ = stopped.wait_for(|stopped| *stopped) => return,
            accepted = listener.accept() => accepted,
        };
        match accepted {
            Ok(socket) => {
                let is_below_limit = registry.len() < config.connections_max;
                if let Some(permit) = is_below_limit.then(|| config.shared.try_acquire_socket()).flatten() {
                    registry.start(socket, handler.clone(), config.limits(), Some(permit));
                    continue;
                }
                if let Some(suppressed) = registry.log_limit.admit() {
                    let (peer, connections_max) = (socket.peer, config.connections_max);
                    tracing::warn!(%peer, connections_max, suppressed, "too many connections; closing the newest");
                }
            }
            Err(error) => {
                if let Some(suppressed) = registry.log_limit.admit() {
                    tracing::warn!(%error, suppressed, "failed to accept a connection");
                }
                tokio::time::sleep(ACCEPT_BACKOFF).await;
            }
        }
    }
}
