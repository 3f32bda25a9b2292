//! The layout of entries that are written ahead of a log whose own offsets are fixed.

use super::layout::{ENTRY_HEADER_BYTES, entry_bytes_for, entry_offset};
use crate::CommitlogOffset;

const PADDING_BYTES_MAX: u64 = 1 << 20;

/// Where some entries must start, so that the entry after them is placed at a given segment boundary.
#[derive(Debug)]
pub struct PrefixLayout {
    /// The offset of the first entry.
    pub start: CommitlogOffset,
    /// The payload sizes of the blank entries that have to follow them.
    pub padding: Vec<usize>,
}

impl PrefixLayout {
    /// Lays out entries with these payload sizes before `boundary`. Returns `None` if they do not fit above offset 0.
    pub fn new(payloads: &[u32], boundary: CommitlogOffset, segment_bytes: u64) -> Option<Self> {
        let sizes = payloads.iter().map(|bytes| entry_bytes_for((*bytes).into()));
        let start = sizes.clone().try_rfold(boundary.0, |next, bytes| {
            let room = next % segment_bytes;
            next.checked_sub(if bytes <= room { bytes } else { room + bytes })
        })?;
        let mut end = sizes.fold(start, |end, bytes| entry_offset(end, bytes, segment_bytes) + bytes);
        let mut padding = Vec::new();
        while end < boundary.0 {
            let bytes = (segment_bytes - end % segment_bytes).min(PADDING_BYTES_MAX);
            padding.extend((bytes as usize).checked_sub(ENTRY_HEADER_BYTES));
            end += bytes;
        }
        (start > 0).then_some(Self { start: CommitlogOffset(start), padding })
    }
}

#[cfg(test)]
mod tests {
    use rand::rngs::StdRng;
    use rand::{Rng, SeedableRng};

    use super::*;

    #[test]
    fn the_next_entry_lands_on_the_boundary() {
        let (mut rng, boundary) = (StdRng::seed_from_u64(crate::testing::seed(1)), 64 * 4_096);
        for count in (1..64).cycle().take(1_000) {
            let payloads: Vec<u32> = (0..count).map(|_| rng.random_range(0..=4_048)).collect();
            let layout = PrefixLayout::new(&payloads, CommitlogOffset(boundary), 4_096).unwrap();
            let padding = layout.padding.iter().map(|bytes| *bytes as u64);
            let sizes = payloads.into_iter().map(u64::from).chain(padding).map(entry_bytes_for);
            let end = sizes.fold(layout.start.0, |end, bytes| entry_offset(end, bytes, 4_096) + bytes);
            assert_eq!(entry_offset(end, entry_bytes_for(0), 4_096), boundary);
        }
    }
}
