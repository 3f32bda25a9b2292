//! The entry type of a consume queue.

use crate::CommitlogOffset;

/// A consume queue's pointer to one message in the commitlog.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct QueueUnit {
    /// The commitlog offset of the message.
    pub offset: CommitlogOffset,
    /// The message's size in bytes. It is 0 only for a gap.
    pub size: u32,
    /// The sign-extended Java hash of its tag, or 0 without a tag. For a scheduled message this holds the
    /// delivery time instead; see `protocol::message::Timing`.
    pub tag_hash: i64,
}

impl QueueUnit {
    /// A placeholder for a message that no node has any more. It cannot be read, but keeps the queue dense.
    pub(crate) fn lost(offset: CommitlogOffset) -> Self {
        Self { offset, size: LOST_BYTES, tag_hash: 0 }
    }

    /// Stands for a message that was deleted although its queue keeps earlier ones in the archive.
    pub(crate) fn gap(offset: CommitlogOffset) -> Self {
        Self { offset, size: GAP_BYTES, tag_hash: 0 }
    }

    /// Whether the message was deleted, so that consumers skip it.
    pub fn is_gap(&self) -> bool {
        self.size == GAP_BYTES
    }

    /// Whether the message is known to be lost.
    pub fn is_lost(&self) -> bool {
        self.size == LOST_BYTES
    }
}

/// The size that marks a lost message. No real message is this small.
const LOST_BYTES: u32 = 1;
/// A queue file cannot hold this size, so damage never looks like a gap.
const GAP_BYTES: u32 = 0;
