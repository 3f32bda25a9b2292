//! Effects: state changes that are stored in the same entry as their messages, after the units.
//!
//! ```text
//! units | effect … | total length of the effects: u32
//! effect: first unit: u32 | unit count: u32 | record length: u32 | record
//! ```
//!
//! Integers are big-endian. Each effect names the range of units that were proposed with it. The record is
//! opaque to this crate. An entry flag says whether the list is present.

use bytes::{Bytes, BytesMut};

use super::layout::{EntryError, u32_at};

const FIRST_UNIT_AT: usize = 0;
const UNITS_AT: usize = FIRST_UNIT_AT + size_of::<u32>();
const RECORD_BYTES_AT: usize = UNITS_AT + size_of::<u32>();
const RECORD_AT: usize = RECORD_BYTES_AT + size_of::<u32>();
const TRAILER_BYTES: usize = size_of::<u32>();

/// Upper bound on the framing that one effect adds to an entry: its header plus the list trailer.
pub const EFFECT_OVERHEAD_BYTES: usize = RECORD_AT + TRAILER_BYTES;

/// One effect of an entry.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Effect {
    /// Index within the entry of the first associated unit.
    pub first_unit: u32,
    /// Number of associated units.
    pub unit_count: u32,
    /// The encoded application record.
    pub record: Bytes,
}

/// Builds the effect list of a draft entry.
#[derive(Clone, Debug, Default)]
pub struct EffectList(BytesMut);

impl EffectList {
    /// Appends one effect.
    pub fn push(&mut self, first_unit: u32, unit_count: u32, record: &[u8]) {
        self.0.extend_from_slice(&first_unit.to_be_bytes());
        self.0.extend_from_slice(&unit_count.to_be_bytes());
        self.0.extend_from_slice(&(record.len() as u32).to_be_bytes());
        self.0.extend_from_slice(record);
    }

    /// Whether the list has no effects.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The encoded size of the list.
    pub fn bytes(&self) -> u64 {
        if self.is_empty() { 0 } else { (self.0.len() + TRAILER_BYTES) as u64 }
    }

    /// Finishes the encoding. An empty list encodes to nothing.
    pub(crate) fn into_bytes(mut self) -> BytesMut {
        if !self.is_empty() {
            let bytes = self.0.len() as u32;
            self.0.extend_from_slice(&bytes.to_be_bytes());
        }
        self.0
    }
}

/// Decodes an effect list, without its trailer, for an entry of `unit_count` units.
///
/// # Errors
/// If the list is truncated, or refers to units that do not exist.
pub(super) fn read_list(mut rest: Bytes, unit_count: u32) -> Result<Vec<Effect>, EntryError> {
    let mut effects = Vec::new();
    while !rest.is_empty() {
        let header = split_prefix(&mut rest, RECORD_AT)?;
        let [first_unit, units, bytes] =
            [FIRST_UNIT_AT, UNITS_AT, RECORD_BYTES_AT].map(|at| u32_at(&header, at));
        let end = u64::from(first_unit) + u64::from(units);
        if end > u64::from(unit_count) {
            return Err(EntryError::EffectUnits { end, unit_count });
        }
        effects.push(Effect {
            first_unit,
            unit_count: units,
            record: split_prefix(&mut rest, bytes as usize)?,
        });
    }
    Ok(effects)
}

/// Splits a payload into its units and its effect list, dropping the trailer.
///
/// # Errors
/// If the payload does not end in a valid list.
pub(super) fn split_list(mut payload: Bytes) -> Result<(Bytes, Bytes), EntryError> {
    let short = |needed| EntryError::Effects { found: payload.len() as u64, needed };
    let effects_end = payload.len().checked_sub(TRAILER_BYTES);
    let effects_end = effects_end.ok_or_else(|| short(TRAILER_BYTES as u64))?;
    let bytes = u32_at(&payload, effects_end) as usize;
    // The flag is only set when there are effects, so an empty list is invalid too.
    let effects_at = effects_end.checked_sub(bytes).filter(|_| bytes > 0);
    let effects_at = effects_at.ok_or_else(|| short((bytes.max(RECORD_AT) + TRAILER_BYTES) as u64))?;
    payload.truncate(effects_end);
    let effects = payload.split_off(effects_at);
    Ok((payload, effects))
}

