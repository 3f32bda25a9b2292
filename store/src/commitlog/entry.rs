//! Entries in memory: drafts on their way in, and entries as they are stored.

use bytes::{Bytes, BytesMut};
use platform::mutants::is_active;

use super::effects::{self, Effect, EffectList};
use super::layout::{
    CHECKED_AT, CRC_AT, ENTRY_HEADER_BYTES, EntryError, EntryHeader, EntryKind, FLAG_EFFECTS, PAYLOAD_AT,
    u32_at,
};
use crate::codec::{EFFECTS_SINCE, feature_level};

/// An entry that has no place yet. `append` seals it: gives its units their offsets and its bytes a checksum.
#[derive(Debug)]
pub struct DraftEntry {
    /// Index in the replicated log: one more than that of the entry before.
    pub log_index: u64,
    /// Term of the leader that proposes it.
    pub term: u64,
    /// What it is for.
    pub kind: EntryKind,
    /// Message units in the payload; 0 unless `kind` is `Units`.
    pub unit_count: u32,
    /// The payload, as a scatter list. No unit straddles two parts.
    pub payload: Vec<BytesMut>,
    /// What the entry changes besides: stands behind the units; empty unless `kind` is `Units`.
    pub effects: EffectList,
}

/// An entry with the exact bytes that are, or will be, in the log of every node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StoredEntry {
    /// The header, read.
    pub header: EntryHeader,
    /// Header, payload and pad.
    pub bytes: Bytes,
}

/// What `append` takes.
#[derive(Debug)]
pub enum PendingEntry {
    /// Ours to seal: this node leads.
    Draft(DraftEntry),
    /// Sealed by a leader: verified, then written as it is.
    Sealed(StoredEntry),
}

impl StoredEntry {
    /// Takes the first entry off the front of `bytes`, leaving what follows. The checksum is not tested.
    ///
    /// # Errors
    /// If there is no whole entry; `bytes` is untouched then.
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

    /// Reads exactly one stored entry. The checksum is not tested: see [`StoredEntry::verify`].
    ///
    /// # Errors
    /// If the bytes are not one whole entry.
    pub fn parse(mut bytes: Bytes) -> Result<Self, EntryError> {
        let found = bytes.len() as u64;
        let entry = Self::split_first(&mut bytes)?;
        if !bytes.is_empty() {
            return Err(EntryError::Bytes { found, needed: u64::from(entry.header.entry_bytes) });
        }
        Ok(entry)
    }

    /// Tests the checksum, which covers index, term, offset and payload.
    ///
    /// # Errors
    /// If it does not match.
    pub fn verify(&self) -> Result<(), EntryError> {
        verify_crc(&self.bytes)
    }

    /// The payload, without a copy.
    pub fn payload(&self) -> Bytes {
        self.bytes.slice(PAYLOAD_AT..PAYLOAD_AT + self.header.payload_bytes as usize)
    }

    /// The message units, without what stands behind them; none in an entry of another kind.
    ///
    /// # Errors
    /// If the payload ends with less than a list of effects, although there is one.
    pub fn units(&self) -> Result<Bytes, EntryError> {
        Ok(self.split_payload()?.0)
    }

    /// What the entry changes, in order. A command is one effect without units.
    ///
    /// # Errors
    /// If the list is not whole, or names units that are not there.
    pub fn effects(&self) -> Result<Vec<Effect>, EntryError> {
        if self.header.kind == EntryKind::Command {
            return Ok(vec![Effect { first_unit: 0, unit_count: 0, record: self.payload() }]);
        }
        effects::read_list(self.split_payload()?.1, self.header.unit_count)
    }

    /// Units and effects, the latter without their length.
    fn split_payload(&self) -> Result<(Bytes, Bytes), EntryError> {
        if self.header.kind != EntryKind::Units {
            return Ok((Bytes::new(), Bytes::new()));
        }
        // A test's older build knows no flag, and takes all of the payload for units.
        if self.header.flags & FLAG_EFFECTS == 0 || feature_level() < EFFECTS_SINCE {
            return Ok((self.payload(), Bytes::new()));
        }
        effects::split_list(self.payload())
    }
}

/// Tests the checksum of one whole stored entry.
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
