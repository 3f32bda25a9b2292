//! The manifest, which lists the files of a backup.

use std::fmt;
use std::ops::Range;
use std::path::{Path, PathBuf};

use protocol::message;
use serde::{Deserialize, Serialize};

use crate::codec::{CodecError, Record};
use crate::commitlog::layout::{CRC_AT, entry_offset, u32_at};
use crate::{CommitlogOffset, LogPoint, StoredEntry};

pub(super) const LOG_DIR: &str = "log";
pub(super) const CHECKPOINT_DIR: &str = "checkpoints";

/// No index, offset or length comes near this, so sums of them cannot overflow.
const NUMBER_MAX: u64 = 1 << 60;
const SEGMENT_BYTES: std::ops::RangeInclusive<u64> = 4096..=2 << 30;

/// The group that a backup was taken from. It also has a file of its own, from which a lost manifest is rebuilt.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct GroupInfo {
    /// The group's name, `dLegerGroup`.
    pub name: String,
    /// Its `brokerName`.
    pub broker_name: String,
    /// Its random id.
    pub id: u128,
    /// The segment size, which a restored group must keep.
    pub segment_bytes: u64,
    /// The highest feature level that the backup's entries and checkpoints may need.
    pub feature_level: u16,
}

impl Record for GroupInfo {
    const KIND: u16 = 0x010c;
    const NAME: &'static str = "backup-group";
    const BYTES_MAX: usize = 64 << 10;
}

impl fmt::Display for GroupInfo {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} (group id {:032x})", self.broker_name.escape_debug(), self.id)
    }
}

/// A file of consecutive entries from one segment, without its filler and trailer. It is never empty.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SegmentCopy {
    /// The commitlog offset of the first entry. It is the segment's start, unless a chain begins within it.
    pub offset: CommitlogOffset,
    /// The length of the entries. The file can be longer while it is being extended.
    pub bytes: u64,
    /// The checksum of those bytes.
    pub crc32c: u32,
    /// The first entry.
    pub first: LogPoint,
    /// The last entry.
    pub last: LogPoint,
    /// The last entry's own checksum, which shows whether a node has the same history.
    pub last_crc32c: u32,
    /// The store times of the first and the last message, if there are any.
    pub stored_ms: Option<(u64, u64)>,
    /// The latest time at which the group's log is known to have ended in this file.
    pub caught_up_ms: Option<u64>,
}

impl SegmentCopy {
    pub(super) fn starting_with(entry: &StoredEntry) -> Self {
        let (offset, first) = (entry.header.offset, entry.header.point());
        let mut copy = Self {
            offset,
            bytes: 0,
            crc32c: 0,
            first,
            last: first,
            last_crc32c: 0,
            stored_ms: None,
            caught_up_ms: None,
        };
        copy.push(entry);
        copy
    }

    /// Accounts for one more entry at the end.
    pub(super) fn push(&mut self, entry: &StoredEntry) {
        self.bytes += entry.bytes.len() as u64;
        self.crc32c = crc32c::crc32c_append(self.crc32c, &entry.bytes);
        self.last = entry.header.point();
        self.last_crc32c = u32_at(&entry.bytes, CRC_AT);
        if let Some((first_ms, last_ms)) = stored_times(entry) {
            self.stored_ms = Some((self.stored_ms.map_or(first_ms, |(first_ms, _)| first_ms), last_ms));
        }
    }

    /// Whether `entry` is the next one of the same log, in this segment or the following one.
    pub(super) fn is_followed_by(&self, entry: &StoredEntry, segment_bytes: u64) -> bool {
        let header = &entry.header;
        self.last.log_index.checked_add(1) == Some(header.log_index)
            && header.term >= self.last.term
            && header.offset.0 == entry_offset(self.end().0, header.entry_bytes.into(), segment_bytes)
    }

    /// Whether `entry` is this file's last one.
    pub fn ends_with(&self, entry: &StoredEntry) -> bool {
        entry.header.point() == self.last && u32_at(&entry.bytes, CRC_AT) == self.last_crc32c
    }

    /// The commitlog offset just past the last entry.
    pub fn end(&self) -> CommitlogOffset {
        self.offset.plus(self.bytes)
    }

    /// The file's path in the backup directory `dir`.
    pub fn path_in(&self, dir: &Path) -> PathBuf {
        dir.join(LOG_DIR).join(format!("{:020}", self.offset.0))
    }

    pub(super) fn is_valid(&self, segment_bytes: u64) -> bool {
        self.offset.0 < NUMBER_MAX
            && (1..=segment_bytes - self.offset.0 % segment_bytes).contains(&self.bytes)
            && self.first.log_index <= self.last.log_index
            && self.last.log_index < NUMBER_MAX
    }

