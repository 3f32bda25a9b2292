//! The write task of a connection, which writes queued frames with as few system calls as possible.
//!
//! Queuing a frame wakes this task, and tokio runs a just-woken task before others that have been ready for
//! longer. Left alone, it would find one frame each time, even though the tasks about to queue the next ones
//! are ready to run. It therefore yields once if more requests are in flight than frames are queued. A yield
//! is not a delay: if no other task is ready it continues at once, so a lone call is written immediately.

use std::future::poll_fn;
use std::io::{self, IoSlice};
use std::pin::Pin;
use std::sync::Arc;

use tokio::io::{AsyncWrite, AsyncWriteExt};

use crate::connection::Connection;
use crate::outbox::{Frame, Writer};

/// Maximum batch size: enough to fill the socket buffer, but small enough that the memory is released
/// promptly.
const BATCH_BYTES_MAX: usize = 1 << 20;
const BATCH_FRAMES_MAX: usize = SLICES_MAX / 2;
/// Maximum buffers per system call (Linux's `IOV_MAX`).
const SLICES_MAX: usize = 1_024;
/// Batches with at most this many buffers use a smaller array, which is cheaper to initialize.
const SLICES_FEW: usize = 64;

/// Runs until the connection is closed or finished, or a write fails, and then closes it.
pub(crate) async fn run(mut writer: Writer, connection: Arc<Connection>) {
    // Pinned once rather than recreated for each write.
    let stop = connection.lifecycle.writer_stopped();
    tokio::pin!(stop);
    let mut batch = Vec::new();
    loop {
        connection.outbox.take_batch(&mut batch, BATCH_BYTES_MAX, BATCH_FRAMES_MAX);
        if connection.is_closed() {
            break;
        }
        if batch.is_empty() {
            if connection.is_finished() {
                break;
            }
            writer = connection.outbox.lend_writer(writer, connection.lifecycle.writer_woken()).await;
            if connection.expects_more_frames() {
                tokio::task::yield_now().await;
            }
            continue;
        }
        let written = tokio::select! {
           biased;
            () = &mut stop => break,
            written = write_batch(&mut writer, &batch, &connection) => written,
        };
        if let Err(error) = written {
            tracing::debug!(%error, "write failed");
            break;
        }
        batch.clear(); // releases the permits
    }
    connection.close();
    drop(batch);
    // Send a FIN after the written data. If even that fails, the socket is gone anyway.
    let _ = tokio::time::timeout(std::time::Duration::from_millis(100), writer.shutdown()).await;
}

async fn write_batch(writer: &mut Writer, batch: &[Frame], connection: &Connection) -> io::Result<()> {
    let mut unwritten = Unwritten { frames: batch, written: 0 };
    unwritten.advance(0); // skips a frame that only needs the flush
    while !unwritten.frames.is_empty() {
        let wrote = if unwritten.has_few_buffers() {
            write_some::<SLICES_FEW>(writer, &unwritten).await?
        } else {
            write_some::<SLICES_MAX>(writer, &unwritten).await?
        };
        if wrote == 0 {
            return Err(io::ErrorKind::WriteZero.into());
        }
        connection.record_write();
        unwritten.advance(wrote);
    }
    // Only TLS has anything to flush.
    writer.flush().await
}

/// Performs one vectored write, waiting for the socket if needed. Returns the number of bytes written.
async fn write_some<const SLICES: usize>(
    writer: &mut Writer,
    unwritten: &Unwritten<'_>,
) -> io::Result<usize> {
    poll_fn(|context| {
        let mut slices = [IoSlice::new(&[]); SLICES];
        let used = unwritten.gather(&mut slices);
        Pin::new(&mut *writer).poll_write_vectored(context, &slices[..used])
    })
    .await
}

/// The unwritten rest of a batch.
struct Unwritten<'a> {
    frames: &'a [Frame],
    /// Bytes of the first frame that are already written; always less than its length.
    written: usize,
}

impl<'a> Unwritten<'a> {
    fn has_few_buffers(&self) -> bool {
        let mut buffers = 0;
        self.frames.iter().all(|frame| {
            buffers += frame.buffers().count();
            buffers <= SLICES_FEW
        })
    }

    /// Fills `slices` with the next non-empty buffers, and returns how many it used.
    fn gather(&self, slices: &mut [IoSlice<'a>]) -> usize {
        let (mut skip, mut used) = (self.written, 0);
        for buffer in self.frames.iter().flat_map(Frame::buffers) {
            if used == slices.len() {
                break;
            }
            if skip >= buffer.len() {
                skip -= buffer.len(); // already written, or empty
                continue;
            }
            slices[used] = IoSlice::new(&buffer[skip..]);
            skip = 0;
            used += 1;
        }
        used
    }

    fn advance(&mut self, bytes: usize) {
        self.written += bytes;
        while let Some((first, rest)) = self.frames.split_first()
            && self.written >= first.bytes()
        {
            self.written -= first.bytes();
            self.frames = rest;
        }
    }
}

#[cfg(test)]
mod tests {
    use std::task::{Context, Poll};
    use std::time::Duration;

