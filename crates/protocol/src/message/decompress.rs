//! Decompression of message bodies. Only clients need it; brokers treat bodies as opaque.

use std::borrow::Cow;

use thiserror::Error;

use super::sys_flag;
use crate::compression::{self, CompressionError};

/// An error decompressing a body.
#[derive(Debug, Error)]
pub enum DecompressError {
    /// The flag specifies an unknown compression type.
    #[error("unknown compression type {bits:#x} in the system flag")]
    UnknownType {
        /// The bits of [`sys_flag::COMPRESSION_TYPE_MASK`].
        bits: i32,
    },
    /// The data is corrupt, or the output is too long.
    #[error(transparent)]
    Compression(#[from] CompressionError),
}

/// Decompresses a body, or borrows it if `flag` says that it is not compressed.
///
/// # Errors
/// Fails if the data is corrupt or the output would exceed `bytes_max`.
pub fn decompress(body: &[u8], flag: i32, bytes_max: usize) -> Result<Cow<'_, [u8]>, DecompressError> {
    if flag & sys_flag::COMPRESSED == 0 {
        return Ok(Cow::Borrowed(body));
    }
    let bytes = match flag & sys_flag::COMPRESSION_TYPE_MASK {
        0 | sys_flag::COMPRESSION_ZLIB => compression::inflate(body, bytes_max)?,
        sys_flag::COMPRESSION_LZ4 => compression::lz4(body, bytes_max)?,
        sys_flag::COMPRESSION_ZSTD => compression::zstd(body, bytes_max)?,
        bits => return Err(DecompressError::UnknownType { bits }),
    };
    Ok(Cow::Owned(bytes))
}
