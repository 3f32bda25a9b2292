//! Compression of message bodies.

use std::io::Write;

use bytes::Bytes;
use protocol::compression;
use protocol::message::sys_flag;

/// Zstandard's own default level, which Java's client uses as well.
const ZSTD_LEVEL: i32 = 3;

/// A compression algorithm. All consumers support zlib; the others require RocketMQ 5.0 clients or later.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default)]
pub enum Compression {
    /// Supported by every client.
    #[default]
    Zlib,
    /// The fastest, with the lowest compression ratio.
    Lz4,
    /// Faster than zlib, with a similar or better ratio.
    Zstd,
}

impl Compression {
    /// The system flag bits that identify the algorithm. Source: Java's `CompressionType`.
    pub(super) fn sys_flag(self) -> i32 {
        sys_flag::COMPRESSED
            | match self {
                Self::Zlib => sys_flag::COMPRESSION_ZLIB,
                Self::Lz4 => sys_flag::COMPRESSION_LZ4,
                Self::Zstd => sys_flag::COMPRESSION_ZSTD,
            }
    }

    /// Compresses a body, or returns `None` if that would not make it smaller.
    pub(super) fn compress(self, body: &[u8]) -> Option<Bytes> {
        let compressed = match self {
            Self::Zlib => compression::deflate(body),
            Self::Lz4 => lz4(body),
            Self::Zstd => zstd::bulk::compress(body, ZSTD_LEVEL).ok()?,
        };
        (compressed.len() < body.len()).then(|| compressed.into())
    }
}

/// Writes one LZ4 frame of independent blocks, as Java's reader requires.
fn lz4(body: &[u8]) -> Vec<u8> {
    let mut encoder = lz4_flex::frame::FrameEncoder::new(Vec::new());
    encoder.write_all(body).expect("writing into memory never fails");
    encoder.finish().expect("writing into memory never fails")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn compressed_bodies_round_trip() {
        let body = "压缩 compressible ".repeat(500);
        for kind in [Compression::Zlib, Compression::Lz4, Compression::Zstd] {
            let sent = kind.compress(body.as_bytes()).unwrap();
            assert!(sent.len() < body.len() / 2, "{kind:?} made {} bytes of {}", sent.len(), body.len());
            let read = protocol::message::decompress(&sent, kind.sys_flag(), body.len()).unwrap();
            assert_eq!(&*read, body.as_bytes(), "{kind:?}");
        }
    }

    #[test]
    fn incompressible_bodies_are_left_alone() {
        for kind in [Compression::Zlib, Compression::Lz4, Compression::Zstd] {
            assert_eq!(kind.compress(b"abc"), None, "{kind:?}");
        }
    }
}
