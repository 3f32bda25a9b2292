//! The stored form of light queues. A message lists their names in one property, and its offsets in them in another.
//!
//! The offsets have a fixed width, so that the leader can fill them in after it has encoded the message.

use std::ops::Range;

use protocol::message::MessageView;
use protocol::message::properties::{INNER_MULTI_DISPATCH, INNER_MULTI_QUEUE_OFFSET};
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};

use crate::CommitlogOffset;
use crate::commitlog::layout::u64_at;

/// The width of an offset. Any such number fits into a Java `long`.
pub const OFFSET_DIGITS: usize = 18;
/// The most messages that one lookup returns.
pub(crate) const MATCHES_MAX: usize = 64;

/// The first half of a name's SHA-256.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct NameHash([u8; 16]);

impl NameHash {
    /// Hashes the name of a light queue or of a consumer group.
    pub fn of(name: &str) -> Self {
        let digest = Sha256::digest(name);
        Self(std::array::from_fn(|at| digest[at]))
    }

    /// Its form in the indexes, where it sorts after the hashes of all keys.
    pub(crate) fn index_key(self) -> u64 {
        u64_at(&self.0, 0) | (1 << 63) | (1 << 32)
    }
}

/// The result of one lookup, which covers only the start of the requested range.
#[derive(Debug, PartialEq, Eq)]
pub struct Matches {
    /// The messages that may be in the light queue, oldest first.
    pub offsets: Vec<CommitlogOffset>,
    /// There are no others below this offset.
    pub end: CommitlogOffset,
}

impl Matches {
    /// Takes the first of the ascending `offsets` that lie in `range`.
    pub(crate) fn within(
        range: Range<CommitlogOffset>,
        offsets: impl IntoIterator<Item = CommitlogOffset>,
    ) -> Self {
        let mut offsets: Vec<_> =
            offsets.into_iter().filter(|offset| range.contains(offset)).take(MATCHES_MAX).collect();
        let end = offsets.get(MATCHES_MAX - 1).map_or(range.end, |last| last.plus(1));
        offsets.dedup();
        Self { offsets, end }
    }
}

/// The names and the offsets in a message's properties. A copy, such as a retry, has them too.
pub fn listed_offsets<'v>(view: &'v MessageView<'_>) -> Vec<(&'v str, u64)> {
    let read = || {
        let offsets = view.property(INNER_MULTI_QUEUE_OFFSET)?.split(',');
        let names = view.property(INNER_MULTI_DISPATCH)?.split(',');
        let parse = |digits: &str| digits.parse().ok().filter(|_| digits.len() == OFFSET_DIGITS);
        let pairs = (names.clone().count() == offsets.clone().count()).then_some(names.zip(offsets))?;
        pairs.map(|(name, digits)| Some((name, parse(digits)?))).collect::<Option<_>>()
    };
    read().unwrap_or_default()
}

/// The value of the property with these offsets.
pub fn format_offsets(offsets: &[u64]) -> String {
    offsets.iter().map(|offset| format!("{offset:0OFFSET_DIGITS$}")).collect::<Vec<_>>().join(",")
}

pub(crate) fn index_keys_of(view: &MessageView<'_>) -> Vec<u64> {
    listed_offsets(view).into_iter().map(|(name, _)| NameHash::of(name).index_key()).collect()
}
