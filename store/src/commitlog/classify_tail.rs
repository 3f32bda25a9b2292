//! What lies behind the end of a log that is opened: nothing, a torn tail, or a hole in what was on disk.
//!
//! The one question is whether a write of ours can have left it, with nothing reported as durable in what is missing.

use std::path::PathBuf;

use platform::mutants::is_active;

use super::error::{OpenError, io_at};
use super::recover::{LogMetadata, ScannedLog};
use super::scan::{BadEntry, Leftover, SCAN_PAST_END_BYTES, first_intact_entry, scan_past_end};
use crate::segment::Segment;
use crate::{CommitlogOffset, LogPoint};

/// What lies behind the end of the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Tail {
    /// Nothing.
    Clean,
    /// What was never reported durable, damaged by a loss of power; up to this offset.
    Torn { until: u64 },
    /// What was on disk, and may have been acknowledged.
    Hole,
}

impl LogMetadata {
    /// Decides whether what is behind the end is a torn tail or a hole in what was on disk. In this order:
    /// 1. The end lies below what the log's own records prove: `ends` and the proof in the segments are written after a
    ///    sync of what they speak of, and taken back before `truncate_at` zeroes the first header. No crash: a hole.
    /// 2. Zeros and nothing behind them: `write_batch` has written nothing there, or all of it was taken back.
    /// 3. An intact later entry, and the page cache is as the last run left it: `write_batch` goes from front to back, and
    ///    `truncate_at` zeroes from the last header to the first, so a kill never leaves an entry behind a missing one: a
    ///    hole. After a loss of power a `write_batch` that was not synced may have left its later sectors alone.
    /// 4. The end lies below a checkpoint of our own, which had its name only after the log below it was synced: a hole.
    /// 5. All else is what a `write_batch` leaves that was cut short: a torn tail.
    pub(super) fn classify_tail(&self, scanned: &ScannedLog) -> Result<Tail, OpenError> {
        let ScannedLog { end, reason, .. } = scanned;
        let flushed = self.flushed(scanned.mark);
        if *end < flushed {
            return self.accept_hole(scanned, self.damaged_below(scanned, flushed));
        }
        let (leftover, later_segment) = self.scan_past_end(scanned)?;
        let is_clean = *reason == BadEntry::Blank && leftover.intact_count == 0 && later_segment.is_none();
        if is_clean {
            return Ok(Tail::Clean);
        }
        if let Some(later) = leftover.later.or(later_segment)
            && self.is_same_boot
        {
            let (path, at) = self.end_location(scanned);
            let (offset, reason) = (CommitlogOffset(*end), reason.clone());
            return self
                .accept_hole(scanned, OpenError::DamagedBeforeLater { path, at, offset, later, reason });
        }
        if *end < self.checkpointed {
            return self.accept_hole(scanned, self.damaged_below(scanned, self.checkpointed));
        }
        Ok(Tail::Torn { until: leftover.end })
    }

    /// What may have been acknowledged is missing: others have it, or nobody may go on.
    fn accept_hole(&self, scanned: &ScannedLog, error: OpenError) -> Result<Tail, OpenError> {
        if is_active("hole-is-torn") {
            let (leftover, _) = self.scan_past_end(scanned)?;
            return Ok(Tail::Torn { until: leftover.end });
        }
        if !self.has_peers {
            return Err(error);
        }
        tracing::error!(
            last = ?scanned.last, end = scanned.end, %error,
            "the log is damaged: it is cut there, and what follows is fetched again from the other nodes"
        );
        Ok(Tail::Hole)
    }

    fn damaged_below(&self, scanned: &ScannedLog, flushed: u64) -> OpenError {
        let (path, at) = self.end_location(scanned);
        OpenError::DamagedBelowFlushed {
            path,
            at,
            offset: CommitlogOffset(scanned.end),
            flushed: CommitlogOffset(flushed),
            reason: scanned.reason.clone(),
        }
    }

    /// The file in which the log ends, and where in it.
    pub(super) fn end_location(&self, scanned: &ScannedLog) -> (PathBuf, u64) {
        let end = scanned.end;
        let path = scanned.segments.last().map_or_else(
            || Segment::path_in(&self.dir, end - end % self.segment_bytes),
            |part| part.segment.path().to_path_buf(),
        );
        (path, end % self.segment_bytes)
    }

    /// What lies behind the end, in its segment and in later ones.
    fn scan_past_end(&self, scanned: &ScannedLog) -> Result<(Leftover, Option<LogPoint>), OpenError> {
        let bytes_max = if self.is_same_boot { SCAN_PAST_END_BYTES } else { u64::MAX };
        let leftover = match scanned.segments.last() {
            Some(part) => scan_past_end(&part.segment, scanned.end, bytes_max, scanned.last)
                .map_err(io_at(part.segment.path()))?,
            None => Leftover { end: scanned.end, ..Leftover::default() },
        };
        for base in &scanned.later_segments {
            let segment = self.open_segment(*base)?;
            if let Some(later) = first_intact_entry(&segment, scanned.last).map_err(io_at(segment.path()))? {
                return Ok((leftover, Some(later)));
            }
        }
        Ok((leftover, None))
    }
}
