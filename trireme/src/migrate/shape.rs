//! What bincode wrote with one byte order, written with the other.

use anyhow::{Context, Result};

/// What stands in a record. Numbers are the number of their bytes.
pub enum Shape {
    Number(usize),
    /// Or bytes.
    Text,
    /// These parts, or nothing.
    Option(&'static [Self]),
    /// Of items that have these parts each.
    List(&'static [Self]),
}

/// The byte order of numbers.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum ByteOrder {
    Little,
    Big,
}

/// Takes a part off the front of `from`, and puts it behind `to` in big-endian order.
///
/// # Errors
/// If `from` has no such part.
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

/// Takes a text, or bytes, off the front of `from`.
///
/// # Errors
/// If there is none.
pub fn take_text<'a>(order: ByteOrder, from: &mut &'a [u8]) -> Result<&'a [u8]> {
    let bytes = take_u64(order, from)?;
    take(from, usize::try_from(bytes)?)
}

/// Puts a text, or bytes, behind `to` in big-endian order.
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

/// Takes bytes off the front of `from`.
///
/// # Errors
/// If there are fewer.
pub fn take<'a>(from: &mut &'a [u8], bytes: usize) -> Result<&'a [u8]> {
    let (taken, rest) = from.split_at_checked(bytes).context("a record is cut short")?;
    *from = rest;
    Ok(taken)
}
