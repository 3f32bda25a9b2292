//! TCP listeners and connections. A connection is split into halves that different tasks can own.

use std::io;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use futures_util::future::BoxFuture;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::net::{TcpListener, TcpSocket, TcpStream};

use crate::file_budget::AcceptedSocket;

/// The listen backlog. After a failover all clients reconnect at once, and each one that overflows it waits a
/// second to retry.
const BACKLOG: u32 = 4_096;

/// One established connection. Dropping both halves closes it.
pub struct Connection {
    /// The read half.
    pub reader: Box<dyn AsyncRead + Send + Unpin>,
    /// The write half. Vectored writes reach the socket as such.
    pub writer: Box<dyn AsyncWrite + Send + Unpin>,
    /// The remote address. An IPv4 peer of a dual-stack listener appears as IPv4.
    pub peer: SocketAddr,
    /// The local address.
    pub local: SocketAddr,
}

/// Accepts connections on one address.
pub trait Listener: Send + Sync {
    /// Waits for the next connection.
    fn accept(&self) -> BoxFuture<'_, io::Result<Connection>>;

    /// Like `accept`, but also returns whether the connection is encrypted.
    fn accept_with_encryption(&self) -> BoxFuture<'_, io::Result<(Connection, bool)>> {
        Box::pin(async move { Ok((self.accept().await?, false)) })
    }

    /// The bound address, including the port that the system chose for port 0.
    fn local_addr(&self) -> SocketAddr;
}

/// A network on which to listen and connect.
pub trait Net: Send + Sync + 'static {
    /// Listens on `addr`.
    fn listen(&self, addr: SocketAddr) -> BoxFuture<'_, io::Result<Box<dyn Listener>>>;

    /// Connects to `addr` (`host:port`), resolving the host name. There is no built-in timeout.
    fn connect<'a>(&'a self, addr: &'a str) -> BoxFuture<'a, io::Result<Connection>>;

    /// The IP addresses of `addr` (`host:port`). By default, only a literal address has one.
    fn resolve<'a>(&'a self, addr: &'a str) -> BoxFuture<'a, io::Result<Vec<SocketAddr>>> {
        Box::pin(std::future::ready(Ok(addr.parse().into_iter().collect())))
    }

    /// The `Authorization` header for an HTTP request over this network, if its user has credentials.
    fn authorization(&self, _method: &str, _path: &str) -> Option<String> {
        None
    }
}

/// TCP through tokio, with `TCP_NODELAY`.
pub struct TokioNet;

/// Like [`TokioNet`], but accepted connections end with a reset, even when the process is killed. Some
/// clients ignore a graceful close.
pub struct ResettingNet;

struct TokioListener {
    listener: TcpListener,
    local: SocketAddr,
    resets: bool,
}

fn listen(addr: SocketAddr, resets: bool) -> io::Result<Box<dyn Listener>> {
    let socket = if addr.is_ipv4() { TcpSocket::new_v4() } else { TcpSocket::new_v6() }?;
    socket.set_reuseaddr(true)?;
    socket.bind(addr)?;
    let listener = socket.listen(BACKLOG)?;
    let local = listener.local_addr()?;
    Ok(Box::new(TokioListener { listener, local, resets }))
}

impl Net for ResettingNet {
    fn listen(&self, addr: SocketAddr) -> BoxFuture<'_, io::Result<Box<dyn Listener>>> {
        Box::pin(async move { listen(addr, true) })
    }

    fn connect<'a>(&'a self, addr: &'a str) -> BoxFuture<'a, io::Result<Connection>> {
        TokioNet.connect(addr)
    }
}

impl Net for TokioNet {
    fn resolve<'a>(&'a self, addr: &'a str) -> BoxFuture<'a, io::Result<Vec<SocketAddr>>> {
        Box::pin(async move { Ok(tokio::net::lookup_host(addr).await?.collect()) })
    }

    fn listen(&self, addr: SocketAddr) -> BoxFuture<'_, io::Result<Box<dyn Listener>>> {
        Box::pin(async move { listen(addr, false) })
    }

    #[expect(clippy::disallowed_methods, reason = "this is the platform layer")]
    fn connect<'a>(&'a self, addr: &'a str) -> BoxFuture<'a, io::Result<Connection>> {
        Box::pin(async move { split(TcpStream::connect(addr).await?, false, None) })
    }
}

