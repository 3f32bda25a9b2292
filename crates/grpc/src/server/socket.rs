//! The socket as the HTTP/2 library sees it.
//!
//! The library flushes after every sizable frame. Here its output collects in a buffer instead, which the
//! connection's task writes out when it has nothing else to do, so many responses share one system call.

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use super::activity::Activity;
use super::preface::PREFACE;
use crate::limits::{CHECK_INTERVAL, CONTROL_FRAMES_MAX};

/// A write buffer of this size is written out before it takes more.
const BUFFER_BYTES: usize = 64 << 10;

const FRAME_HEADER_BYTES: usize = 9;
/// The types PRIORITY, `RST_STREAM`, SETTINGS and PING.
const CONTROL_FRAME_TYPES: [u8; 4] = [2, 3, 4, 6];

pub(super) struct Socket {
    /// The preface, which has already been read from `reader`.
    replay: &'static [u8],
    reader: Box<dyn AsyncRead + Send + Unpin>,
    frames: FrameCounter,
    activity: Arc<Activity>,
    output: Arc<Mutex<Output>>,
}

impl Socket {
    /// Wraps a connection whose preface has been read. The caller must keep flushing the output.
    pub fn new(connection: platform::Connection, activity: Arc<Activity>) -> (Self, Arc<Mutex<Output>>) {
        let platform::Connection { reader, writer, .. } = connection;
        let output = Arc::new(Mutex::new(Output { writer, buffer: Vec::new(), written: 0 }));
        let frames = FrameCounter::default();
        (Self { replay: PREFACE, reader, frames, activity, output: Arc::clone(&output) }, output)
    }
}

/// The write half of a connection, with its buffer.
pub(super) struct Output {
    writer: Box<dyn AsyncWrite + Send + Unpin>,
    buffer: Vec<u8>,
    /// The length of the buffer's prefix that the writer has taken.
    written: usize,
}

impl Output {
    /// Writes out the buffer and frees it, so that an idle connection holds none.
    pub fn poll_flush(&mut self, task: &mut Context<'_>) -> Poll<io::Result<()>> {
        ready!(self.poll_drain(task))?;
        self.buffer = Vec::new();
        Pin::new(&mut self.writer).poll_flush(task)
    }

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

impl AsyncWrite for Socket {
    fn poll_write(self: Pin<&mut Self>, task: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        let mut output = self.output.lock();
        if output.buffer.len() >= BUFFER_BYTES {
            ready!(output.poll_drain(task))?;
        }
        let count = bytes.len().min(BUFFER_BYTES);
        output.buffer.extend_from_slice(&bytes[..count]);
        Poll::Ready(Ok(count))
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, task: &mut Context<'_>) -> Poll<io::Result<()>> {
        let mut output = self.output.lock();
        ready!(output.poll_flush(task))?;
        Pin::new(&mut output.writer).poll_shutdown(task)
    }
}

impl AsyncRead for Socket {
    fn poll_read(
        mut self: Pin<&mut Self>,
        task: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if !self.replay.is_empty() {
            return Pin::new(&mut self.replay).poll_read(task, buffer);
        }
        let start = buffer.filled().len();
        ready!(Pin::new(&mut self.reader).poll_read(task, buffer))?;
        let control_frames = self.frames.count_control_frames(&buffer.filled()[start..]);
        if self.activity.on_read(control_frames) {
            return Poll::Ready(Ok(()));
        }
        buffer.set_filled(start);
        let flood = format!("more than {CONTROL_FRAMES_MAX} pings, resets or settings in {CHECK_INTERVAL:?}");
        Poll::Ready(Err(io::Error::other(flood)))
    }
}

/// Follows the frame boundaries of the input. The library answers any number of pings and resets.
#[derive(Default)]
struct FrameCounter {
    header: [u8; FRAME_HEADER_BYTES],
    header_bytes: usize,
    /// What is left of the current frame's payload.
    payload_bytes: usize,
}

impl FrameCounter {
    /// Consumes the next bytes of input, and returns how many headers of control frames end in them.
    fn count_control_frames(&mut self, mut input: &[u8]) -> usize {
        let mut count = 0;
        loop {
            let skipped = self.payload_bytes.min(input.len());
            self.payload_bytes -= skipped;
            let Some((&byte, rest)) = input[skipped..].split_first() else { return count };
            input = rest;
            self.header[self.header_bytes] = byte;
            self.header_bytes += 1;
            if self.header_bytes == FRAME_HEADER_BYTES {
                let [high, middle, low, kind, ..] = self.header;
                self.header_bytes = 0;
                self.payload_bytes = u32::from_be_bytes([0, high, middle, low]) as usize;
                count += usize::from(CONTROL_FRAME_TYPES.contains(&kind));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::collection::vec;
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #![proptest_config(ProptestConfig {
            rng_seed: proptest::test_runner::RngSeed::Fixed(1),
            ..ProptestConfig::default()
        })]

        #[test]
        fn the_count_does_not_depend_on_how_input_is_split(
            frames in vec((0..12_u8, vec(any::<u8>(), 0..300)), 0..20),
            read_bytes in 1..400_usize,
        ) {
            let mut input = Vec::new();
            for (kind, payload) in &frames {
                input.extend(&(payload.len() as u32).to_be_bytes()[1..]);
                input.extend([*kind, 0, 0, 0, 0, 1]);
                input.extend(payload);
            }
            let mut counter = FrameCounter::default();
            let count: usize = input.chunks(read_bytes).map(|read| counter.count_control_frames(read)).sum();
            let expected = frames.iter().filter(|(kind, _)| CONTROL_FRAME_TYPES.contains(kind)).count();
            prop_assert_eq!(count, expected);
        }
    }
}
