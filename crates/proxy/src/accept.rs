//! The limit on client connections. It applies before TLS, so that idle clients cannot use up the file
//! descriptors that upstream connections need.

use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use futures_util::future::BoxFuture;
use platform::{Connection, Listener, Net};
use remoting::LogLimit;
use tokio::io::{AsyncRead, ReadBuf};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tracing::warn;

/// File descriptors reserved for listeners, HTTP, name servers and node polls, on top of a tenth of the
/// limit.
const RESERVED_FILES: u64 = 24;

/// The network on which clients connect.
#[derive(Clone)]
pub(crate) struct ClientNet {
    inner: Arc<dyn Net>,
    limit: usize,
    slots: Arc<Semaphore>,
    log_limit: Arc<LogLimit>,
}

struct LimitedListener {
    listener: Box<dyn Listener>,
    net: ClientNet,
}

/// Holds a connection's slot for as long as the connection is being read.
struct LimitedReader {
    reader: Box<dyn AsyncRead + Send + Unpin>,
    _slot: OwnedSemaphorePermit,
}

impl ClientNet {
    /// Admits as many clients as the open file limit allows. Each needs two descriptors.
    pub fn new(inner: Arc<dyn Net>) -> Self {
        let files = (platform::open_files_max() / 10 * 9).saturating_sub(RESERVED_FILES);
        let limit = ((files / 2) as usize).clamp(1, Semaphore::MAX_PERMITS);
        Self { inner, limit, slots: Arc::new(Semaphore::new(limit)), log_limit: Arc::default() }
    }

    /// Another network whose clients count toward the same limit.
    pub fn over(&self, inner: Arc<dyn Net>) -> Self {
        Self { inner, ..self.clone() }
    }
}

impl Net for ClientNet {
    fn listen(&self, addr: SocketAddr) -> BoxFuture<'_, io::Result<Box<dyn Listener>>> {
        Box::pin(async move {
            let listener = self.inner.listen(addr).await?;
            Ok(Box::new(LimitedListener { listener, net: self.clone() }) as Box<dyn Listener>)
        })
    }

    fn connect<'a>(&'a self, addr: &'a str) -> BoxFuture<'a, io::Result<Connection>> {
        self.inner.connect(addr)
    }
}

impl Listener for LimitedListener {
    fn accept(&self) -> BoxFuture<'_, io::Result<Connection>> {
        Box::pin(async move {
            loop {
                let connection = self.listener.accept().await?;
                if let Ok(slot) = Arc::clone(&self.net.slots).try_acquire_owned() {
                    let reader = Box::new(LimitedReader { reader: connection.reader, _slot: slot });
                    return Ok(Connection { reader, ..connection });
                }
                if let Some(suppressed) = self.net.log_limit.admit() {
                    let (client, limit) = (connection.peer, self.net.limit);
                    warn!(%client, limit, suppressed, "too many clients; closing the newest. Raise the limit on open files (ulimit -n)");
                }
            }
        })
    }

    fn local_addr(&self) -> SocketAddr {
        self.listener.local_addr()
    }
}

impl AsyncRead for LimitedReader {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.reader).poll_read(context, buffer)
    }
}
