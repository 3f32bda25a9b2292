//! The per-segment index from log index to commitlog offset.
//!
//! The active segment has an exact table. For small entries that would cost 8 MiB per segment, so a sealed
//! segment keeps only one anchor per 64 KiB, and lookups scan headers from there. The anchors are also saved
//! in a sidecar file, so that a restart does not have to read the segment.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::LogPoint;
use crate::codec::{self, Record};
use crate::commitlog::layout::{ENTRY_HEADER_BYTES, EntryHeader};
use crate::segment::Segment;

/// Minimum distance between two anchors, in bytes.
const ANCHOR_BYTES: u64 = 64 << 10;

/// A 2 GiB segment has 32,768 anchors, and rarely more than a few terms.
const SIDECAR_BYTES_MAX: usize = 16 << 20;

/// The positions of the entries in one segment.
#[derive(Clone)]
pub(crate) struct SegmentIndex {
    /// Index of the first entry. Only meaningful if `count > 0`.
    first_index: u64,
    count: u64,
    /// The first entry of each term, oldest first.
    terms: Vec<LogPoint>,
    /// The offset just past the last entry, or of the first entry to come.
    end: u64,
    positions: Positions,
}

#[derive(Clone)]
enum Positions {
    /// Commitlog offset of every entry.
    Exact(Vec<u64>),
    Anchors(Arc<[Anchor]>),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Anchor {
    log_index: u64,
    offset: u64,
}

/// An entry boundary at or before the target, from which headers are scanned.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct EntryStart {
    pub(crate) log_index: u64,
    pub(crate) offset: u64,
}

impl SegmentIndex {
    /// Creates an empty index whose first entry will be at `end`.
    pub(crate) fn new(end: u64) -> Self {
        Self { first_index: 0, count: 0, terms: Vec::new(), end, positions: Positions::Exact(Vec::new()) }
    }

    /// Adds the next entry.
    ///
    /// # Panics
    /// If it leaves a gap, or the segment is sealed.
    pub(crate) fn push(&mut self, header: &EntryHeader) {
        let Positions::Exact(offsets) = &mut self.positions else {
            panic!("cannot append to a sealed segment")
        };
        match self.terms.last() {
            None => self.first_index = header.log_index,
            Some(last) => {
                let expected = self.first_index + self.count;
                assert!(header.log_index == expected, "entry {} follows {}", header.log_index, expected - 1);
                assert!(header.term >= last.term, "term {} follows {}", header.term, last.term);
            }
        }
        assert!(
            header.offset.0 >= self.end,
            "entry at {} overlaps the one that ends at {}",
            header.offset,
            self.end
        );
        offsets.push(header.offset.0);
        if self.terms.last().is_none_or(|last| last.term < header.term) {
            self.terms.push(header.point());
        }
        self.count += 1;
        self.end = header.end().0;
    }

    /// Its first entry.
    pub(crate) fn first(&self) -> Option<LogPoint> {
        self.terms.first().copied()
    }

    /// The segment's last entry.
    pub(crate) fn last(&self) -> Option<LogPoint> {
        let term = self.terms.last()?.term;
        Some(LogPoint { term, log_index: self.first_index + self.count - 1 })
    }

    /// The offset just past the last entry.
    pub(crate) fn end(&self) -> u64 {
        self.end
    }

    /// Adds `count` unreadable entries, all in the term of `first`, that occupy `offset..end`. Their
    /// individual offsets are unknown until they are repaired ([`SegmentIndex::set_offset`]), so each maps to
    /// the whole range.
    pub(crate) fn push_hole(&mut self, first: LogPoint, count: u64, offset: u64, end: u64) {
        assert!(offset >= self.end && offset < end, "{offset}..{end} overlaps what ends at {}", self.end);
        let Positions::Exact(offsets) = &mut self.positions else {
            panic!("cannot append to a sealed segment")
        };
        if self.count == 0 {
            self.first_index = first.log_index;
        }
        assert!(first.log_index == self.first_index + self.count, "{first} leaves a gap");
        offsets.resize(offsets.len() + count as usize, offset);
        if self.terms.last().is_none_or(|last| last.term < first.term) {
            self.terms.push(first);
        }
        self.count += count;
        self.end = end;
    }