    use bytes::Bytes;
    use tokio::io::{AsyncReadExt, BufWriter, DuplexStream};
    use tokio::task::JoinHandle;
    use tokio::time::timeout;

    use super::*;
    use crate::config::ServerConfig;

    /// Starts the write task of a connection whose socket holds 8 bytes, and lets it go idle. With a buffer, the
    /// socket accepts bytes that still need a flush, as TLS does.
    async fn idle_connection(buffer_bytes: usize) -> (Arc<Connection>, DuplexStream, JoinHandle<()>) {
        let (addr, (socket, peer)) = (([127, 0, 0, 1], 1).into(), tokio::io::duplex(8));
        let connection = Arc::new(Connection::new(addr, addr, ServerConfig::default().limits()));
        let task = tokio::spawn(run(
            Box::new(BufWriter::with_capacity(buffer_bytes, socket)),
            Arc::clone(&connection),
        ));
        tokio::task::yield_now().await;
        (connection, peer, task)
    }

    #[tokio::test]
    async fn the_write_task_completes_a_direct_write_in_order() {
        for (buffer_bytes, count) in [(0, 2), (0, 3), (64, 2), (64, 3)] {
            let (connection, mut peer, _) = idle_connection(buffer_bytes).await;
            let texts = &["one ", "is too long ", "!"][..count];
            for (n, text) in texts.iter().enumerate() {
                assert_eq!(
                    connection.outbox.write_or_push(Frame::joined((*text).into(), 1).unwrap()),
                    n == 0
                );
            }
            let mut received = vec![0; texts.concat().len()];
            timeout(Duration::from_secs(10), peer.read_exact(&mut received)).await.unwrap().unwrap();
            assert_eq!(received, texts.concat().as_bytes());
            assert!(connection.is_open());
        }
    }

    #[tokio::test]
    async fn aborting_an_idle_write_task_closes_the_socket() {
        let (_connection, mut peer, task) = idle_connection(0).await;
        task.abort();
        assert_eq!(timeout(Duration::from_secs(10), peer.read(&mut [0])).await.unwrap().unwrap(), 0);
    }

    /// Accepts at most `at_most` bytes per call.
    struct ShortWriter {
        taken: Arc<parking_lot::Mutex<Vec<u8>>>,
        at_most: usize,
    }

    impl AsyncWrite for ShortWriter {
        fn poll_write(self: Pin<&mut Self>, _: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
            let bytes = buf.len().min(self.at_most);
            self.taken.lock().extend_from_slice(&buf[..bytes]);
            Poll::Ready(Ok(bytes))
        }

        fn poll_write_vectored(
            self: Pin<&mut Self>,
            _: &mut Context<'_>,
            bufs: &[IoSlice<'_>],
        ) -> Poll<io::Result<usize>> {
            let all: Vec<u8> = bufs.iter().flat_map(|buf| buf.iter().copied()).take(self.at_most).collect();
            self.taken.lock().extend_from_slice(&all);
            Poll::Ready(Ok(all.len()))
        }

        fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
            Poll::Ready(Ok(()))
        }

        fn poll_shutdown(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
            Poll::Ready(Ok(()))
        }
    }

    #[tokio::test]
    async fn frames_survive_short_writes() {
        for (at_most, count) in [(1, 300), (3, 300), (7, 20), (64, 2), (1 << 20, 20), (1 << 20, 300)] {
            let frames: Vec<Frame> = (0..count)
                .map(|n: u16| {
                    let command = protocol::Command::request(i32::from(n)).with_body(vec![n as u8; 3]);
                    let chunks = vec![Bytes::new(), Bytes::copy_from_slice(&n.to_be_bytes())];
                    Frame::encode(&command, chunks).unwrap()
                })
                .collect();
            let expected: Vec<u8> = frames
                .iter()
                .flat_map(|frame| [&frame.head[..], &frame.body, &frame.chunks[1]].concat())
                .collect();
            let taken = Arc::new(parking_lot::Mutex::new(Vec::new()));
            let mut writer: Writer = Box::new(ShortWriter { taken: taken.clone(), at_most });
            let any = "127.0.0.1:1".parse().unwrap();
            let connection = Connection::new(any, any, crate::ServerConfig::default().limits());
            write_batch(&mut writer, &frames, &connection).await.unwrap();
            assert_eq!(*taken.lock(), expected, "{at_most} bytes per write");
        }
    }
}
