//! Loose units: the intact messages of entries that are damaged in every copy.
//!
//! A unit names its own offset and has a checksum of its body, but none of its topic and properties. The checksum of its
//! entry is therefore used to choose among the nodes' copies of each unit, and to correct a single byte. Where that fails,
//! the units are still kept, but reported as doubtful.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::ops::Range;

use bytes::Bytes;
use protocol::message;

use super::super::entry::{StoredEntry, verify_crc};
use super::super::layout::{
    CHECKED_AT, ENTRY_HEADER_BYTES, EntryError, EntryHeader, EntryKind, entry_bytes_for,
};
use super::super::log_file::{LogFile, Run, WINDOW_BYTES, header_naming};
use super::super::scan::nonzero_words;
use crate::CommitlogOffset;

/// Loose units are grouped into entries of about this size.
const ENTRY_BYTES: usize = 256 << 10;
/// Limit on the combinations of copies that are tried for one entry.
const COMBINATIONS_MAX: usize = 1_024;
/// No topic has more queues.
const QUEUES_MAX: i32 = 65_536;

#[derive(Default)]
pub(super) struct LooseUnits {
    /// The copies of units that do not overlap, by commitlog offset.
    copies: BTreeMap<u64, Vec<Bytes>>,
    /// The copies of damaged entries whose headers are left, by commitlog offset.
    entries: BTreeMap<u64, Vec<StoredEntry>>,
}

impl LooseUnits {
    /// Searches the part of `gap` that is in `file`, apart from its intact `runs`, which belong to another history.
    pub(super) fn search(&mut self, file: &LogFile, runs: &[Run], gap: &Range<u64>) -> io::Result<()> {
        let (mut start, end) = (gap.start.max(file.offsets.start), gap.end.min(file.offsets.end));
        for run in runs {
            self.search_damage(file, start..run.offsets.start.min(end))?;
            start = start.max(run.offsets.end);
        }
        self.search_damage(file, start..end)
    }

    fn search_damage(&mut self, file: &LogFile, offsets: Range<u64>) -> io::Result<()> {
        let mut next = offsets.start;
        while next < offsets.end {
            let (start, until) = (next, offsets.end.min(next + WINDOW_BYTES));
            let window = file.read(start..until + ENTRY_HEADER_BYTES as u64)?;
            if nonzero_words(&window, start).next().is_none() {
                next = until;
            }
            while next < until {
                next = self.visit(file, next..offsets.end, &window[(next - start) as usize..])?;
            }
        }
        Ok(())
    }

    /// Looks at the start of `offsets`, whose first bytes are `head`. Returns where to look next.
    fn visit(&mut self, file: &LogFile, offsets: Range<u64>, head: &[u8]) -> io::Result<u64> {
        let offset = offsets.start;
        if let Some(header) = header_naming(offset, head).filter(|header| header.end().0 <= offsets.end) {
            let bytes = file.read(offset..header.end().0)?;
            self.entries.entry(offset).or_default().push(StoredEntry { header, bytes });
        }
        let end = message::unit_size(head).map(|bytes| offset + bytes as u64);
        let Some(end) = end.ok().filter(|end| *end <= offsets.end) else { return Ok(offset + 1) };
        let unit = file.read(offset..end)?;
        if !looks_intact(&unit, offset) {
            return Ok(offset + 1);
        }
        self.add(offset, unit);
        Ok(end)
    }

    fn add(&mut self, offset: u64, unit: Bytes) {
        match self.copies.range_mut(..offset + unit.len() as u64).next_back() {
            Some((start, copies)) if *start == offset && copies[0].len() == unit.len() => copies.push(unit),
            Some((start, copies)) if offset < start + copies[0].len() as u64 => {}
            _ => drop(self.copies.insert(offset, vec![unit])),
        }
    }

    /// Settles the units of the entries that can be pieced together. Returns the others, by commitlog offset.
    pub(super) fn verify(&mut self) -> Vec<(u64, Bytes)> {
        let mut verified = BTreeSet::new();
        for copies in std::mem::take(&mut self.entries).into_values() {
            let combined = copies.iter().find_map(|entry| self.combine(entry));
            let entry = combined.or_else(|| copies.iter().find_map(correct_one_byte));
            for (offset, unit) in entry.iter().flat_map(units_of) {
                self.add(offset, unit.clone());
                if let Some(copies) = self.copies.get_mut(&offset).filter(|copies| copies.contains(&unit)) {
                    *copies = vec![unit];
                    verified.insert(offset);
                }
            }
        }
        let doubtful = self.copies.iter().filter(|(offset, _)| !verified.contains(offset));
        doubtful.map(|(offset, copies)| (*offset, most_common(copies))).collect()
    }

