//! Value types that describe the log: its bounds, entry and segment positions, and digests.

use bytes::Bytes;

use crate::{CommitlogOffset, LogPoint};

/// The bounds of the log. Every end is exclusive.
///
/// Invariants: `min <= committed <= appended` and `flushed <= appended`. `flushed` and `committed` are not
/// ordered, because a quorum of other nodes can commit entries that this node has not flushed yet.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LogEnds {
    /// The offset of the first retained entry, or of the next entry if there is none.
    pub min: CommitlogOffset,
    /// Everything below this offset is durable.
    pub flushed: CommitlogOffset,
    /// Everything below this offset is committed and never changes.
    pub committed: CommitlogOffset,
    /// The end of the last entry. The next entry goes here if it fits in the segment.
    pub appended: CommitlogOffset,
}

/// The position of an entry in the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct EntryPosition {
    /// Term and index of the entry.
    pub point: LogPoint,
    /// The offset of its header.
    pub offset: CommitlogOffset,
    /// The total size of header, payload and padding.
    pub entry_bytes: u32,
}

/// A summary of one segment, for retention.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SegmentInfo {
    /// The segment's start offset.
    pub base: CommitlogOffset,
    /// The segment's first entry.
    pub first: LogPoint,
    /// Its last entry. Purging up to here frees the segment, unless it is the active one.
    pub last: LogPoint,
    /// The end offset of the segment's last entry.
    pub end: CommitlogOffset,
    /// Whether the log has rolled past this segment.
    pub is_sealed: bool,
}

/// Consecutive entries in their stored form, ready to be replicated.
#[derive(Clone, Debug)]
pub struct EncodedEntries {
    /// The concatenated entries.
    pub bytes: Bytes,
    /// The last entry in `bytes`.
    pub last: LogPoint,
    /// The number of entries; never 0.
    pub entries: u32,
}

/// A checksum of a range of the log, for comparing replicas.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Digest {
    /// The first entry's index.
    pub first_index: u64,
    /// The last entry's index.
    pub last_index: u64,
    /// The offset of the first entry.
    pub first_offset: CommitlogOffset,
    /// The offset just past the last entry.
    pub end_offset: CommitlogOffset,
    /// crc32c over all entries, headers included.
    pub crc32c: u32,
}
