//! A listener that runs a handshake on each new connection before it hands the connection out.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use platform::{Connection, Listener, Net};
use tokio::sync::{Mutex, Semaphore, mpsc};

/// A connection that sends nothing for this long is closed, as RocketMQ closes idle ones.
pub(crate) const FIRST_BYTE_TIMEOUT: Duration = Duration::from_secs(120);
/// Per-port limit on connections that have not finished their handshake.
const PENDING_MAX: usize = 4_096;

/// The first exchange on an accepted connection.
pub(crate) trait Handshaker: Send + Sync + 'static {
    /// Returns the connection and whether it is encrypted, or `None` to close it. Must enforce its own
    /// deadline.
    fn handshake(&self, connection: Connection) -> BoxFuture<'_, Option<(Connection, bool)>>;
}

/// Wraps `net` so that `handshaker` sees every accepted connection. Outgoing connections are unchanged.
pub(crate) fn wrap(net: Arc<dyn Net>, handshaker: Arc<dyn Handshaker>) -> Arc<dyn Net> {
    Arc::new(HandshakeNet { net, handshaker })
}

struct HandshakeNet {
    net: Arc<dyn Net>,
    handshaker: Arc<dyn Handshaker>,
}

impl Net for HandshakeNet {
    fn listen(&self, addr: SocketAddr) -> BoxFuture<'_, io::Result<Box<dyn Listener>>> {
        Box::pin(async move {
            let listener = self.net.listen(addr).await?;
            let (completed, accepted) = mpsc::channel(PENDING_MAX);
            Ok(Box::new(HandshakeListener {
                listener,
                handshaker: Arc::clone(&self.handshaker),
                permits: Arc::new(Semaphore::new(PENDING_MAX)),
                completed,
                accepted: Mutex::new(accepted),
            }) as Box<dyn Listener>)
        })
    }

    fn connect<'a>(&'a self, addr: &'a str) -> BoxFuture<'a, io::Result<Connection>> {
        self.net.connect(addr)
    }
}

/// Runs handshakes concurrently, so that a slow one delays no other connection.
struct HandshakeListener {
    listener: Box<dyn Listener>,
    handshaker: Arc<dyn Handshaker>,
    permits: Arc<Semaphore>,
    completed: mpsc::Sender<(Connection, bool)>,
    accepted: Mutex<mpsc::Receiver<(Connection, bool)>>,
}

impl HandshakeListener {
    fn start_handshake(&self, connection: Connection) {
        // Close connections over the limit, so that the others do not have to wait for them.
        let Ok(permit) = Arc::clone(&self.permits).try_acquire_owned() else { return };
        let (handshaker, completed) = (Arc::clone(&self.handshaker), self.completed.clone());
        platform::spawn(async move {
            if let Some(connection) = handshaker.handshake(connection).await {
                let _ = completed.send(connection).await; // the listener may be gone
            }
            drop(permit);
        });
    }
}

impl Listener for HandshakeListener {
    fn accept(&self) -> BoxFuture<'_, io::Result<Connection>> {
        Box::pin(async move { Ok(self.accept_with_encryption().await?.0) })
    }

    fn accept_with_encryption(&self) -> BoxFuture<'_, io::Result<(Connection, bool)>> {
        Box::pin(async move {
            let mut accepted = self.accepted.lock().await;
            loop {
                tokio::select! {
                    biased;
                    Some(connection) = accepted.recv() => return Ok(connection),
                    connection = self.listener.accept() => self.start_handshake(connection?),
                }
            }
        })
    }

    fn local_addr(&self) -> SocketAddr {
        self.listener.local_addr()
    }
}
