//! The input of a connection on its way to the HTTP/2 library.
//!
//! It follows the frame boundaries for two purposes: to count control frames, of which the library would answer
//! any number, and to mask the authority in HEADERS frames.

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use tokio::io::{AsyncRead, ReadBuf};

use super::activity::Activity;
use super::authority;
use super::preface::PREFACE;
use crate::limits::{CHECK_INTERVAL, CONTROL_FRAMES_MAX};

const FRAME_HEADER_BYTES: usize = 9;
/// The library closes the connection as soon as it sees the header of a larger frame.
const FRAME_BYTES_MAX: usize = 16_384;
const HEADERS: u8 = 1;
/// The types PRIORITY, `RST_STREAM`, SETTINGS and PING.
const CONTROL_FRAME_TYPES: [u8; 4] = [2, 3, 4, 6];

pub(super) struct Input {
    reader: Box<dyn AsyncRead + Send + Unpin>,
    activity: Arc<Activity>,
    /// What the library gets before anything more is read.
    ready: Bytes,
    /// The header of the current frame, and how much of it has arrived.
    header: [u8; FRAME_HEADER_BYTES],
    header_bytes: usize,
    /// What has yet to arrive of the current frame's payload.
    payload_bytes: usize,
    /// The start of a HEADERS payload, which is held back until the rest has arrived.
    held: Option<Vec<u8>>,
}

impl Input {
    /// Wraps a reader whose preface has been consumed.
    pub fn new(reader: Box<dyn AsyncRead + Send + Unpin>, activity: Arc<Activity>) -> Self {
        let (ready, header) = (Bytes::from_static(PREFACE), [0; FRAME_HEADER_BYTES]);
        Self { reader, activity, ready, header, header_bytes: 0, payload_bytes: 0, held: None }
    }

    /// Processes new input. Returns how much of it the library can have now, and the number of control frames.
    fn scan(&mut self, input: &mut [u8]) -> (usize, usize) {
        let (mut position, mut control_frames) = (0, 0);
        loop {
            let skipped = self.payload_bytes.min(input.len() - position);
            self.payload_bytes -= skipped;
            position += skipped;
            let Some(&byte) = input.get(position) else { return (position, control_frames) };
            position += 1;
            self.header[self.header_bytes] = byte;
            self.header_bytes = (self.header_bytes + 1) % FRAME_HEADER_BYTES;
            if self.header_bytes > 0 {
                continue;
            }
            let [high, middle, low, kind, flags, ..] = self.header;
            self.payload_bytes = u32::from_be_bytes([0, high, middle, low]) as usize;
            control_frames += usize::from(CONTROL_FRAME_TYPES.contains(&kind));
            if kind == HEADERS && self.payload_bytes <= FRAME_BYTES_MAX {
                let rest = &mut input[position..];
                let Some(payload) = rest.get_mut(..self.payload_bytes) else {
                    self.payload_bytes -= rest.len();
                    self.held = Some(rest.to_vec());
                    return (position, control_frames);
                };
                authority::mask(flags, payload);
            }
        }
    }

    /// Completes the HEADERS payload that is held back, if there is one, and makes it ready.
    fn poll_held(&mut self, task: &mut Context<'_>) -> Poll<io::Result<()>> {
        let Some(held) = &mut self.held else { return Poll::Ready(Ok(())) };
        while self.payload_bytes > 0 {
            let mut bytes = [0; 1_024];
            let mut buffer = ReadBuf::new(&mut bytes[..self.payload_bytes.min(1_024)]);
            ready!(Pin::new(&mut self.reader).poll_read(task, &mut buffer))?;
            if buffer.filled().is_empty() {
                return Poll::Ready(Err(io::ErrorKind::UnexpectedEof.into()));
            }
            held.extend_from_slice(buffer.filled());
            self.payload_bytes -= buffer.filled().len();
        }
        let [_, _, _, _, flags, ..] = self.header;
        authority::mask(flags, held);
        self.ready = self.held.take().unwrap_or_default().into();
        Poll::Ready(Ok(()))
    }
}

impl AsyncRead for Input {
    fn poll_read(
        mut self: Pin<&mut Self>,
        task: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        ready!(self.poll_held(task))?;
        if !self.ready.is_empty() {
            let count = self.ready.len().min(buffer.remaining());
            buffer.put_slice(&self.ready.split_to(count));
            return Poll::Ready(Ok(()));
        }
        let start = buffer.filled().len();
        ready!(Pin::new(&mut self.reader).poll_read(task, buffer))?;
        // What is held back follows a header byte of the same read, so this never looks like the end of input.
        let (count, control_frames) = self.scan(&mut buffer.filled_mut()[start..]);
        if self.activity.on_read(control_frames) {
            buffer.set_filled(start + count);
            return Poll::Ready(Ok(()));
        }
        buffer.set_filled(start);
        let flood = format!("more than {CONTROL_FRAMES_MAX} pings, resets or settings in {CHECK_INTERVAL:?}");
        Poll::Ready(Err(io::Error::other(flood)))
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;
    use proptest::collection::vec;
    use proptest::prelude::*;
    use tokio::io::AsyncReadExt;

    use super::*;
    use crate::server::unsent::UnsentTotal;

    /// Frames of the given types, whose payloads are an authority that consists of `filler`.
    fn encode(frames: &[(u8, u8)], filler: u8) -> Vec<u8> {
        let encode = |&(kind, length): &(u8, u8)| {
            [
                vec![0, 0, length + 2, kind, 0, 0, 0, 0, 1, 0x41, length],
                vec![if kind == HEADERS { filler } else { b';' }; length.into()],
            ]
            .concat()
        };
        frames.iter().flat_map(encode).collect()
    }

    proptest! {
        #![proptest_config(ProptestConfig {
            rng_seed: proptest::test_runner::RngSeed::Fixed(1),
            ..ProptestConfig::default()
        })]

        #[test]
        fn the_result_does_not_depend_on_how_input_is_split(
            frames in vec((0..7_u8, 0..127_u8), 0..20),
            read_bytes in 1..200_usize,
        ) {
            let activity = Arc::new(Activity::new(Arc::new(UnsentTotal::new(usize::MAX))));
            let mut input = Input::new(Box::new(io::Cursor::new(encode(&frames, b';'))), Arc::clone(&activity));
            let (mut output, mut buffer) = (Vec::new(), vec![0; read_bytes]);
            while let count @ 1.. = input.read(&mut buffer).now_or_never().unwrap().unwrap() {
                output.extend_from_slice(&buffer[..count]);
            }
            prop_assert_eq!(output, [&PREFACE[..], &encode(&frames, b'a')].concat());
            let control_frames = frames.iter().filter(|(kind, _)| CONTROL_FRAME_TYPES.contains(kind)).count();
            prop_assert!(activity.on_read(CONTROL_FRAMES_MAX - control_frames) && !activity.on_read(1));
        }
    }
}
