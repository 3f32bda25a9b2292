//! Zero-filling the active segment ahead of small appends.
//!
//! ext4 and XFS mark preallocated blocks as unwritten. The first write to one changes the file's extent map,
//! so its sync must wait for the data and then for the metadata or the journal. Writing zeros ahead of the
//! tail pays for that once per chunk instead of once per sync.
//!
//! Recovery cannot tell the difference, since an unwritten block reads as zeros too. Only the log's writer
//! fills, so the zeros can never land on an entry.

use std::ops::Range;

/// The zeros extend to a multiple of this. The sync that follows has to write them, so it is small.
const CHUNK_BYTES: u64 = 256 << 10;
/// Zero-filling writes every block twice, which only pays while appends are smaller than this on average.
/// They grow when the disk runs short of bandwidth, so it also stops then.
const APPEND_BYTES_MAX: u64 = 48 << 10;

/// Decides where to write zeros.
#[derive(Debug, Default)]
pub(super) struct ZeroFill {
    /// The commitlog offset at which the last zeros end.
    filled_end: u64,
    /// A moving average of the size of an append.
    mean_append_bytes: u64,
}

impl ZeroFill {
    /// Records an append, and returns the range to fill after it, if any. `limit` is the end of its segment.
    pub(super) fn after_append(&mut self, appended: Range<u64>, limit: u64) -> Option<Range<u64>> {
        self.mean_append_bytes = (7 * self.mean_append_bytes + (appended.end - appended.start)) / 8;
        if appended.end <= self.filled_end || self.mean_append_bytes >= APPEND_BYTES_MAX {
            return None;
        }
        self.filled_end = appended.end.next_multiple_of(CHUNK_BYTES).min(limit);
        Some(appended.end..self.filled_end).filter(|range| !range.is_empty())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Appends `count` times, and returns the filled ranges.
    fn append(fill: &mut ZeroFill, end: &mut u64, count: u64, bytes: u64) -> Vec<Range<u64>> {
        let filled = (0..count).filter_map(|_| {
            *end += bytes;
            fill.after_append(*end - bytes..*end, u64::MAX)
        });
        filled.collect()
    }

    #[test]
    fn each_chunk_is_filled_once_from_the_tail() {
        let count = CHUNK_BYTES / 1_000 + 1;
        let filled = append(&mut ZeroFill::default(), &mut 0, count + 10, 1_000);
        assert_eq!(filled, [1_000..CHUNK_BYTES, count * 1_000..2 * CHUNK_BYTES]);
    }

    #[test]
    fn zeros_stay_within_the_segment() {
        assert_eq!(ZeroFill::default().after_append(0..1_000, 4_096), Some(1_000..4_096));
        assert_eq!(ZeroFill::default().after_append(1_000..4_096, 4_096), None);
    }

    #[test]
    fn filling_pauses_while_appends_are_large() {
        let (mut fill, mut end) = (ZeroFill::default(), 0);
        append(&mut fill, &mut end, 8, 2 * APPEND_BYTES_MAX);
        assert_eq!(append(&mut fill, &mut end, 100, 2 * APPEND_BYTES_MAX), []);
        assert_ne!(append(&mut fill, &mut end, 16, 1_000), []);
    }
}
