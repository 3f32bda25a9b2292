//! The connections of an HTTP server: their limit, and the timeout of each.
//!
//! A full server makes room for a new connection instead of refusing it, so that nobody can lock out health
//! checks by holding connections open.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::io::{self, IoSlice};
use std::net::IpAddr;
use std::pin::Pin;
use std::sync::{Arc, Weak};
use std::task::{Context, Poll, Waker, ready};
use std::time::Duration;

use parking_lot::Mutex;
use platform::FileBudget;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::time::{Instant, Sleep};

/// How long a connection may be idle, take to send one request, or leave a response unread.
const TIMEOUT: Duration = Duration::from_secs(60);

type Socket = tokio::io::Join<Box<dyn AsyncRead + Send + Unpin>, Box<dyn AsyncWrite + Send + Unpin>>;

/// A socket that the server can close while the connection's task is busy with something else.
struct Slot {
    /// `None` once evicted.
    socket: Option<Socket>,
    waker: Waker,
}

/// The open connections of one server, oldest first.
#[derive(Default)]
pub(crate) struct Connections(Vec<(IpAddr, Weak<Mutex<Slot>>)>);

impl Connections {
    /// Adds a connection, and evicts another if there are too many.
    pub(crate) fn admit(&mut self, socket: platform::Connection) -> LimitedConnection {
        let ip = socket.peer.ip();
        let socket = Some(tokio::io::join(socket.reader, socket.writer));
        let slot = Arc::new(Mutex::new(Slot { socket, waker: Waker::noop().clone() }));
        self.0.retain(|(_, slot)| slot.strong_count() > 0);
        self.0.push((ip, Arc::downgrade(&slot)));
        if self.0.len() > FileBudget::of_this_process().http {
            self.evict();
        }
        LimitedConnection { slot, deadline: Box::pin(tokio::time::sleep(TIMEOUT)), is_in_request: false }
    }

    /// Closes the oldest connection of the address that has the most.
    fn evict(&mut self) {
        let mut counts = BTreeMap::<IpAddr, usize>::new();
        for (ip, _) in &self.0 {
            *counts.entry(*ip).or_default() += 1;
        }
        let oldest = self.0.iter().enumerate().min_by_key(|(_, (ip, _))| Reverse(counts.get(ip)));
        let Some((index, _)) = oldest else { return };
        let (ip, slot) = self.0.remove(index);
        tracing::debug!(%ip, "too many HTTP connections; closing one");
        if let Some(slot) = slot.upgrade() {
            let mut slot = slot.lock();
            slot.socket = None;
            slot.waker.wake_by_ref();
        }
    }
}

/// A socket that fails once it has timed out or been evicted.
pub struct LimitedConnection {
    slot: Arc<Mutex<Slot>>,
    deadline: Pin<Box<Sleep>>,
    /// Whether anything has been read since the last write. Only the first bytes of a request extend the
    /// deadline, so trickling the rest gains no time.
    is_in_request: bool,
}

impl LimitedConnection {
    fn extend_deadline(&mut self) {
        self.deadline.as_mut().reset(Instant::now() + TIMEOUT);
    }

    fn poll_socket<T>(
        &mut self,
        cx: &mut Context<'_>,
        poll: impl FnOnce(Pin<&mut Socket>, &mut Context<'_>) -> Poll<io::Result<T>>,
    ) -> Poll<io::Result<T>> {
        let mut slot = self.slot.lock();
        let Some(socket) = &mut slot.socket else {
            return Poll::Ready(Err(io::Error::new(
                io::ErrorKind::ConnectionAborted,
                "too many connections",
            )));
        };
        if let Poll::Ready(result) = poll(Pin::new(socket), cx) {
            return Poll::Ready(result);
        }
        slot.waker.clone_from(cx.waker());
        ready!(self.deadline.as_mut().poll(cx));
        Poll::Ready(Err(io::Error::new(io::ErrorKind::TimedOut, format!("no progress for {TIMEOUT:?}"))))
    }
}

impl AsyncRead for LimitedConnection {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        ready!(self.poll_socket(cx, |socket, cx| socket.poll_read(cx, buf)))?;
        if !std::mem::replace(&mut self.is_in_request, true) {
            self.extend_deadline();
        }
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for LimitedConnection {
    fn poll_write(self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        self.poll_write_vectored(cx, &[IoSlice::new(buf)])
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bufs: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let written = ready!(self.poll_socket(cx, |socket, cx| socket.poll_write_vectored(cx, bufs)))?;
        self.is_in_request = false;
        self.extend_deadline();
        Poll::Ready(Ok(written))
    }

    fn is_write_vectored(&self) -> bool {
        self.slot.lock().socket.as_ref().is_some_and(AsyncWrite::is_write_vectored)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.poll_socket(cx, AsyncWrite::poll_flush)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.poll_socket(cx, AsyncWrite::poll_shutdown)
    }
}

#[cfg(test)]
mod tests {
    use std::net::SocketAddr;

    use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream};

    use super::*;

    /// Returns the server's end and the client's end of a connection from `10.0.0.<host>`.
    fn connect(connections: &mut Connections, host: u8) -> (LimitedConnection, DuplexStream) {
        let (server, client) = tokio::io::duplex(64);
        let (reader, writer) = tokio::io::split(server);
        let peer = SocketAddr::from(([10, 0, 0, host], 1));
        let socket =
            platform::Connection { reader: Box::new(reader), writer: Box::new(writer), peer, local: peer };
        (connections.admit(socket), client)
    }

    #[tokio::test]
    async fn the_oldest_connection_of_the_busiest_address_is_evicted() {
        let mut connections = Connections::default();
        let mut open = vec![connect(&mut connections, 1)];
        open.extend((1..FileBudget::of_this_process().http).map(|_| connect(&mut connections, 2)));
        // A connection that has ended frees its place.
        open.pop();
        open.extend([3, 3, 2].map(|host| connect(&mut connections, host)));
        let mut closed = Vec::new();
        for (index, (_, client)) in open.iter_mut().enumerate() {
            closed.extend(client.write_all(b"x").await.is_err().then_some(index));
        }
        assert_eq!(closed, [1, 2]);
        assert_eq!(open[1].0.read_u8().await.unwrap_err().kind(), io::ErrorKind::ConnectionAborted);
    }

    #[tokio::test(start_paused = true)]
    async fn a_trickled_request_times_out() {
        let (mut server, mut client) = connect(&mut Connections::default(), 1);
        tokio::spawn(async move {
            let period = TIMEOUT * 2 / 5;
            let mut ticks = tokio::time::interval_at(Instant::now() + period, period);
            for _ in 0..10 {
                ticks.tick().await;
                client.write_all(b"x").await?;
            }
            io::Result::Ok(())
        });
        let mut request = Vec::new();
        assert_eq!(server.read_to_end(&mut request).await.unwrap_err().kind(), io::ErrorKind::TimedOut);
        assert_eq!(request, b"xxx", "the time counts from the first byte");
    }

    #[tokio::test(start_paused = true)]
    async fn an_unread_response_times_out() {
        let (mut server, _client) = connect(&mut Connections::default(), 1);
        assert_eq!(server.write_all(&[0; 65]).await.unwrap_err().kind(), io::ErrorKind::TimedOut);
    }
}
