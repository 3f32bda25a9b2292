//! A listener that runs a handshake on each new connection before it hands the connection out.

use std::collections::VecDeque;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use platform::{Connection, FileBudget, Listener, Net};
use tokio::sync::{Mutex, mpsc};
use tokio::task::AbortHandle;

/// A connection that sends nothing for this long is closed, as RocketMQ closes idle ones.
pub(crate) const FIRST_BYTE_TIMEOUT: Duration = Duration::from_secs(120);
/// The limit on connections that have not finished their handshake.
const PENDING_MAX: usize = 8_192;
/// This many may be pending even if the process is short of sockets.
const PENDING_MIN: usize = 8;

/// The handshakes' tasks, oldest first. Finished ones are removed lazily.
type Pending = parking_lot::Mutex<VecDeque<AbortHandle>>;

/// All ports share it, as they share the process's file descriptors.
static PENDING: Pending = Pending::new(VecDeque::new());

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
            Ok(Box::new(HandshakeListener::new(listener, Arc::clone(&self.handshaker))) as Box<dyn Listener>)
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
    pending: &'static Pending,
    completed: mpsc::Sender<(Connection, bool)>,
    accepted: Mutex<mpsc::Receiver<(Connection, bool)>>,
}

impl HandshakeListener {
    fn new(listener: Box<dyn Listener>, handshaker: Arc<dyn Handshaker>) -> Self {
        let (completed, accepted) = mpsc::channel(PENDING_MAX);
        Self { listener, handshaker, pending: &PENDING, completed, accepted: Mutex::new(accepted) }
    }

    /// Returns whether it has aborted another one to make room.
    fn start_handshake(&self, connection: Connection) -> bool {
        let (handshaker, completed) = (Arc::clone(&self.handshaker), self.completed.clone());
        let task = platform::spawn(async move {
            if let Some(connection) = handshaker.handshake(connection).await {
                let _ = completed.send(connection).await; // the listener may be gone
            }
        });
        let limit =
            if FileBudget::of_this_process().is_short_of_sockets() { PENDING_MIN } else { PENDING_MAX };
        let mut pending = self.pending.lock();
        while pending.front().is_some_and(AbortHandle::is_finished) {
            pending.pop_front();
        }
        if pending.len() >= limit {
            pending.retain(|task| !task.is_finished());
        }
        pending.push_back(task.abort_handle());
        // Closing the newest instead would let silent connections lock everyone out.
        pending.len() > limit && pending.pop_front().inspect(AbortHandle::abort).is_some()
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
                    connection = self.listener.accept() => if self.start_handshake(connection?) {
                        // The aborted task has yet to close its socket.
                        tokio::task::yield_now().await;
                    },
                }
            }
        })
    }

    fn local_addr(&self) -> SocketAddr {
        self.listener.local_addr()
    }
}

#[cfg(test)]
mod tests {
    use platform::TokioNet;
    use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream};

    use super::*;

    struct FirstByte;

    impl Handshaker for FirstByte {
        fn handshake(&self, mut connection: Connection) -> BoxFuture<'_, Option<(Connection, bool)>> {
            Box::pin(async move { connection.reader.read_u8().await.ok().map(|_| (connection, false)) })
        }
    }

    fn connect(listener: &HandshakeListener) -> DuplexStream {
        let (server, client) = tokio::io::duplex(1);
        let ((reader, writer), local) = (tokio::io::split(server), listener.local_addr());
        listener.start_handshake(Connection {
            reader: Box::new(reader),
            writer: Box::new(writer),
            peer: local,
            local,
        });
        client
    }

    #[tokio::test]
    async fn silent_connections_do_not_lock_out_a_new_one() {
        let listener = TokioNet.listen("127.0.0.1:0".parse().unwrap()).await.unwrap();
        let listener = HandshakeListener {
            pending: Box::leak(Box::default()),
            ..HandshakeListener::new(listener, Arc::new(FirstByte))
        };
        let mut silent: Vec<_> = (0..PENDING_MAX).map(|_| connect(&listener)).collect();
        let mut newest = connect(&listener);
        newest.write_all(b"x").await.unwrap();
        listener.accept().await.unwrap();
        assert!(silent[0].read_u8().await.is_err(), "the oldest is closed");
        assert!(silent[1].write_all(b"x").await.is_ok());
    }
}
