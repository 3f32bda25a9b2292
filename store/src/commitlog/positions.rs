//! What the log says of its places: how far it has come, where an entry or a segment lies, what is in a stretch of it.

use bytes::Bytes;

use crate::{CommitlogOffset, LogPoint};

/// How far the log has come. Every end is exclusive: the offset of the next byte.
///
/// Invariants: `min <= committed <= appended`, `flushed <= appended`. Neither of `flushed` and `committed`
/// bounds the other: a quorum of other nodes can commit what this node still buffers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LogEnds {
    /// Where the first entry that is not purged begins, or would begin.
    pub min: CommitlogOffset,
    /// Below it everything is on disk.
    pub flushed: CommitlogOffset,
    /// Below it nothing ever changes again.
    pub committed: CommitlogOffset,
    /// Where the next entry goes, or the segment that it no longer fits ends.
    pub appended: CommitlogOffset,
}

/// Where one entry lies.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct EntryPosition {
    /// Term and index of the entry.
    pub point: LogPoint,
    /// Where its header begins.
    pub offset: CommitlogOffset,
    /// Header, payload and pad.
    pub entry_bytes: u32,
}

/// One segment, as retention sees it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SegmentInfo {
    /// Where the segment begins.
    pub base: CommitlogOffset,
    /// Its first and last entry.
    pub first: LogPoint,
    /// Its last entry. A purge up to here frees the segment, unless it is the one being written.
    pub last: LogPoint,
    /// Where its last entry ends.
    pub end: CommitlogOffset,
    /// Whether later entries go elsewhere.
    pub is_sealed: bool,
}

/// Stored entries one after the other, as they go over the wire.
#[derive(Clone, Debug)]
pub struct EncodedEntries {
    /// The entries' bytes without anything between them.
    pub bytes: Bytes,
    /// The last entry in it.
    pub last: LogPoint,
    /// How many entries it has; never 0.
    pub entries: u32,
}

/// A fingerprint of a stretch of log, equal on all nodes that hold the same bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Digest {
    /// The first entry's index.
    pub first_index: u64,
    /// The last entry's index.
    pub last_index: u64,
    /// Where the first entry begins.
    pub first_offset: CommitlogOffset,
    /// Where the last entry ends.
    pub end_offset: CommitlogOffset,
    /// crc32c over all entries, headers included.
    pub crc32c: u32,
}
