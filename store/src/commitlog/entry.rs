//! In-memory entry types: drafts waiting to be appended, and entries in their stored form.

use bytes::{Bytes, BytesMut};
use platform::mutants::is_active;

use super::effects::{self, Effect, EffectList};
use super::layout::{
    CHECKED_AT, CRC_AT, ENTRY_HEADER_BYTES, EntryError, EntryHeader, EntryKind, FLAG_EFFECTS, PAYLOAD_AT,
    u32_at,
};

/// An entry that has no position yet. `append` seals it, which assigns offsets to its units and computes its
/// checksum.
#[derive(Debug)]
pub struct DraftEntry {
    /// The log index, which must be one more than that of the previous entry.
    pub log_index: u64,
    /// Term of the leader that proposes the entry.
    pub term: u64,
    /// The type of the entry.
    pub kind: EntryKind,
    /// Number of message units in the payload; 0 unless `kind` is `Units`.
    pub unit_count: u32,
    /// The payload, as a scatter list. No unit straddles two parts.
    pub payload: Vec<BytesMut>,
    /// The effects, stored after the units. Empty unless `kind` is `Units`.
    pub effects: EffectList,
}

/// A sealed entry, with the exact bytes that every node stores.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StoredEntry {
    /// The parsed header.
    pub header: EntryHeader,
    /// The total size of header, payload and padding.
    pub bytes: Bytes,
}

/// An entry to be appended.
#[derive(Debug)]
pub enum PendingEntry {
    /// Proposed by this node as leader, and still to be sealed.
    Draft(DraftEntry),
    /// Already sealed by a leader. It is verified and written verbatim.
    Sealed(StoredEntry),
}

impl StoredEntry {
    /// Splits the first entry off `bytes`, without verifying its checksum.
    ///
    /// # Errors
    /// If there is no complete entry. `bytes` is left unchanged.
    pub fn split_first(bytes: &mut Bytes) -> Result<Self, EntryError> {
        let Some(header) = bytes.first_chunk::<ENTRY_HEADER_BYTES>() else {
            return Err(EntryError::Bytes { found: bytes.len() as u64, needed: ENTRY_HEADER_BYTES as u64 });
        };
        let header = EntryHeader::parse(header)?;
        if bytes.len() < header.entry_bytes as usize {
            return Err(EntryError::Bytes {
                found: bytes.len() as u64,
                needed: u64::from(header.entry_bytes),
            });
        }
        Ok(Self { header, bytes: bytes.split_to(header.entry_bytes as usize) })
    }

    /// Parses exactly one entry. Call [`StoredEntry::verify`] to verify its checksum.
    ///
    /// # Errors
    /// If `bytes` is not exactly one entry.
    pub fn parse(mut bytes: Bytes) -> Result<Self, EntryError> {
        let found = bytes.len() as u64;
        let entry = Self::split_first(&mut bytes)?;
        if !bytes.is_empty() {
            return Err(EntryError::Bytes { found, needed: u64::from(entry.header.entry_bytes) });
        }
        Ok(entry)
    }

    /// Verifies the checksum, which covers index, term, offset and payload.
    ///
    /// # Errors
    /// If it does not match.
    pub fn verify(&self) -> Result<(), EntryError> {
        verify_crc(&self.bytes)
    }

    /// Returns the stored checksum, without verifying it.
    pub fn checksum(&self) -> u32 {
        u32_at(&self.bytes, CRC_AT)
    }

    /// Returns the payload without copying.
    pub fn payload(&self) -> Bytes {
        self.bytes.slice(PAYLOAD_AT..PAYLOAD_AT + self.header.payload_bytes as usize)
    }

    /// Returns the message units, without the effects. Empty for entries of other kinds.
    ///
    /// # Errors
    /// If the entry's effect list is malformed.
    pub fn units(&self) -> Result<Bytes, EntryError> {
        Ok(self.split_payload()?.0)
    }

    /// Returns the entry's effects in order. A command entry counts as one effect with no units.
    ///
    /// # Errors
    /// If the list is truncated, or refers to units that do not exist.
    pub fn effects(&self) -> Result<Vec<Effect>, EntryError> {
        if self.header.kind == EntryKind::Command {
            return Ok(vec![Effect { first_unit: 0, unit_count: 0, record: self.payload() }]);
        }
        effects::read_list(self.split_payload()?.1, self.header.unit_count)
    }

    /// Splits the payload into units and effects.
    fn split_payload(&self) -> Result<(Bytes, Bytes), EntryError> {
        if self.header.kind != EntryKind::Units {
            return Ok((Bytes::new(), Bytes::new()));
        }
        if self.header.flags & FLAG_EFFECTS == 0 {
            return Ok((self.payload(), Bytes::new()));
        }
        effects::split_list(self.payload())
    }
}

/// Verifies the checksum of one complete entry.
///
/// # Errors
/// If it does not match.
pub(crate) fn verify_crc(entry: &[u8]) -> Result<(), EntryError> {
    let stored = u32_at(entry, CRC_AT);
    let computed = crc32c::crc32c(&entry[CHECKED_AT..]);
    if stored == computed || is_active("crc-ignored") {
        Ok(())
    } else {
        Err(EntryError::Crc { computed, stored })
    }
}
