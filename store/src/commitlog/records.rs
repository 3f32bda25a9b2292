//! The metadata records that the log keeps in slot files next to its segments.

use std::io;

use serde::{Deserialize, Serialize};

use super::options::FlushMode;
use crate::LogPoint;
use crate::codec::{self, Record};
use crate::slot::{ATOMIC_BYTES_MAX, SlotFile};

/// The commit point and the durable end. It is written on each commit without a sync, so it may lag, but
/// never leads.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct EndsRecord {
    pub(super) committed: Option<LogPoint>,
    /// Everything below this offset was durable before the record was written, so a bad byte there is not a
    /// torn tail.
    pub(super) flushed: u64,
}

impl Record for EndsRecord {
    const KIND: u16 = 0x0101;
    const NAME: &'static str = "log-ends";
    const BYTES_MAX: usize = ATOMIC_BYTES_MAX;
}

/// The start of the log. It is synced before any segment is deleted.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct PurgeRecord {
    pub(super) purged: Option<LogPoint>,
    /// The offset of the first retained entry, or of the next entry if there is none.
    pub(super) min: u64,
    /// A reset is in progress: all segments are to be deleted, and the log restarts empty at `min`. Recovery
    /// repeats the reset if it finds this flag.
    pub(super) is_resetting: bool,
}

impl Record for PurgeRecord {
    const KIND: u16 = 0x0102;
    const NAME: &'static str = "log-purge";
    const BYTES_MAX: usize = ATOMIC_BYTES_MAX;
}

/// How the last process ran and ended. Always synced.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct RunRecord {
    pub(super) boot_id: String,
    /// The log was flushed and closed cleanly.
    pub(super) is_clean: bool,
    pub(super) is_async: bool,
    /// Acknowledged entries may be missing, and the node has not caught up with a leader since.
    pub(super) may_have_lost_data: bool,
    /// Recorded so that opening with a different segment size fails.
    pub(super) segment_bytes: u64,
}

impl Record for RunRecord {
    const KIND: u16 = 0x0103;
    const NAME: &'static str = "log-run";
    const BYTES_MAX: usize = ATOMIC_BYTES_MAX;
}

impl RunRecord {
    pub(super) fn at_startup(
        boot_id: String,
        flush: FlushMode,
        segment_bytes: u64,
        may_have_lost_data: bool,
    ) -> Self {
        let is_async = matches!(flush, FlushMode::Async { .. });
        Self { boot_id, is_clean: false, is_async, may_have_lost_data, segment_bytes }
    }
}

/// The possible commit point of a log that was truncated below it. See [`super::truncated_commit`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct TruncatedRecord {
    pub(super) committed: LogPoint,
}

impl Record for TruncatedRecord {
    const KIND: u16 = 0x0110;
    const NAME: &'static str = "log-truncated";
    const BYTES_MAX: usize = ATOMIC_BYTES_MAX;
}

/// Reads the record in a slot file. Returns `None` if none was ever written.
pub(super) fn read<R: Record>(slot: &SlotFile) -> io::Result<Option<R>> {
    if slot.value().is_empty() {
        return Ok(None);
    }
    Ok(Some(codec::decode(slot.value())?))
}

/// Writes the purge record to both slots, because an older record would refer to deleted segments.
pub(super) fn write_purge(slot: &mut SlotFile, record: &PurgeRecord, sync: bool) -> io::Result<()> {
    slot.write_both(&codec::encode(record)?, sync)
}

/// Replaces the record in a slot file.
pub(super) fn write<R: Record>(slot: &mut SlotFile, record: &R, sync: bool) -> io::Result<()> {
    slot.write(&codec::encode(record)?, sync)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::golden;

    #[test]
    fn record_encodings_are_stable() {
        let point = LogPoint { term: 3, log_index: 700 };
        golden(&[EndsRecord { committed: Some(point), flushed: 4096 }, EndsRecord::default()], &[]);
        golden(&[PurgeRecord { purged: Some(point), min: 1 << 30, is_resetting: true }], &[]);
        golden(&[TruncatedRecord { committed: point }], &[]);
        let async_flush = FlushMode::Async { interval_ms: 500 };
        golden(&[RunRecord::at_startup("a boot".into(), async_flush, 1 << 30, true)], &[]);
    }
}
