//! One HTTP/2 connection, as the service sees it.

use std::net::SocketAddr;
use std::sync::Arc;

use tokio::sync::Notify;

/// A handle to a client's connection.
#[derive(Clone, Debug)]
pub struct Link {
    peer: SocketAddr,
    local: SocketAddr,
    go_away: Arc<Notify>,
    evict: Arc<Notify>,
}

impl Link {
    /// Creates the handle for a connection between these addresses.
    pub fn new(peer: SocketAddr, local: SocketAddr) -> Self {
        Self { peer, local, go_away: Arc::default(), evict: Arc::default() }
    }

    /// The client's address.
    pub fn peer(&self) -> SocketAddr {
        self.peer
    }

    /// The address that the client connected to.
    pub fn local(&self) -> SocketAddr {
        self.local
    }

    /// Sends GOAWAY. The client makes further calls on a new connection, and this one closes once its calls
    /// have ended, or after a grace period.
    pub fn go_away(&self) {
        self.go_away.notify_one();
    }

    /// Closes the connection at once, because its unread responses hold memory that others need.
    pub fn evict(&self) {
        self.evict.notify_one();
    }

    /// Waits for [`evict`](Self::evict). Supports a single waiter.
    pub(crate) async fn evicted(&self) {
        self.evict.notified().await;
    }

    /// Waits for [`go_away`](Self::go_away). Supports a single waiter.
    pub async fn going_away(&self) {
        self.go_away.notified().await;
    }
}
