//! The connection preface, which tells an HTTP/2 client from one that has the wrong port.

use std::io;
use std::time::Duration;

use platform::Connection;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::time::timeout;

use crate::limits::PAUSE_TIMEOUT;

/// What an HTTP/2 client sends first.
pub(super) const PREFACE: &[u8; 24] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";

/// The first byte from a TLS client.
const TLS_HANDSHAKE: u8 = 0x16;

const HTTP1_RESPONSE: &[u8] = b"HTTP/1.1 505 HTTP Version Not Supported\r\n\
    content-type: text/plain\r\nconnection: close\r\n\r\n\
    This is Trireme's gRPC port, for RocketMQ 5 clients. It speaks only HTTP/2.\n";

/// How long an HTTP/1 client has to read its response. Closing with unread input would reset the connection.
const LINGER: Duration = Duration::from_secs(1);

/// Why a connection did not start as HTTP/2.
#[derive(Debug, thiserror::Error)]
pub(super) enum PrefaceError {
    #[error("the client speaks HTTP/1, not gRPC")]
    Http1,
    #[error("the client uses TLS, but tls.server.mode is disabled")]
    Tls,
    #[error("the client does not speak gRPC; a remoting client needs the name server's address instead")]
    OtherProtocol,
    #[error("the client did not start HTTP/2 within {PAUSE_TIMEOUT:?}")]
    Timeout,
    #[error(transparent)]
    Io(#[from] io::Error),
}

/// Consumes the preface. Fails at the first byte that differs.
pub(super) async fn read(socket: &mut Connection) -> Result<(), PrefaceError> {
    let outcome = timeout(PAUSE_TIMEOUT, compare(socket)).await.unwrap_or(Err(PrefaceError::Timeout));
    if let Err(PrefaceError::Http1) = outcome {
        let _ = timeout(LINGER, refuse_http1(socket)).await; // the connection closes either way
    }
    outcome
}

async fn compare(socket: &mut Connection) -> Result<(), PrefaceError> {
    let (mut bytes, mut length) = ([0; PREFACE.len()], 0);
    while length < bytes.len() {
        match socket.reader.read(&mut bytes[length..]).await? {
            0 => return Err(io::Error::from(io::ErrorKind::UnexpectedEof).into()),
            count => length += count,
        }
        if !PREFACE.starts_with(&bytes[..length]) {
            return Err(match bytes[0] {
                b'A'..=b'Z' => PrefaceError::Http1,
                TLS_HANDSHAKE => PrefaceError::Tls,
                _ => PrefaceError::OtherProtocol,
            });
        }
    }
    Ok(())
}

async fn refuse_http1(socket: &mut Connection) -> io::Result<u64> {
    socket.writer.write_all(HTTP1_RESPONSE).await?;
    socket.writer.shutdown().await?;
    tokio::io::copy(&mut socket.reader, &mut tokio::io::sink()).await
}
