//! Record framing in format versions 1 and 2.

use anyhow::{Context, Result};
use store::codec::format_v1;

use super::shape::{ByteOrder, Shape, transcode};

/// Term and log index.
pub const POINT: &[Shape] = &[Shape::Number(8), Shape::Number(8)];
/// The voter sets, followed by all nodes.
pub const MEMBERSHIP: &[Shape] =
    &[Shape::List(&[Shape::List(&[Shape::Number(8)])]), Shape::List(&[Shape::Number(8)])];

/// Returns the body of a version 1 record.
///
/// # Errors
/// If `record` is not a version 1 record.
pub fn body(record: &[u8]) -> Result<&[u8]> {
    format_v1::body(record).context("not a format version 1 record")
}

/// Frames a version 2 record: kind, kind version (1), length, checksum, body.
pub fn record(kind: u16, body: &[u8]) -> Vec<u8> {
    let mut record = [kind.to_be_bytes(), 1_u16.to_be_bytes()].concat();
    record.extend_from_slice(&(body.len() as u32).to_be_bytes());
    let crc = crc32c::crc32c_append(crc32c::crc32c(&record), body);
    record.extend_from_slice(&crc.to_be_bytes());
    record.extend_from_slice(body);
    record
}

/// Re-encodes a version 1 record as version 2.
///
/// # Errors
/// If its body does not match `shapes`.
pub fn convert_record(kind: u16, shapes: &[Shape], old: &[u8]) -> Result<Vec<u8>> {
    let (mut from, mut to) = (body(old)?, Vec::new());
    for shape in shapes {
        transcode(shape, ByteOrder::Little, &mut from, &mut to)?;
    }
    anyhow::ensure!(from.is_empty(), "{} unexpected bytes at the end of the record", from.len());
    Ok(record(kind, &to))
}