impl Listener for TokioListener {
    fn accept(&self) -> BoxFuture<'_, io::Result<Connection>> {
        Box::pin(
            async move { split(self.listener.accept().await?.0, self.resets, Some(AcceptedSocket::count())) },
        )
    }

    fn local_addr(&self) -> SocketAddr {
        self.local
    }
}

fn split(stream: TcpStream, resets: bool, accepted: Option<AcceptedSocket>) -> io::Result<Connection> {
    stream.set_nodelay(true)?;
    if resets {
        rustix::net::sockopt::set_socket_linger(&stream, Some(Duration::ZERO))?;
    }
    let peer = canonical(stream.peer_addr()?);
    let local = canonical(stream.local_addr()?);
    let (reader, writer) = stream.into_split();
    let writer: Box<dyn AsyncWrite + Send + Unpin> =
        if resets { Box::new(WithoutFin(Some(writer))) } else { Box::new(writer) };
    Ok(Connection { reader: Box::new(CountedReader { reader, _accepted: accepted }), writer, peer, local })
}

struct CountedReader {
    reader: OwnedReadHalf,
    _accepted: Option<AcceptedSocket>,
}

impl AsyncRead for CountedReader {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.reader).poll_read(context, buffer)
    }
}

/// A write half that never sends a FIN, either on shutdown or on drop. `None` only while being dropped.
struct WithoutFin(Option<OwnedWriteHalf>);

impl WithoutFin {
    fn half(&mut self) -> Pin<&mut OwnedWriteHalf> {
        Pin::new(self.0.as_mut().expect("taken only when dropped"))
    }
}

impl AsyncWrite for WithoutFin {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.half().poll_write(context, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.half().poll_write_vectored(context, slices)
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.half().poll_flush(context)
    }

    fn poll_shutdown(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }
}

impl Drop for WithoutFin {
    fn drop(&mut self) {
        if let Some(half) = self.0.take() {
            half.forget();
        }
    }
}

/// Converts an IPv4-mapped address to IPv4. C++ consumers cannot parse a message unit with an IPv6 host.
fn canonical(addr: SocketAddr) -> SocketAddr {
    match addr.ip() {
        IpAddr::V6(ip) => {
            let v4: Option<Ipv4Addr> = ip.to_ipv4_mapped();
            v4.map_or(addr, |ip| SocketAddr::new(IpAddr::V4(ip), addr.port()))
        }
        IpAddr::V4(_) => addr,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::io::{AsyncReadExt, AsyncWriteExt};

    #[tokio::test]
    async fn bytes_pass_from_client_to_server() {
        let listener = TokioNet.listen("127.0.0.1:0".parse().unwrap()).await.unwrap();
        let addr = listener.local_addr().to_string();
        let (accepted, connected) = tokio::join!(listener.accept(), TokioNet.connect(&addr));
        let (mut server, mut client) = (accepted.unwrap(), connected.unwrap());
        client.writer.write_all(b"oars").await.unwrap();
        let mut read = [0; 4];
        server.reader.read_exact(&mut read).await.unwrap();
        assert_eq!(&read, b"oars");
        assert_eq!(server.peer, client.local);
    }

    #[tokio::test]
    async fn backlog_holds_hundreds_of_connections() {
        let listener = TokioNet.listen("127.0.0.1:0".parse().unwrap()).await.unwrap();
        let (addr, mut open) = (listener.local_addr().to_string(), Vec::new());
        for _ in 0..300 {
            let connecting =
                tokio::time::timeout(std::time::Duration::from_secs(30), TokioNet.connect(&addr));
            open.push(connecting.await.expect("the backlog is full").unwrap());
        }
    }

    #[test]
    fn an_ipv4_peer_of_a_dual_stack_socket_shows_as_ipv4() {
        assert_eq!(canonical("[::ffff:10.0.0.1]:7".parse().unwrap()), "10.0.0.1:7".parse().unwrap());
        assert_eq!(canonical("[::1]:7".parse().unwrap()), "[::1]:7".parse().unwrap());
    }
}
