//! The copying between a gRPC client and its node, and the orderly end of that connection.

use std::io;
use std::pin::pin;
use std::time::Duration;

use bytes::BytesMut;
use parking_lot::Mutex;
use platform::Connection;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::sync::Notify;
use tokio::time::timeout;

use crate::grpc_calls::Calls;

/// How long one direction may continue after the other has ended.
const LINGER: Duration = Duration::from_secs(1);
/// The buffer for each direction of a connection.
const BUFFER_BYTES: usize = 16 << 10;

/// Copies in both directions until either side closes, `leave` completes, or nothing has moved for
/// `idle_timeout`.
pub(crate) async fn splice(
    mut client: Connection,
    mut node: Connection,
    idle_timeout: Duration,
    leave: impl Future<Output = ()>,
) {
    let (calls, progress) = (Mutex::new(Calls::new()), Notify::new());
    let mut unwritten = BytesMut::new();
    {
        let requests = async {
            let observe = |bytes: &[u8]| calls.lock().observe_requests(bytes);
            copy(&mut client.reader, &mut node.writer, &mut BytesMut::new(), &progress, observe).await?;
            node.writer.shutdown().await
        };
        let observe = |bytes: &[u8]| calls.lock().observe_responses(bytes);
        let mut responses =
            pin!(copy(&mut node.reader, &mut client.writer, &mut unwritten, &progress, observe));
        let idle = async { while timeout(idle_timeout, progress.notified()).await.is_ok() {} };
        tokio::select! {
            _ = requests => drop(timeout(LINGER, responses).await),
            _ = &mut responses => {}
            () = leave => {}
            () = idle => {}
        }
    }
    drop(node);
    unwritten.extend_from_slice(&calls.into_inner().closing_frames());
    let _ = timeout(LINGER, close(client, &unwritten)).await; // the connection is closed either way
}

/// Copies until `from` ends or fails. If it is canceled, `buffer` holds the bytes that were observed but not
/// written.
async fn copy(
    from: &mut (impl AsyncRead + Unpin),
    to: &mut (impl AsyncWrite + Unpin),
    buffer: &mut BytesMut,
    progress: &Notify,
    observe: impl Fn(&[u8]),
) -> io::Result<()> {
    loop {
        buffer.reserve(BUFFER_BYTES);
        if from.read_buf(buffer).await.unwrap_or(0) == 0 {
            return Ok(());
        }
        observe(buffer);
        to.write_all_buf(buffer).await?;
        to.flush().await?;
        progress.notify_one();
    }
}

async fn close(mut client: Connection, last_bytes: &[u8]) -> io::Result<()> {
    client.writer.write_all(last_bytes).await?;
    client.writer.shutdown().await?;
    // Closing a socket with unread input resets it, which could discard those bytes.
    tokio::io::copy(&mut client.reader, &mut tokio::io::sink()).await.map(drop)
}
