//! One unit of a consume queue.

use crate::CommitlogOffset;

/// Where one message lies.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct QueueUnit {
    /// Where the message unit begins.
    pub offset: CommitlogOffset,
    /// Its size in bytes, never 0.
    pub size: u32,
    /// Hash of its tag as Java computes it, sign-extended; 0 without a tag. Of a message with a time of delivery it is that:
    /// see `protocol::message::Timing`.
    pub tag_hash: i64,
}

impl QueueUnit {
    /// Of a message that no node has any more: it cannot be read, and is in nobody's way.
    pub(crate) fn lost(offset: CommitlogOffset) -> Self {
        Self { offset, size: LOST_BYTES, tag_hash: 0 }
    }

    /// Whether the message is known to be lost.
    pub fn is_lost(&self) -> bool {
        self.size == LOST_BYTES
    }
}

/// No message is that short.
const LOST_BYTES: u32 = 1;
