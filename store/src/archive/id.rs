//! The identity of a part, which is also its file name and its row in the tables.

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::CommitlogOffset;

/// Far above the size of any part. Positions within a part fit into 32 bits.
pub(super) const PART_BYTES_MAX: u64 = 1 << 31;

/// Names one part. Ids sort in log order.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct PartId {
    /// The start of the commitlog range that its messages come from.
    pub from: CommitlogOffset,
    /// The end of that range, exclusive.
    pub to: CommitlogOffset,
    /// The only version of the archive table that can add it.
    pub version: u64,
    /// The length of its file.
    pub bytes: u64,
    /// The checksum of its contents, which seeds that of each page.
    pub crc32c: u32,
}

impl PartId {
    /// The directory of the parts within a group's prefix in a bucket.
    pub const OBJECT_DIR: &str = "parts";

    /// Its name in a bucket.
    pub fn object_name(&self) -> String {
        format!("{}/{self}", Self::OBJECT_DIR)
    }

    /// The inverse of [`Self::object_name`].
    pub fn parse_object_name(name: &str) -> Option<Self> {
        Self::parse(name.strip_prefix(Self::OBJECT_DIR)?.strip_prefix('/')?)
    }

    /// Parses a file name.
    pub fn parse(name: &str) -> Option<Self> {
        let mut fields = name.strip_suffix(".part")?.split('-');
        let mut next = |radix| u64::from_str_radix(fields.next()?, radix).ok();
        let (from, to) = (CommitlogOffset(next(10)?), CommitlogOffset(next(10)?));
        let id = Self { from, to, version: next(10)?, bytes: next(10)?, crc32c: next(16)? as u32 };
        (from < to && id.bytes <= PART_BYTES_MAX && id.to_string() == name).then_some(id)
    }

    /// Whether `offset` is in its range.
    pub fn covers(&self, offset: CommitlogOffset) -> bool {
        (self.from..self.to).contains(&offset)
    }

    /// Sorts before every part that starts at `from` or later.
    pub(super) fn lowest_from(from: CommitlogOffset) -> Self {
        Self { from, ..Self::default() }
    }
}

impl fmt::Display for PartId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { from, to, version, bytes, crc32c } = self;
        write!(f, "{from:020}-{to}-{version}-{bytes}-{crc32c:08x}.part")
    }
}
