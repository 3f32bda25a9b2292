//! Byte-order conversion of bincode data, driven by a description of its layout.

use anyhow::{Context, Result};

/// The layout of one field. `Number` holds its width in bytes.
pub enum Shape {
    Number(usize),
    /// A length-prefixed string or byte array.
    Text,
    /// An optional group of fields.
    Option(&'static [Self]),
    /// A list whose items each have these fields.
    List(&'static [Self]),
}

/// The byte order of numbers.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum ByteOrder {
    Little,
    Big,
}

/// Reads one field from the front of `from`, and appends it to `to` in big-endian order.
///
/// # Errors
/// If `from` is too short.
pub fn transcode(shape: &Shape, order: ByteOrder, from: &mut &[u8], to: &mut Vec<u8>) -> Result<()> {
    match shape {
        Shape::Number(bytes) => {
            let start = to.len();
            to.extend_from_slice(take(from, *bytes)?);
            if order == ByteOrder::Little {
                to[start..].reverse();
            }
        }
        Shape::Text => {
            let text = take_text(order, from)?;
            put_text(text, to);
        }
        Shape::Option(fields) => {
            let tag = take(from, 1)?;
            to.extend_from_slice(tag);
            if tag != [0] {
                for field in *fields {
                    transcode(field, order, from, to)?;
                }
            }
        }
        Shape::List(fields) => {
            let count = take_u64(order, from)?;
            to.extend_from_slice(&count.to_be_bytes());
            for _ in 0..count {
                for field in *fields {
                    transcode(field, order, from, to)?;
                }
            }
        }
    }
    Ok(())
}

/// Reads a string or byte array from the front of `from`.
///
/// # Errors
/// If `from` is too short.
pub fn take_text<'a>(order: ByteOrder, from: &mut &'a [u8]) -> Result<&'a [u8]> {
    let bytes = take_u64(order, from)?;
    take(from, usize::try_from(bytes)?)
}

/// Appends a string or byte array to `to`, with a big-endian length.
pub fn put_text(text: &[u8], to: &mut Vec<u8>) {
    to.extend_from_slice(&(text.len() as u64).to_be_bytes());
    to.extend_from_slice(text);
}

fn take_u64(order: ByteOrder, from: &mut &[u8]) -> Result<u64> {
    let mut bytes: [u8; size_of::<u64>()] = take(from, size_of::<u64>())?.try_into()?;
    if order == ByteOrder::Little {
        bytes.reverse();
    }
    Ok(u64::from_be_bytes(bytes))
}

/// Reads `bytes` bytes from the front of `from`.
///
/// # Errors
/// If `from` is too short.
pub fn take<'a>(from: &mut &'a [u8], bytes: usize) -> Result<&'a [u8]> {
    let (taken, rest) = from.split_at_checked(bytes).context("truncated record")?;
    *from = rest;
    Ok(taken)
}