    /// Records the offset of a repaired entry.
    pub(crate) fn set_offset(&mut self, log_index: u64, offset: u64) {
        if let Positions::Exact(offsets) = &mut self.positions
            && let Some(slot) = offsets.get_mut(log_index.wrapping_sub(self.first_index) as usize)
        {
            *slot = offset;
        }
    }

    /// Returns the start and end offsets of an entry, as far as they are known without I/O.
    pub(crate) fn known_bounds(&self, log_index: u64) -> (Option<u64>, Option<u64>) {
        let past_end = EntryStart { log_index: self.first_index + self.count, offset: self.end };
        match &self.positions {
            Positions::Exact(offsets) => {
                let at = (log_index - self.first_index) as usize;
                let (start, next) = (offsets[at], offsets.get(at + 1).copied().unwrap_or(past_end.offset));
                let is_first = at == 0 || offsets[at - 1] < start;
                (is_first.then_some(start), (start < next).then_some(next))
            }
            Positions::Anchors(anchors) => {
                let after = anchors.partition_point(|anchor| anchor.log_index <= log_index);
                let start = anchors[after - 1];
                let next = anchors
                    .get(after)
                    .map_or((past_end.log_index, past_end.offset), |next| (next.log_index, next.offset));
                let start = (start.log_index == log_index).then_some(start.offset);
                (start, (next.0 == log_index + 1).then_some(next.1))
            }
        }
    }

    /// The first entry of each term.
    pub(crate) fn terms(&self) -> &[LogPoint] {
        &self.terms
    }

    pub(crate) fn contains(&self, log_index: u64) -> bool {
        self.count > 0 && (self.first_index..self.first_index + self.count).contains(&log_index)
    }

    /// The term of an entry of this segment.
    pub(crate) fn term_of(&self, log_index: u64) -> u64 {
        let after = self.terms.partition_point(|start| start.log_index <= log_index);
        self.terms[after - 1].term
    }

    /// Returns the scan start for the entry `log_index` of this segment.
    pub(crate) fn start_of(&self, log_index: u64) -> EntryStart {
        match &self.positions {
            Positions::Exact(offsets) => {
                EntryStart { log_index, offset: offsets[(log_index - self.first_index) as usize] }
            }
            Positions::Anchors(anchors) => {
                let after = anchors.partition_point(|anchor| anchor.log_index <= log_index);
                let anchor = anchors[after - 1];
                EntryStart { log_index: anchor.log_index, offset: anchor.offset }
            }
        }
    }

    /// Returns the scan start for the entry that contains `offset`, or `None` before the first entry.
    pub(crate) fn start_at(&self, offset: u64) -> Option<EntryStart> {
        match &self.positions {
            Positions::Exact(offsets) => {
                let at = offsets.partition_point(|start| *start <= offset).checked_sub(1)?;
                let at = offsets.partition_point(|start| *start < offsets[at]);
                Some(EntryStart { log_index: self.first_index + at as u64, offset: offsets[at] })
            }
            Positions::Anchors(anchors) => {
                let at = anchors.partition_point(|anchor| anchor.offset <= offset).checked_sub(1)?;
                Some(EntryStart { log_index: anchors[at].log_index, offset: anchors[at].offset })
            }
        }
    }

    /// Returns the start and the exclusive end of the smallest range around `offset` that is known without
    /// I/O. Returns `None` if no entry contains `offset`.
    pub(crate) fn range_at(&self, offset: u64) -> Option<(EntryStart, EntryStart)> {
        let start = self.start_at(offset).filter(|_| self.count > 0 && offset < self.end)?;
        let past_end = EntryStart { log_index: self.first_index + self.count, offset: self.end };
        let next = match &self.positions {
            Positions::Exact(offsets) => {
                let next = offsets.partition_point(|start| *start <= offset);
                let log_index = self.first_index + next as u64;
                offsets.get(next).map(|offset| EntryStart { log_index, offset: *offset })
            }
            Positions::Anchors(anchors) => {
                let after = anchors.partition_point(|anchor| anchor.offset <= offset);
                anchors
                    .get(after)
                    .map(|anchor| EntryStart { log_index: anchor.log_index, offset: anchor.offset })
            }
        };
        Some((start, next.unwrap_or(past_end)))
    }

    /// Whether the index has the offset of every entry.
    pub(crate) fn is_exact(&self) -> bool {
        matches!(self.positions, Positions::Exact(_))
    }