/// Splits off the first `bytes` bytes of `rest`.
fn split_prefix(rest: &mut Bytes, bytes: usize) -> Result<Bytes, EntryError> {
    if rest.len() < bytes {
        return Err(EntryError::Effects { found: rest.len() as u64, needed: bytes as u64 });
    }
    Ok(rest.split_to(bytes))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::commitlog::layout::{EntryKind, FLAG_EFFECTS};
    use crate::testing::{START_MS, open, platform, unit};
    use crate::{DraftEntry, FlushMode, PendingEntry, StoredEntry};

    fn draft(log_index: u64, units: Vec<BytesMut>, records: &[&[u8]]) -> DraftEntry {
        let unit_count = units.len() as u32;
        let mut effects = EffectList::default();
        for record in records {
            effects.push(0, unit_count, record);
        }
        DraftEntry { log_index, term: 1, kind: EntryKind::Units, unit_count, payload: units, effects }
    }

    #[test]
    fn effects_survive_replication_and_restart() {
        let disk = crate::sim::SimDisk::new();
        let (leader_platform, _) = platform(std::sync::Arc::new(disk));
        let (mut log, ..) = open(&leader_platform, FlushMode::Sync).unwrap();
        let units = || vec![unit("T", 0, b"a", "", 0), unit("T", 1, b"b", "", 0)];
        let drafts =
            [draft(1, units(), &[b"one", b""]), draft(2, Vec::new(), &[b"alone"]), draft(3, units(), &[])];
        log.append(drafts.map(PendingEntry::Draft).into(), Box::new(|done| done.unwrap())).unwrap();
        log.set_committed(3).unwrap();
        let entries = log.reader().entries(1..4, u64::MAX).unwrap();
        let effects: Vec<_> = entries.iter().map(|entry| entry.effects().unwrap()).collect();
        let effect = |unit_count, record: &'static [u8]| Effect {
            first_unit: 0,
            unit_count,
            record: Bytes::from_static(record),
        };
        assert_eq!(effects, [vec![effect(2, b"one"), effect(2, b"")], vec![effect(0, b"alone")], vec![]]);
        let counts = entries.iter().map(|entry| {
            let units = entry.units().unwrap();
            protocol::message::walk(&units).map(Result::unwrap).count()
        });
        assert_eq!(counts.collect::<Vec<_>>(), [2, 0, 2]);

        let (other, _) = platform(std::sync::Arc::new(crate::sim::SimDisk::new()));
        let (mut follower, ..) = open(&other, FlushMode::Sync).unwrap();
        let sealed = entries.iter().cloned().map(PendingEntry::Sealed).collect();
        follower.append(sealed, Box::new(|done| done.unwrap())).unwrap();
        drop(log);
        let (log, ..) = open(&leader_platform, FlushMode::Sync).unwrap();
        assert_eq!(log.reader().entries(1..4, u64::MAX).unwrap(), entries);
        assert_eq!(log.seal_state(), follower.seal_state());
        assert!(log.seal_state().last_store_timestamp_ms >= START_MS);
    }

    #[test]
    fn list_encoding_is_stable() {
        let mut effects = EffectList::default();
        assert_eq!((effects.bytes(), effects.clone().into_bytes().as_ref()), (0, &b""[..]));
        effects.push(0, 2, b"ab");
        effects.push(258, 0, b"");
        let list = b"\0\0\0\0\0\0\0\x02\0\0\0\x02ab\0\0\x01\x02\0\0\0\0\0\0\0\0\0\0\0\x1a";
        assert_eq!(effects.bytes(), list.len() as u64);
        assert_eq!(effects.into_bytes().as_ref(), list);
    }

    #[test]
    fn malformed_list_is_rejected() {
        let mut effects = EffectList::default();
        effects.push(0, 0, b"record");
        let whole = effects.into_bytes();
        for cut in 0..whole.len() {
            let mut bytes = whole.clone();
            bytes.truncate(cut);
            assert!(entry_of(&bytes).effects().is_err(), "{cut} bytes of {}", whole.len());
        }
        let mut invalid = EffectList::default();
        invalid.push(0, 1, b"of a unit that is not there");
        assert_eq!(
            entry_of(&invalid.into_bytes()).effects(),
            Err(EntryError::EffectUnits { end: 1, unit_count: 0 })
        );
        assert_eq!(entry_of(&whole).effects().unwrap().len(), 1);
    }

    fn entry_of(payload: &[u8]) -> StoredEntry {
        use super::super::layout::{ENTRY_HEADER_BYTES, EntryHeader, entry_bytes_for};
        let header = EntryHeader {
            kind: EntryKind::Units,
            flags: FLAG_EFFECTS,
            log_index: 1,
            term: 1,
            offset: crate::CommitlogOffset(0),
            unit_count: 0,
            payload_bytes: payload.len() as u32,
            entry_bytes: entry_bytes_for(payload.len() as u64) as u32,
        };
        let mut bytes = BytesMut::from(&header.to_bytes()[..]);
        bytes.extend_from_slice(payload);
        bytes.resize(ENTRY_HEADER_BYTES.max(header.entry_bytes as usize), 0);
        StoredEntry { header, bytes: bytes.freeze() }
    }
}
