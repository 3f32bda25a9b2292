//! Framing for connections between nodes. Every size limit is checked here, before anything is allocated.
//!
//! ```text
//! body length: u32 | kind: u8 | 3 zero bytes | id: u64 | crc32c of these 16 bytes: u32 | body
//! ```
//!
//! The header checksum immediately detects lost frame boundaries and foreign protocols. Bodies carry their
//! own checksums.

use std::collections::VecDeque;
use std::io::{self, IoSlice};

use bytes::{Buf, Bytes, BytesMut};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};

const BODY_BYTES_OFFSET: usize = 0;
const KIND_OFFSET: usize = BODY_BYTES_OFFSET + size_of::<u32>();
const ID_OFFSET: usize = KIND_OFFSET + size_of::<u32>(); // the kind and three zero bytes
const CRC_OFFSET: usize = ID_OFFSET + size_of::<u64>();
const HEADER_BYTES: usize = CRC_OFFSET + size_of::<u32>();
const _: () = assert!(HEADER_BYTES == 20);

/// Minimum buffer space for each read, so that one read can return several small frames.
const READ_BYTES_MIN: usize = 16 << 10;

/// The type of a frame.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub(crate) enum FrameKind {
    /// The caller's handshake.
    Hello = 1,
    /// The listener's handshake.
    Welcome = 2,
    /// The reason why the listener rejects the connection, which it then closes.
    Rejection = 3,
    /// A control request.
    Call = 4,
    /// The response to the `Call` with the same id.
    Response = 5,
    /// Log entries in their stored form.
    Append = 6,
    /// The result of the `Append` with the same id.
    Ack = 7,
    /// An opaque request from the application.
    AppCall = 8,
    /// The response to the `AppCall` with the same id.
    AppResponse = 9,
    /// A chunk of a snapshot.
    Snapshot = 10,
    /// Starts authentication. It precedes `Hello` if the group has a secret.
    Challenge = 11,
    /// A MAC that proves knowledge of the secret.
    Auth = 12,
}

impl FrameKind {
    fn parse(byte: u8) -> Option<Self> {
        const ALL: [FrameKind; 12] = [
            FrameKind::Hello,
            FrameKind::Welcome,
            FrameKind::Rejection,
            FrameKind::Call,
            FrameKind::Response,
            FrameKind::Append,
            FrameKind::Ack,
            FrameKind::AppCall,
            FrameKind::AppResponse,
            FrameKind::Snapshot,
            FrameKind::Challenge,
            FrameKind::Auth,
        ];
        ALL.into_iter().find(|kind| *kind as u8 == byte)
    }

    /// Maximum body size for this kind of frame.
    pub(crate) const fn body_bytes_max(self) -> usize {
        match self {
            Self::Challenge | Self::Auth => 128,
            Self::Hello | Self::Welcome | Self::Rejection => 128 << 10,
            Self::Call | Self::Response | Self::Ack => 1 << 20,
            Self::Append => 64 << 20,
            Self::AppCall | Self::AppResponse => 32 << 20,
            Self::Snapshot => 4 << 20,
        }
    }
}

/// A read error, after which the connection must be closed.
#[derive(Debug, thiserror::Error)]
pub(crate) enum FrameError {
    /// The stream was closed or failed.
    #[error(transparent)]
    Io(#[from] io::Error),
    /// The header is invalid.
    #[error("not a Raft peer frame")]
    Header,
    /// The announced body exceeds the limit.
    #[error("{kind:?} frame of {bytes} bytes exceeds the limit of {limit} bytes")]
    TooLarge {
        /// The kind of frame.
        kind: FrameKind,
        /// The announced size.
        bytes: usize,
        /// Maximum size.
        limit: usize,
    },
    /// This kind of frame is not allowed at this point.
    #[error("unexpected {0:?} frame")]
    Unexpected(FrameKind),
    /// The body is invalid.
    #[error("bad body: {0}")]
    Body(String),
}

impl From<store::codec::CodecError> for FrameError {
    fn from(error: store::codec::CodecError) -> Self {
        Self::Body(error.to_string())
    }
}

/// A received frame.
#[derive(Debug)]
pub(crate) struct Frame {
    pub(crate) kind: FrameKind,
    pub(crate) id: u64,
    pub(crate) body: Bytes,
}

/// Reads frames from a connection. Its buffer is reused once the returned bodies are dropped.
pub(crate) struct FrameReader {
    source: Box<dyn AsyncRead + Send + Unpin>,
    buf: BytesMut,
}

impl FrameReader {
    pub(crate) fn new(source: Box<dyn AsyncRead + Send + Unpin>) -> Self {
        Self { source, buf: BytesMut::new() }
    }

