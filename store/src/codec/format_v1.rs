//! Records in format version 1: a version byte, a checksum and a little-endian body. They still occur in the
//! entries of a log that was migrated from that format.

use bincode::Options;
use serde::de::DeserializeOwned;

const VERSION: u8 = 1;

/// Returns the body if `bytes` is an intact version 1 record.
pub fn body(bytes: &[u8]) -> Option<&[u8]> {
    let ([VERSION, crc @ ..], body) = bytes.split_first_chunk::<5>()? else { return None };
    (u32::from_be_bytes(*crc) == crc32c::crc32c(body)).then_some(body)
}

/// Decodes a body.
///
/// # Errors
/// If it is not exactly a `T`.
pub fn read<T: DeserializeOwned>(body: &[u8], bytes_max: usize) -> Result<T, bincode::Error> {
    bincode::DefaultOptions::new().with_fixint_encoding().with_limit(bytes_max as u64).deserialize(body)
}