    /// Replaces the exact table with anchors, once the segment is complete.
    pub(crate) fn seal(&mut self) {
        let Positions::Exact(offsets) = &self.positions else { return };
        let mut anchors: Vec<Anchor> = Vec::new();
        for (position, offset) in offsets.iter().enumerate() {
            if anchors.last().is_none_or(|last| offset - last.offset >= ANCHOR_BYTES) {
                anchors.push(Anchor { log_index: self.first_index + position as u64, offset: *offset });
            }
        }
        self.positions = Positions::Anchors(anchors.into());
    }

    /// Returns a copy with an exact table, so that the segment can be appended to again.
    pub(crate) fn to_exact(&self, segment: &Segment) -> io::Result<Self> {
        if matches!(self.positions, Positions::Exact(_)) {
            return Ok(self.clone());
        }
        let Some(first) = self.first() else { return Ok(Self::new(self.end)) };
        let start = self.start_of(first.log_index);
        let mut index = Self::new(start.offset);
        while index.end < self.end {
            index.push(&read_header(segment, index.end)?);
        }
        Ok(index)
    }

    /// Drops the entries after `last_kept` from an exact table, and returns their offsets in order. If no
    /// entry remains, the next one goes to `end`.
    pub(crate) fn truncate(&mut self, last_kept: Option<u64>, end: u64) -> Vec<u64> {
        let Positions::Exact(offsets) = &mut self.positions else {
            panic!("call to_exact before truncating a sealed segment")
        };
        let kept = match last_kept {
            Some(last) if self.count > 0 && last >= self.first_index => {
                (last + 1 - self.first_index).min(self.count)
            }
            _ => 0,
        };
        let dropped = offsets.split_off(kept as usize);
        if let Some(first) = dropped.first() {
            self.end = if kept == 0 { end } else { *first };
        }
        self.count = kept;
        let first_index = self.first_index;
        self.terms.retain(|start| start.log_index < first_index + kept);
        dropped
    }
}

/// Reads the header at `offset`, where the index expects one.
pub(crate) fn read_header(segment: &Segment, offset: u64) -> io::Result<EntryHeader> {
    let mut bytes = [0; ENTRY_HEADER_BYTES];
    segment.read(offset, &mut bytes)?;
    let damaged = |error: &dyn std::fmt::Display| {
        io::Error::new(
            io::ErrorKind::InvalidData,
            format!("no entry header at commitlog offset {offset}: {error}"),
        )
    };
    let header = EntryHeader::parse(&bytes).map_err(|error| damaged(&error))?;
    if header.offset.0 == offset {
        Ok(header)
    } else {
        Err(damaged(&format_args!("the header names offset {}", header.offset)))
    }
}

/// The index of a sealed segment, as stored next to it.
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Sidecar {
    base: u64,
    first_index: u64,
    count: u64,
    end: u64,
    terms: Vec<LogPoint>,
    anchors: Vec<Anchor>,
}

impl Record for Sidecar {
    const KIND: u16 = 0x0104;
    const NAME: &'static str = "segment-index";
    const BYTES_MAX: usize = SIDECAR_BYTES_MAX;
}

/// The sidecar of the segment at `base`.
pub(crate) fn sidecar_path(dir: &Path, base: u64) -> PathBuf {
    dir.join(format!("{base:020}.index"))
}

/// Encodes the sidecar of a sealed segment. Write it only after the segment is durable, because an intact
/// sidecar is taken as proof of that. Returns `None` if it is too large; such a segment is scanned at every
/// startup.
pub(crate) fn encode_sidecar(base: u64, index: &SegmentIndex) -> Option<Vec<u8>> {
    let Positions::Anchors(anchors) = &index.positions else { panic!("only a sealed segment has a sidecar") };
    let sidecar = Sidecar {
        base,
        first_index: index.first_index,
        count: index.count,
        end: index.end,
        terms: index.terms.clone(),
        anchors: anchors.to_vec(),
    };
    codec::encode(&sidecar).ok()
}

