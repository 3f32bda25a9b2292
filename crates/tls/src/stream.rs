//! Adapters between split connections and the single streams that TLS works with.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll};

use platform::Connection;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, Join, ReadBuf};

/// The first byte of a TLS handshake. A RocketMQ frame that started with it would be 369 MB long.
pub const FIRST_BYTE: u8 = 0x16;

type Reader = Box<dyn AsyncRead + Send + Unpin>;
type Writer = Box<dyn AsyncWrite + Send + Unpin>;

/// Joins the halves of a connection into one stream.
pub(crate) fn join_halves(reader: Reader, writer: Writer) -> Join<Reader, Writer> {
    tokio::io::join(reader, writer)
}

/// Splits a stream into the halves of a [`Connection`].
pub(crate) fn into_connection<S: AsyncRead + AsyncWrite + Send + 'static>(
    stream: S,
    (peer, local): (std::net::SocketAddr, std::net::SocketAddr),
) -> Connection {
    let (reader, writer) = tokio::io::split(stream);
    Connection { reader: Box::new(reader), writer: Box::new(writer), peer, local }
}

/// Waits for the peer's first byte without consuming it.
///
/// # Errors
/// If the connection ends first.
pub async fn peek_first_byte(mut connection: Connection) -> io::Result<(u8, Connection)> {
    let first = connection.reader.read_u8().await?;
    Ok((first, with_prefix(connection, vec![first])))
}

/// Puts bytes that were already read back in front of the connection's input.
pub(crate) fn with_prefix(connection: Connection, prefix: Vec<u8>) -> Connection {
    Connection { reader: Box::new(Prefixed { prefix, rest: connection.reader }), ..connection }
}

struct Prefixed {
    prefix: Vec<u8>,
    rest: Reader,
}

impl AsyncRead for Prefixed {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if !self.prefix.is_empty() {
            let bytes = self.prefix.len().min(buf.remaining());
            buf.put_slice(self.prefix.drain(..bytes).as_slice());
            if buf.remaining() == 0 {
                return Poll::Ready(Ok(()));
            }
            // More input may be waiting; if not, the prefix alone completes the read.
            return match Pin::new(&mut self.rest).poll_read(context, buf) {
                Poll::Pending => Poll::Ready(Ok(())),
                ready @ Poll::Ready(_) => ready,
            };
        }
        Pin::new(&mut self.rest).poll_read(context, buf)
    }
}