    /// Reads the next frame, whose kind must be in `allowed`.
    pub(crate) async fn next(&mut self, allowed: &[FrameKind]) -> Result<Frame, FrameError> {
        loop {
            let frame_bytes = match self.buf.first_chunk::<HEADER_BYTES>() {
                None => HEADER_BYTES,
                Some(header) => {
                    let (kind, id, body_bytes) = parse_header(*header)?;
                    if !allowed.contains(&kind) {
                        return Err(FrameError::Unexpected(kind));
                    }
                    let limit = kind.body_bytes_max();
                    if body_bytes > limit {
                        return Err(FrameError::TooLarge { kind, bytes: body_bytes, limit });
                    }
                    if self.buf.len() >= HEADER_BYTES + body_bytes {
                        let mut body = self.buf.split_to(HEADER_BYTES + body_bytes).freeze();
                        body.advance(HEADER_BYTES);
                        return Ok(Frame { kind, id, body });
                    }
                    HEADER_BYTES + body_bytes
                }
            };
            self.buf.reserve((frame_bytes - self.buf.len()).max(READ_BYTES_MIN));
            if self.source.read_buf(&mut self.buf).await? == 0 {
                return Err(io::Error::from(io::ErrorKind::UnexpectedEof).into());
            }
        }
    }
}

fn parse_header(header: [u8; HEADER_BYTES]) -> Result<(FrameKind, u64, usize), FrameError> {
    let mut rest = header.as_slice();
    let body_bytes = rest.get_u32() as usize;
    let kind = rest.get_u32().to_be_bytes();
    let id = rest.get_u64();
    let crc = rest.get_u32();
    if crc != crc32c::crc32c(&header[..CRC_OFFSET]) {
        return Err(FrameError::Header);
    }
    let [kind, 0, 0, 0] = kind else { return Err(FrameError::Header) };
    Ok((FrameKind::parse(kind).ok_or(FrameError::Header)?, id, body_bytes))
}

/// One or more frames to write, held as a list of buffers so that bodies are not copied.
pub(crate) struct OutboundFrames(VecDeque<Bytes>);

impl OutboundFrames {
    /// # Panics
    /// If the body exceeds the limit for `kind`.
    pub(crate) fn new(kind: FrameKind, id: u64, body: impl IntoIterator<Item = Bytes>) -> Self {
        let mut parts: VecDeque<Bytes> = body.into_iter().filter(|part| !part.is_empty()).collect();
        let body_bytes: usize = parts.iter().map(Bytes::len).sum();
        let limit = kind.body_bytes_max();
        assert!(
            body_bytes <= limit,
            "{kind:?} frame of {body_bytes} bytes exceeds the limit of {limit} bytes"
        );
        let mut header = Vec::with_capacity(HEADER_BYTES);
        header.extend_from_slice(&(body_bytes as u32).to_be_bytes());
        header.extend_from_slice(&[kind as u8, 0, 0, 0]);
        header.extend_from_slice(&id.to_be_bytes());
        header.extend_from_slice(&crc32c::crc32c(&header).to_be_bytes());
        parts.push_front(Bytes::from(header));
        Self(parts)
    }

    /// Appends more frames, to be sent in the same write.
    pub(crate) fn append(&mut self, other: Self) {
        self.0.extend(other.0);
    }

    /// Writes all frames and flushes.
    pub(crate) async fn write_to<W: AsyncWrite + Unpin + ?Sized>(mut self, mut to: &mut W) -> io::Result<()> {
        // Go through the reference, because the method needs a sized writer.
        AsyncWriteExt::write_all_buf(&mut to, &mut self).await?;
        // This is a no-op without TLS.
        to.flush().await
    }
}

impl Buf for OutboundFrames {
    fn remaining(&self) -> usize {
        self.0.iter().map(Bytes::len).sum()
    }

    fn chunk(&self) -> &[u8] {
        self.0.front().map_or(&[], |part| part)
    }

    fn chunks_vectored<'a>(&'a self, slices: &mut [IoSlice<'a>]) -> usize {
        let mut filled = 0;
        for (slice, part) in slices.iter_mut().zip(&self.0) {
            *slice = IoSlice::new(part);
            filled += 1;
        }
        filled
    }

    fn advance(&mut self, mut count: usize) {
        while count > 0 {
            let part = self.0.front_mut().expect("advanced past the end");
            if count < part.len() {
                part.advance(count);
                return;
            }
            count -= part.len();
            self.0.pop_front();
        }
    }
}

/// Describes the error that closed a connection.
pub(super) fn describe_close(error: &FrameError) -> String {
    match error {
        FrameError::Io(error) if error.kind() == io::ErrorKind::UnexpectedEof => "connection closed".into(),
        error => error.to_string(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ANY: &[FrameKind] = &[FrameKind::Append, FrameKind::Hello];

    async fn read(bytes: Vec<u8>) -> Result<Frame, FrameError> {
        FrameReader::new(Box::new(io::Cursor::new(bytes))).next(ANY).await
    }

    async fn written(kind: FrameKind, id: u64, body: &[&'static [u8]]) -> Vec<u8> {
        let mut bytes = Vec::new();
        OutboundFrames::new(kind, id, body.iter().map(|part| Bytes::from_static(part)))
            .write_to(&mut bytes)
            .await
            .unwrap();
        bytes
    }

    #[tokio::test]
    async fn a_frame_written_in_parts_round_trips() {
        let bytes = written(FrameKind::Append, 7, &[b"three", b"", b"banks of oars"]).await;
        let frame = read(bytes.clone()).await.unwrap();
        assert_eq!(
            (frame.kind, frame.id, &frame.body[..]),
            (FrameKind::Append, 7, &b"threebanks of oars"[..])
        );
        for cut in 0..bytes.len() {
            assert!(matches!(read(bytes[..cut].to_vec()).await, Err(FrameError::Io(_))), "cut at {cut}");
        }
        for index in 0..HEADER_BYTES {
            let mut bad = bytes.clone();
            bad[index] ^= 0x10;
            assert!(matches!(read(bad).await, Err(FrameError::Header)), "byte {index}");
        }
    }

    #[tokio::test]
    async fn oversized_and_unexpected_frames_are_rejected_by_their_header() {
        let mut header = written(FrameKind::Hello, 1, &[]).await;
        header[..4].copy_from_slice(&u32::MAX.to_be_bytes());
        let crc = crc32c::crc32c(&header[..CRC_OFFSET]);
        header[CRC_OFFSET..].copy_from_slice(&crc.to_be_bytes());
        assert!(matches!(read(header).await, Err(FrameError::TooLarge { .. })));
        let bytes = written(FrameKind::Ack, 1, &[]).await;
        assert!(matches!(read(bytes).await, Err(FrameError::Unexpected(FrameKind::Ack))));
    }
}