    /// Whether `next` comes later in the log, without overlap.
    pub(super) fn precedes(&self, next: &Self) -> bool {
        self.end() <= next.offset && self.last.log_index < next.first.log_index
    }
}

/// An unchanged copy of a node's checkpoint file.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CheckpointCopy {
    /// The last entry that the checkpoint covers.
    pub last: LogPoint,
    /// The offset at which the log continues after that entry.
    pub next_offset: CommitlogOffset,
    /// The store time of the newest message up to that entry, if there is one.
    pub stored_ms: Option<u64>,
    /// The file's length.
    pub bytes: u64,
    /// The file's checksum.
    pub crc32c: u32,
}

impl CheckpointCopy {
    /// The file's path in the backup directory `dir`.
    pub fn path_in(&self, dir: &Path) -> PathBuf {
        dir.join(CHECKPOINT_DIR).join(format!("{:020}", self.last.log_index))
    }

    pub(super) fn is_valid(&self) -> bool {
        self.last.log_index < NUMBER_MAX && self.bytes < NUMBER_MAX
    }
}

/// The group's log start at some time. A restore to a later time needs nothing below it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LogStartSeen {
    /// When the log start was first seen at this offset.
    pub at_ms: u64,
    /// The log start.
    pub offset: CommitlogOffset,
}

/// The contents of a backup. [`Manifest::chains`] tells which parts can be restored.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Manifest {
    /// The group that the backup was taken from.
    pub group: GroupInfo,
    /// Entries below this index were pruned on purpose, and are not copied again.
    pub pruned_below: u64,
    /// The log files, oldest first. There may be gaps between them.
    pub segments: Vec<SegmentCopy>,
    /// The checkpoints, oldest first.
    pub checkpoints: Vec<CheckpointCopy>,
    /// How the group's log start has moved, oldest first.
    pub log_starts: Vec<LogStartSeen>,
}

impl Record for Manifest {
    const KIND: u16 = 0x010d;
    const NAME: &'static str = "backup-manifest";
    const BYTES_MAX: usize = 256 << 20;
}

impl Manifest {
    /// The manifest of a backup that has no files yet.
    pub fn empty(group: GroupInfo) -> Self {
        Self { group, pruned_below: 0, segments: Vec::new(), checkpoints: Vec::new(), log_starts: Vec::new() }
    }

    /// The total length of the listed files.
    pub fn bytes(&self) -> u64 {
        let segments = self.segments.iter().map(|segment| segment.bytes);
        segments.chain(self.checkpoints.iter().map(|copy| copy.bytes)).fold(0, u64::saturating_add)
    }

    /// The checkpoint that was taken right after the entry `log_index`.
    pub fn checkpoint_at(&self, log_index: u64) -> Option<&CheckpointCopy> {
        let found = self.checkpoints.binary_search_by_key(&log_index, |copy| copy.last.log_index);
        found.ok().map(|at| &self.checkpoints[at])
    }

    /// The first range of log indexes at or after `from` that the backup lacks. The range after the last file
    /// ends at `u64::MAX`.
    pub fn first_missing(&self, from: u64) -> Range<u64> {
        let mut start = from.max(self.pruned_below);
        let skipped = self.segments.partition_point(|segment| segment.last.log_index < start);
        for segment in &self.segments[skipped..] {
            if segment.first.log_index > start {
                return start..segment.first.log_index;
            }
            start = segment.last.log_index + 1;
        }
        start..u64::MAX
    }

    /// Checks the invariants that the rest of this module relies on.
    pub(super) fn validate(&self) -> Result<(), CodecError> {
        let segment_bytes = self.group.segment_bytes;
        let checks: [(&str, &dyn Fn() -> bool); 4] = [
            ("invalid segment size", &|| SEGMENT_BYTES.contains(&segment_bytes)),
            ("invalid log file", &|| self.segments.iter().all(|segment| segment.is_valid(segment_bytes))),
            ("overlapping log files", &|| self.segments.is_sorted_by(SegmentCopy::precedes)),
            ("invalid checkpoints", &|| {
                self.checkpoints.iter().all(CheckpointCopy::is_valid)
                    && self.checkpoints.is_sorted_by(|one, next| one.last.log_index < next.last.log_index)
            }),
        ];
        match checks.iter().find(|(_, holds)| !holds()) {
            Some((reason, _)) => Err(CodecError::content::<Self>(reason)),
            None => Ok(()),
        }
    }
}

/// The store times of the first and the last message of an entry, or `None` if it has no messages.
pub fn stored_times(entry: &StoredEntry) -> Option<(u64, u64)> {
    let units = entry.units().ok()?;
    let mut units = message::walk(&units).map_while(Result::ok);
    let first = units.next()?;
    let time = |unit| Some(message::parse(unit).ok()?.store_timestamp_ms as u64);
    Some((time(first)?, time(units.last().unwrap_or(first))?))
}
