//! Reading a queue's message from the log or, once its segment is gone, from the archive.

use std::io;

use bytes::Bytes;

use crate::commitlog::{LogReader, ReadError};
use crate::consume_queue::ConsumeQueue;
use crate::{QueueOffset, QueueUnit};

/// A stored message, by where it was read.
pub enum QueueMessage {
    /// The checksum of its entry has yet to be verified.
    Logged(Bytes),
    /// It is verified.
    Archived(Bytes),
}

impl QueueMessage {
    /// Reads the message at offset `at` of `queue`, whose unit is `unit`.
    ///
    /// # Errors
    /// [`ReadError::Purged`] if it is deleted, and any other error if it is unavailable.
    pub fn read(
        queue: &ConsumeQueue,
        log: &LogReader,
        at: QueueOffset,
        unit: &QueueUnit,
    ) -> Result<Self, ReadError> {
        let logged = log.slice(unit.offset, unit.size).map(Self::Logged);
        let is_gone = unit.is_gap() || matches!(logged, Err(ReadError::Purged { .. }));
        let Some((_, archive)) = is_gone.then(|| queue.archive_of(at)).flatten() else { return logged };
        let stored = archive.message((queue.topic(), queue.queue_id()), at.0).map_err(ReadError::Archive)?;
        stored
            .map(Self::Archived)
            .ok_or_else(|| ReadError::Archive(io::Error::other("no node has the message")))
    }

    /// The message.
    pub fn bytes(&self) -> &Bytes {
        let (Self::Logged(bytes) | Self::Archived(bytes)) = self;
        bytes
    }
}
