//! Conversion of a checkpoint from format version 1 to version 2.

use anyhow::{Result, ensure};

use super::record::{MEMBERSHIP, POINT, body, record};
use super::shape::{ByteOrder, Shape, put_text, take, take_text, transcode};

/// `TRIc`.
const MAGIC: u32 = 0x5452_4963;
/// Maximum size of one chunk of a section.
const CHUNK_BYTES: usize = 1 << 20;

const U64: Shape = Shape::Number(8);
const I32: Shape = Shape::Number(4);
const I64: Shape = Shape::Number(8);
const BOOL: Shape = Shape::Number(1);
const TEXT: Shape = Shape::Text;
const TEXTS: Shape = Shape::List(&[TEXT, TEXT]);
const OFFSETS: Shape = Shape::List(&[TEXT, Shape::List(&[TEXT, Shape::List(&[I32, I64])])]);
const SEAL: &[Shape] = &[Shape::List(&[TEXT, Shape::Number(4), U64]), U64];

/// The tables of version 1, in stored order: name, record kind and fields. Some end with a data version.
const TABLES: [(&str, u16, &[Shape]); 9] = [
    ("topics", 0x0303, &[Shape::List(&[TEXT, TEXT, I32, I32, I32, I32, I32, BOOL, TEXTS]), U64, U64]),
    (
        "groups",
        0x0307,
        &[
            Shape::List(&[
                TEXT, TEXT, BOOL, BOOL, BOOL, BOOL, I32, I32, I64, I64, BOOL, I32, I32, TEXT, TEXTS,
            ]),
            U64,
            U64,
        ],
    ),
    ("consumer-offsets", 0x0308, &[OFFSETS, U64, U64]),
    ("pending-resets", 0x0309, &[OFFSETS]),
    ("queue-locks", 0x030a, &[Shape::List(&[TEXT, Shape::List(&[TEXT, TEXT, I32, TEXT, U64])])]),
    ("delay-progress", 0x030b, &[Shape::List(&[I32, I64])]),
    ("forbidden", 0x030c, &[Shape::List(&[TEXT, Shape::List(&[TEXT])])]),
    ("request-modes", 0x030d, &[Shape::List(&[TEXT, Shape::List(&[TEXT, Shape::Number(4)])])]),
    ("properties", 0x030e, &[TEXTS]),
];

/// Re-encodes a version 1 checkpoint as version 2.
///
/// # Errors
/// If `old` is corrupt or is not a checkpoint.
pub fn convert_checkpoint(old: &[u8]) -> Result<Vec<u8>> {
    let mut from = old;
    let header = take(&mut from, 8)?;
    ensure!(
        header[..4] == MAGIC.to_be_bytes() && header[4..] == crc32c::crc32c(from).to_be_bytes(),
        "the checkpoint is corrupt"
    );
    take(&mut from, 8)?; // checkpoint version and table version
    let mut position = Vec::new();
    for shape in POINT.iter().chain(&[U64]) {
        transcode(shape, ByteOrder::Big, &mut from, &mut position)?;
    }
    let mut seal = Vec::new();
    for shape in SEAL {
        transcode(shape, ByteOrder::Big, &mut from, &mut seal)?;
    }
    let mut state = body(take_text(ByteOrder::Big, &mut from)?)?;
    let mut raft = Vec::new();
    transcode(&Shape::Option(POINT), ByteOrder::Little, &mut state, &mut raft)?;
    let mut membership = Vec::new();
    for shape in MEMBERSHIP {
        transcode(shape, ByteOrder::Little, &mut state, &mut membership)?;
    }
    put_text(&record(0x0204, &membership), &mut raft);
    raft.extend_from_slice(&1_u16.to_be_bytes()); // the feature level
    let mut tables = body(take_text(ByteOrder::Little, &mut state)?)?;

    let mut new = record(0x0105, &position);
    put_section(&mut new, "seal-state", 0x010b, &seal);
    put_section(&mut new, "raft-state", 0x0205, &raft);
    for (name, kind, shapes) in TABLES {
        let mut table = Vec::new();
        for shape in shapes {
            transcode(shape, ByteOrder::Little, &mut tables, &mut table)?;
        }
        put_section(&mut new, name, kind, &table);
    }
    ensure!(tables.is_empty(), "{} unexpected bytes after the last table", tables.len());
    let mut end = (TABLES.len() as u32 + 2).to_be_bytes().to_vec();
    end.extend_from_slice(&(new.len() as u64).to_be_bytes());
    new.extend(record(0x010a, &end));
    Ok(new)
}

fn put_section(to: &mut Vec<u8>, name: &str, kind: u16, body: &[u8]) {
    let mut header = [kind.to_be_bytes(), 1_u16.to_be_bytes()].concat();
    put_text(name.as_bytes(), &mut header);
    to.extend(record(0x0109, &header));
    for chunk in body.chunks(CHUNK_BYTES).chain([&[][..]]) {
        let bytes = (chunk.len() as u32).to_be_bytes();
        to.extend_from_slice(&bytes);
        to.extend_from_slice(&crc32c::crc32c_append(crc32c::crc32c(&bytes), chunk).to_be_bytes());
        to.extend_from_slice(chunk);
    }
}
