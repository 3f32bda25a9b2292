//! The output of a connection on its way to the socket.
//!
//! The HTTP/2 library flushes after every sizable frame. Here its output collects in a buffer instead, which the
//! connection's task writes out when it has nothing else to do, so many responses share one system call.

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use parking_lot::Mutex;
use tokio::io::AsyncWrite;

/// A buffer of this size is written out before it takes more.
const BUFFER_BYTES: usize = 64 << 10;
/// Room for a few dozen unary responses.
const FIRST_BUFFER_BYTES: usize = 4 << 10;

/// The write half of a connection. One clone is the library's, and the other one writes out the buffer.
#[derive(Clone)]
pub(super) struct Output(Arc<Mutex<Buffered>>);

struct Buffered {
    writer: Box<dyn AsyncWrite + Send + Unpin>,
    buffer: Vec<u8>,
    /// The length of the buffer's prefix that the writer has taken.
    written: usize,
}

impl Output {
    pub fn new(writer: Box<dyn AsyncWrite + Send + Unpin>) -> Self {
        Self(Arc::new(Mutex::new(Buffered { writer, buffer: Vec::new(), written: 0 })))
    }

    /// Writes out the buffer and frees it, so that an idle connection holds none.
    pub fn poll_write_out(&self, task: &mut Context<'_>) -> Poll<io::Result<()>> {
        let mut output = self.0.lock();
        ready!(output.poll_drain(task))?;
        output.buffer = Vec::new();
        Pin::new(&mut output.writer).poll_flush(task)
    }
}

impl Buffered {
    fn poll_drain(&mut self, task: &mut Context<'_>) -> Poll<io::Result<()>> {
        while self.written < self.buffer.len() {
            match ready!(Pin::new(&mut self.writer).poll_write(task, &self.buffer[self.written..]))? {
                0 => return Poll::Ready(Err(io::ErrorKind::WriteZero.into())),
                count => self.written += count,
            }
        }
        self.buffer.clear();
        self.written = 0;
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for Output {
    fn poll_write(self: Pin<&mut Self>, task: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        let mut output = self.0.lock();
        if output.buffer.len() >= BUFFER_BYTES {
            ready!(output.poll_drain(task))?;
        }
        if output.buffer.capacity() == 0 {
            output.buffer.reserve(FIRST_BUFFER_BYTES);
        }
        let count = bytes.len().min(BUFFER_BYTES);
        output.buffer.extend_from_slice(&bytes[..count]);
        Poll::Ready(Ok(count))
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, task: &mut Context<'_>) -> Poll<io::Result<()>> {
        ready!(self.poll_write_out(task))?;
        Pin::new(&mut self.0.lock().writer).poll_shutdown(task)
    }
}