/// Decodes a sidecar. Returns `None` if it is corrupt, empty, or belongs to another segment.
pub(crate) fn decode_sidecar(bytes: &[u8], base: u64) -> Option<SegmentIndex> {
    let sidecar: Sidecar = codec::decode(bytes).ok()?;
    let is_ours = sidecar.base == base;
    let has_entries = sidecar.count > 0 && !sidecar.terms.is_empty() && !sidecar.anchors.is_empty();
    (is_ours && has_entries).then_some(SegmentIndex {
        first_index: sidecar.first_index,
        count: sidecar.count,
        terms: sidecar.terms,
        end: sidecar.end,
        positions: Positions::Anchors(sidecar.anchors.into()),
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{CommitlogOffset, EntryKind};

    fn header(log_index: u64, term: u64, offset: u64, entry_bytes: u32) -> EntryHeader {
        EntryHeader {
            kind: EntryKind::Command,
            flags: 0,
            log_index,
            term,
            offset: CommitlogOffset(offset),
            unit_count: 0,
            payload_bytes: entry_bytes - 48,
            entry_bytes,
        }
    }

    fn filled(entries: u64) -> SegmentIndex {
        let mut index = SegmentIndex::new(4096);
        for n in 0..entries {
            index.push(&header(10 + n, 1 + n / 100, 4096 + n * 1000, 1000));
        }
        index
    }

    #[test]
    fn a_sealed_index_finds_an_anchor_before_each_entry_and_survives_its_sidecar() {
        let exact = filled(300);
        let mut sealed = exact.clone();
        sealed.seal();
        let read = decode_sidecar(&encode_sidecar(4096, &sealed).unwrap(), 4096).unwrap();
        for index in [&sealed, &read] {
            assert_eq!(
                (index.first(), index.last(), index.end()),
                (exact.first(), exact.last(), exact.end())
            );
            for n in 10..310 {
                let (start, place) = (index.start_of(n), exact.start_of(n));
                assert!(start.offset <= place.offset && place.offset - start.offset < ANCHOR_BYTES);
                assert_eq!(index.term_of(n), 1 + (n - 10) / 100);
            }
        }
        assert!(decode_sidecar(&encode_sidecar(4096, &sealed).unwrap(), 0).is_none());
    }

    #[test]
    fn hole_entries_share_one_range_until_repaired() {
        let mut index = SegmentIndex::new(4096);
        index.push(&header(10, 1, 4096, 1000));
        index.push_hole(LogPoint { term: 1, log_index: 11 }, 3, 5096, 8096);
        index.push(&header(14, 1, 8096, 1000));
        assert_eq!(index.known_bounds(10), (Some(4096), Some(5096)));
        assert_eq!((index.known_bounds(11), index.known_bounds(12)), ((Some(5096), None), (None, None)));
        assert_eq!(
            (index.known_bounds(13), index.known_bounds(14)),
            ((None, Some(8096)), (Some(8096), Some(9096)))
        );
        let range = index.range_at(7000).unwrap();
        assert_eq!((range.0.log_index, range.1.log_index), (11, 14));
        assert_eq!((range.0.offset, range.1.offset), (5096, 8096));
        for (n, offset) in [(11, 5096), (12, 6096), (13, 7096)] {
            index.set_offset(n, offset);
        }
        assert_eq!(index.known_bounds(12), (Some(6096), Some(7096)));
        assert_eq!(index.range_at(7000).unwrap().0.log_index, 12);
        index.seal();
        assert_eq!(
            (index.known_bounds(10), index.known_bounds(14)),
            ((Some(4096), None), (None, Some(9096)))
        );
    }

    #[test]
    fn sidecar_encoding_is_stable() {
        let sidecar = Sidecar {
            base: 4096,
            first_index: 10,
            count: 300,
            end: 304_096,
            terms: vec![LogPoint { term: 1, log_index: 10 }, LogPoint { term: 2, log_index: 110 }],
            anchors: vec![Anchor { log_index: 10, offset: 4096 }],
        };
        crate::testing::golden(&[sidecar], &[]);
    }

    #[test]
    fn truncated_index_equals_a_shorter_one() {
        for kept in 0..300_u64 {
            let mut index = filled(300);
            let dropped = index.truncate(kept.checked_sub(1).map(|last| 10 + last), 4096);
            let expected = filled(kept);
            assert_eq!(dropped.len() as u64, 300 - kept);
            assert_eq!(
                (index.last(), index.end(), index.terms()),
                (expected.last(), expected.end(), expected.terms())
            );
        }
    }
}
