//! Records as builds of format version 1 wrote them: version and checksum, and a little-endian body. A log that was carried over
//! from there still has them in its entries.

use bincode::Options;
use serde::de::DeserializeOwned;

const VERSION: u8 = 1;

/// The body of such a record, if these bytes are one.
pub fn body(bytes: &[u8]) -> Option<&[u8]> {
    let ([VERSION, crc @ ..], body) = bytes.split_first_chunk::<5>()? else { return None };
    (u32::from_be_bytes(*crc) == crc32c::crc32c(body)).then_some(body)
}

/// Reads a body.
///
/// # Errors
/// If it is not exactly a `T`.
pub fn read<T: DeserializeOwned>(body: &[u8], bytes_max: usize) -> Result<T, bincode::Error> {
    bincode::DefaultOptions::new().with_fixint_encoding().with_limit(bytes_max as u64).deserialize(body)
}
