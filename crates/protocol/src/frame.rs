//! Frames: `length i32, mark (type u8, header length u24), header, body`. Source: Java's `RemotingCommand`
//! and `NettyDecoder`.

use bytes::{Buf, BufMut, Bytes, BytesMut};

use crate::command::{Command, HeaderEncoding};
use crate::header::{binary, json};

pub use crate::frame_error::FrameError;

/// The maximum frame size, including the 4 length bytes. Like Java, we close the connection on a longer
/// frame.
pub const FRAME_BYTES_MAX: usize = 16_777_216;

const LENGTH_BYTES: usize = size_of::<i32>();
const MARK_BYTES: usize = size_of::<u32>();
/// The length and the mark, which precede the header.
const PREFIX_BYTES: usize = LENGTH_BYTES + MARK_BYTES;
const HEADER_BYTES_MAX: usize = 0x00FF_FFFF;
const _: () = assert!(PREFIX_BYTES == 8);
const _: () = assert!(FRAME_BYTES_MAX - LENGTH_BYTES <= i32::MAX as usize);

/// Removes one frame from the front of `buf`. Returns `None`, leaving `buf` unchanged, if the frame is
/// incomplete. The command's body shares memory with `buf`.
///
/// # Errors
/// Fails as soon as a declared length is invalid, or if the header is malformed. Frame boundaries are lost at
/// that point, so the caller must close the stream.
pub fn decode(buf: &mut BytesMut) -> Result<Option<Command>, FrameError> {
    let Some(prefix) = Prefix::parse(buf)? else { return Ok(None) };
    if buf.len() < prefix.frame_bytes {
        return Ok(None);
    }
    let mut body = buf.split_to(prefix.frame_bytes).freeze();
    let header = &body[PREFIX_BYTES..][..prefix.header_bytes];
    let mut command = match prefix.encoding {
        HeaderEncoding::Json => json::decode(header)?,
        HeaderEncoding::Binary => binary::decode(header)?,
    };
    // An empty slice would keep the whole buffer alive.
    body.advance(PREFIX_BYTES + prefix.header_bytes);
    command.body = if body.is_empty() { Bytes::new() } else { body };
    Ok(Some(command))
}

/// Returns the total size of the frame at the front of `buf`, or `None` until its first 8 bytes have arrived.
/// Readers use it to reserve space.
///
/// # Errors
/// Fails if a declared length is invalid.
pub fn frame_bytes(buf: &[u8]) -> Result<Option<usize>, FrameError> {
    Ok(Prefix::parse(buf)?.map(|prefix| prefix.frame_bytes))
}

/// The lengths at the start of a frame. [`Self::parse`] is the only place that validates them.
struct Prefix {
    /// The size of the whole frame, including this prefix.
    frame_bytes: usize,
    header_bytes: usize,
    encoding: HeaderEncoding,
}

impl Prefix {
    fn parse(buf: &[u8]) -> Result<Option<Self>, FrameError> {
        let Some((length, rest)) = buf.split_first_chunk::<LENGTH_BYTES>() else { return Ok(None) };
        let length = i32::from_be_bytes(*length);
        let after_length = usize::try_from(length).map_err(|_| FrameError::Length { length })?;
        if after_length < MARK_BYTES {
            return Err(FrameError::Length { length });
        }
        let frame_bytes = LENGTH_BYTES + after_length;
        if frame_bytes > FRAME_BYTES_MAX {
            if let Some(protocol) = detect_foreign_protocol(buf) {
                return Err(FrameError::Foreign { protocol });
            }
            return Err(FrameError::TooLong { bytes: frame_bytes as u64, limit: FRAME_BYTES_MAX });
        }
        let Some((mark, _)) = rest.split_first_chunk::<MARK_BYTES>() else { return Ok(None) };
        let [header_type, a, b, c] = *mark;
        let encoding =
            HeaderEncoding::from_number(header_type).ok_or(FrameError::HeaderType { header_type })?;
        let header_bytes = u32::from_be_bytes([0, a, b, c]) as usize;
        let left = after_length - MARK_BYTES;
        if header_bytes > left {
            return Err(FrameError::HeaderTooLong { header_bytes, left });
        }
        Ok(Some(Self { frame_bytes, header_bytes, encoding }))
    }
}

