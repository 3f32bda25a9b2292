//! Entries of the commitlog, their checksums tested. Nothing waits here: a damaged entry is an answer.

use std::io;
use std::ops::{Bound, Range, RangeBounds};

use store::{EntryKind, LogReader, StoredEntry};

use crate::types::{Entry, decode_membership};

/// What is read at once to be applied.
pub(crate) const APPLY_BYTES: u64 = 4 << 20;

/// Whose checksums are tested.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Test {
    All,
    /// But for messages that are damaged on every node: they are taken in if what is left of them allows it.
    ToApply,
    /// Of entries that may have come from the disk.
    Old,
}

/// A reader of the commitlog that tests what it reads.
#[derive(Clone)]
pub(crate) struct TestedLog(pub(crate) LogReader);

impl TestedLog {
    /// The log index of the first damaged entry in `range`: in full segments only a reader finds it.
    pub(crate) fn first_unreadable(&self, range: &impl RangeBounds<u64>) -> io::Result<Option<u64>> {
        let mut range = self.existing(range);
        while !range.is_empty() {
            match self.read(range.clone(), APPLY_BYTES, Test::All)? {
                Ok(read) if read.is_empty() => break,
                Ok(read) => range.start += read.len() as u64,
                Err(damaged) => return Ok(Some(damaged)),
            }
        }
        Ok(None)
    }

    /// The part of `range` that exists, as a half-open range.
    fn existing(&self, range: &impl RangeBounds<u64>) -> Range<u64> {
        let reader = &self.0;
        let (Some(first), Some(last)) = (reader.first_index(), reader.last()) else { return 0..0 };
        let (start, end) = bounds(range);
        start.max(first)..end.min(last.log_index + 1)
    }

    /// The same, where all of `range` exists.
    fn read(&self, range: Range<u64>, bytes_max: u64, test: Test) -> io::Result<Result<Vec<Entry>, u64>> {
        let reader = &self.0;
        let first = range.start;
        let recent =
            if test == Test::All { Vec::new() } else { reader.recent_entries(range.clone(), bytes_max) };
        if !recent.is_empty() {
            return Ok(Ok(recent.into_iter().map(Entry::from).collect()));
        }
        let mut entries = match reader.entries(range, bytes_max) {
            Ok(entries) => entries,
            Err(error) if error.is_damage() => return Ok(Err(first)),
            Err(error) => return Err(io::Error::other(error)),
        };
        let old_end = reader.old_end();
        let is_tested = |entry: &StoredEntry| match test {
            Test::All => true,
            Test::ToApply => entry.head.kind != EntryKind::Units || !reader.is_lost(entry.head.log_index),
            Test::Old => entry.head.offset < old_end || entry.head.kind == EntryKind::Membership,
        };
        let tested = entries.iter().enumerate().filter(|(_, entry)| is_tested(entry));
        let damaged = tested.into_iter().find_map(|(at, entry)| Some((at, entry.verify().err()?)));
        let is_cut = damaged.is_some();
        if let Some((at, error)) = damaged {
            reader.note_damage(entries[at].head.offset, &error.to_string());
            entries.truncate(at);
        }
        for entry in entries.iter().filter(|entry| entry.head.kind == EntryKind::Membership) {
            // raft takes it for granted that it can be read; a newer build may have written it.
            decode_membership(&entry.payload())
                .map_err(|error| io::Error::other(format!("entry {}: {error}", entry.head.log_index)))?;
        }
        let is_damaged = entries.is_empty() && is_cut;
        Ok(if is_damaged { Err(first) } else { Ok(entries.into_iter().map(Entry::from).collect()) })
    }

    /// The entries of what exists of `range`, until `bytes_max` or the first damaged one; `Err` with its index if that is the
    /// first one already.
    pub(crate) fn read_existing(
        &self,
        range: &impl RangeBounds<u64>,
        bytes_max: u64,
        test: Test,
    ) -> io::Result<Result<Vec<Entry>, u64>> {
        let existing = self.existing(range);
        if existing.is_empty() { Ok(Ok(Vec::new())) } else { self.read(existing, bytes_max, test) }
    }

    /// All entries of `range`, a place alone for each that is damaged: before raft runs, when nobody mends.
    pub(crate) fn read_at_start(&self, range: &impl RangeBounds<u64>) -> io::Result<Vec<Entry>> {
        let range = self.existing(range);
        let mut entries: Vec<Entry> = Vec::new();
        let mut next = range.start;
        while next < range.end {
            match self.read(next..range.end, APPLY_BYTES, Test::All)? {
                Ok(read) if read.is_empty() => break,
                Ok(read) => {
                    next += read.len() as u64;
                    entries.extend(read);
                }
                Err(damaged) => {
                    let point = self.0.point(damaged);
                    entries.extend(point.map(Entry::unread));
                    next = damaged + 1;
                }
            }
        }
        Ok(entries)
    }
}

/// As a half-open range.
pub(crate) fn bounds(range: &impl RangeBounds<u64>) -> (u64, u64) {
    let start = match range.start_bound() {
        Bound::Included(start) => *start,
        Bound::Excluded(before) => before + 1,
        Bound::Unbounded => 0,
    };
    let end = match range.end_bound() {
        Bound::Included(last) => last.saturating_add(1),
        Bound::Excluded(end) => *end,
        Bound::Unbounded => u64::MAX,
    };
    (start, end)
}
