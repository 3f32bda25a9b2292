//! Records of both format versions.

use anyhow::{Context, Result};
use store::codec::format_v1;

use super::shape::{ByteOrder, Shape, transcode};

/// Term and log index.
pub const POINT: &[Shape] = &[Shape::Number(8), Shape::Number(8)];
/// Its configurations, and all nodes.
pub const MEMBERSHIP: &[Shape] =
    &[Shape::List(&[Shape::List(&[Shape::Number(8)])]), Shape::List(&[Shape::Number(8)])];

/// The body of a record of version 1.
///
/// # Errors
/// If it is none.
pub fn body(record: &[u8]) -> Result<&[u8]> {
    format_v1::body(record).context("it is not a record of format version 1")
}

/// A record of version 2: kind, version 1 of that kind, length, checksum, body.
pub fn record(kind: u16, body: &[u8]) -> Vec<u8> {
    let mut record = [kind.to_be_bytes(), 1_u16.to_be_bytes()].concat();
    record.extend_from_slice(&(body.len() as u32).to_be_bytes());
    let crc = crc32c::crc32c_append(crc32c::crc32c(&record), body);
    record.extend_from_slice(&crc.to_be_bytes());
    record.extend_from_slice(body);
    record
}

/// A record of version 1 as one of version 2.
///
/// # Errors
/// If it does not have these parts.
pub fn convert_record(kind: u16, shapes: &[Shape], old: &[u8]) -> Result<Vec<u8>> {
    let (mut from, mut to) = (body(old)?, Vec::new());
    for shape in shapes {
        transcode(shape, ByteOrder::Little, &mut from, &mut to)?;
    }
    anyhow::ensure!(from.is_empty(), "{} bytes are left over", from.len());
    Ok(record(kind, &to))
}