/// Recognizes a client that has connected to the wrong port. Read as a frame length, each of these prefixes
/// exceeds the limit.
fn detect_foreign_protocol(buf: &[u8]) -> Option<&'static str> {
    const FIRST_BYTES: [(&[u8], &str); 7] = [
        (b"PRI ", "HTTP/2 (gRPC)"),
        (b"GET ", "HTTP"),
        (b"POST", "HTTP"),
        (b"PUT ", "HTTP"),
        (b"HEAD", "HTTP"),
        (&[0x16, 3, 1], "TLS"),
        (&[0x16, 3, 3], "TLS"),
    ];
    FIRST_BYTES.iter().find(|(first, _)| buf.starts_with(first)).map(|(_, protocol)| *protocol)
}

impl Command {
    /// Encodes the length, mark and header for a body of `body_bytes` that the caller writes separately,
    /// possibly in pieces. [`Command::body`] is ignored.
    ///
    /// # Errors
    /// Fails if the frame would be too long, or a number does not fit the binary header.
    pub fn encode_head(&self, body_bytes: usize) -> Result<Bytes, FrameError> {
        let mut out = Vec::with_capacity(estimate_head_bytes(self));
        encode_head(self, body_bytes, &mut out)?;
        Ok(out.into())
    }

    /// Appends the whole frame, including [`Command::body`], to `out`.
    ///
    /// # Errors
    /// Fails like [`Command::encode_head`], leaving `out` unchanged.
    pub fn encode_to(&self, out: &mut Vec<u8>) -> Result<(), FrameError> {
        let before = out.len();
        out.reserve(estimate_head_bytes(self) + self.body.len());
        encode_head(self, self.body.len(), out).inspect_err(|_| out.truncate(before))?;
        out.put_slice(&self.body);
        Ok(())
    }

    /// Encodes the whole frame, including [`Command::body`].
    ///
    /// # Errors
    /// Fails like [`Command::encode_head`].
    pub fn encode(&self) -> Result<Bytes, FrameError> {
        let mut out = Vec::new();
        self.encode_to(&mut out)?;
        Ok(out.into())
    }
}

/// A generous estimate of the size of a frame without its body.
fn estimate_head_bytes(command: &Command) -> usize {
    /// The overhead of a JSON header, apart from its fields and remark.
    const JSON_BYTES: usize = 192;
    /// The overhead per field, with some room for escapes.
    const FIELD_BYTES: usize = 12;
    let remark_bytes = command.remark.as_ref().map_or(0, String::len);
    PREFIX_BYTES + JSON_BYTES + command.ext.text_bytes() + command.ext.len() * FIELD_BYTES + remark_bytes
}

/// Appends the length, mark and header for a body of `body_bytes`. On error, `out` may hold partial output.
fn encode_head(command: &Command, body_bytes: usize, out: &mut Vec<u8>) -> Result<(), FrameError> {
    let start = out.len();
    out.put_bytes(0, PREFIX_BYTES);
    match command.encoding {
        HeaderEncoding::Json => json::encode(command, out),
        HeaderEncoding::Binary => binary::encode(command, out)?,
    }
    let header_bytes = out.len() - start - PREFIX_BYTES;
    if header_bytes > HEADER_BYTES_MAX {
        return Err(FrameError::HeaderTooLong { header_bytes, left: HEADER_BYTES_MAX });
    }
    let frame_bytes = ((PREFIX_BYTES + header_bytes) as u64).saturating_add(body_bytes as u64);
    if frame_bytes > FRAME_BYTES_MAX as u64 {
        return Err(FrameError::TooLong { bytes: frame_bytes, limit: FRAME_BYTES_MAX });
    }
    let length = (frame_bytes as u32) - LENGTH_BYTES as u32;
    let mark = (u32::from(command.encoding.number()) << 24) | header_bytes as u32;
    out[start..start + LENGTH_BYTES].copy_from_slice(&length.to_be_bytes());
    out[start + LENGTH_BYTES..start + PREFIX_BYTES].copy_from_slice(&mark.to_be_bytes());
    Ok(())
}