    /// Returns `entry` with the copies of its units that match its checksum, if there are such copies.
    fn combine(&self, entry: &StoredEntry) -> Option<StoredEntry> {
        let (start, end) = (entry.header.offset.0, entry.header.end().0);
        let units =
            self.copies.range(start..end).filter(|(offset, copies)| *offset + copies[0].len() as u64 <= end);
        let choices = units.map(|(offset, copies)| {
            let mut distinct: Vec<_> = copies.iter().collect();
            distinct.sort();
            distinct.dedup();
            ((offset - start) as usize, distinct)
        });
        let (choices, mut bytes): (Vec<_>, _) = (choices.collect(), entry.bytes.to_vec());
        let count = choices.iter().fold(1_usize, |count, (_, copies)| count.saturating_mul(copies.len()));
        (0..count.min(COMBINATIONS_MAX)).find(|combination| {
            choices.iter().fold(*combination, |rest, (at, copies)| {
                let copy = copies[rest % copies.len()];
                bytes[*at..at + copy.len()].copy_from_slice(copy);
                rest / copies.len()
            });
            verify_crc(&bytes).is_ok()
        })?;
        Some(StoredEntry { header: entry.header, bytes: bytes.into() })
    }

    /// Groups the units into entries without an index, a term or a checksum. Each has the offset of its first unit.
    pub(super) fn into_entries(self, segment_bytes: u64) -> Vec<StoredEntry> {
        let units = self.copies.into_iter().map(|(offset, copies)| (offset, most_common(&copies)));
        let (mut units, mut entries) = (units.peekable(), Vec::new());
        while let Some((offset, first)) = units.next() {
            let (mut payload, mut unit_count) = (first.to_vec(), 1);
            while payload.len() < ENTRY_BYTES
                && let Some((_, unit)) =
                    units.next_if(|(next, _)| next / segment_bytes == offset / segment_bytes)
            {
                payload.extend_from_slice(&unit);
                unit_count += 1;
            }
            let header = EntryHeader {
                kind: EntryKind::Units,
                flags: 0,
                log_index: 0,
                term: 0,
                offset: CommitlogOffset(offset),
                unit_count,
                payload_bytes: payload.len() as u32,
                entry_bytes: entry_bytes_for(payload.len() as u64) as u32,
            };
            entries.push(StoredEntry { header, bytes: [&header.to_bytes()[..], &payload].concat().into() });
        }
        entries
    }
}

/// The earliest of the copies that occur most often.
fn most_common(copies: &[Bytes]) -> Bytes {
    let count = |copy: &&Bytes| copies.iter().filter(|other| other == copy).count();
    copies.iter().rev().max_by_key(count).cloned().unwrap_or_default()
}

/// The units of an entry, by commitlog offset, as far as they can be found.
fn units_of(entry: &StoredEntry) -> Vec<(u64, Bytes)> {
    let (units, mut end) =
        (entry.units().unwrap_or_default(), entry.header.offset.0 + ENTRY_HEADER_BYTES as u64);
    let locate = |unit: &[u8]| {
        end += unit.len() as u64;
        (end - unit.len() as u64, units.slice_ref(unit))
    };
    message::walk(&units).map_while(Result::ok).map(locate).collect()
}

/// Returns the entry with the one byte changed that explains its wrong checksum, if there is such a byte.
///
/// CRC-32C is linear, so the difference between the two checksums is the checksum of the error alone. Running that backward
/// leaves only the altered bits once it reaches their byte.
fn correct_one_byte(entry: &StoredEntry) -> Option<StoredEntry> {
    const POLYNOMIAL: u32 = 0x82F6_3B78;
    let Err(EntryError::Crc { computed, stored }) = verify_crc(&entry.bytes) else { return None };
    let mut error = computed ^ stored;
    let position = (CHECKED_AT..entry.bytes.len()).rev().find(|_| {
        for _ in 0..u8::BITS {
            error = if error >> 31 == 0 { error << 1 } else { (error ^ POLYNOMIAL) << 1 | 1 };
        }
        u8::try_from(error).is_ok()
    })?;
    let mut bytes = entry.bytes.to_vec();
    bytes[position] ^= error as u8;
    // In a large entry, other damage may also look like one byte.
    Some(StoredEntry { header: entry.header, bytes: bytes.into() }).filter(|entry| {
        let units = units_of(entry);
        units.len() == entry.header.unit_count as usize
            && units.iter().all(|(offset, unit)| looks_intact(unit, *offset))
    })
}

/// A zeroed sector leaves NULs, and other garbage is rarely UTF-8.
fn looks_intact(unit: &[u8], offset: u64) -> bool {
    message::parse(unit).is_ok_and(|view| {
        view.physical_offset == offset as i64
            && view.verify_body().is_ok()
            && (0..QUEUES_MAX).contains(&view.queue_id)
            && view.topic.bytes().all(|byte| byte.is_ascii_graphic())
            && matches!(view.properties, Cow::Borrowed(properties) if !properties.contains('\0'))
    })
}
