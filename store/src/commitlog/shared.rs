//! What the log's owner, its readers and its helpers see in common.

use std::collections::{BTreeMap, VecDeque};
use std::io;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, OnceLock, RwLock};
use std::time::Duration;

use platform::{Disk, Histogram};

use super::durable_mark::DurableMarkWriter;
use super::log_range::{DamageInfo, LogRange};
use super::recent::RecentEntries;
use crate::LogPoint;
use crate::log_index::SegmentIndex;
use crate::segment::Segment;
use crate::sync;

/// Bounds of the times of syncs and appends, microseconds: a fast disk takes some hundred of them, a slow one some hundred
/// thousand, and beyond lies a disk that hangs.
const LATENCY_BUCKETS_US: [u64; 12] =
    [200, 500, 1_000, 2_000, 5_000, 10_000, 20_000, 50_000, 100_000, 500_000, 1_000_000, 5_000_000];

/// The log as readers see it.
pub(super) struct Shared {
    pub(super) disk: Arc<dyn Disk>,
    /// Where the segments are.
    pub(super) dir: PathBuf,
    pub(super) segment_bytes: u64,
    pub(super) state: RwLock<LogState>,
    /// What is purged for good: that it is purged is on disk, and no crash brings it back.
    pub(super) durably_purged: Mutex<Option<LogPoint>>,
    /// Below it everything is on disk. Moved forward by the flusher; back by a truncation, when the flusher rests.
    pub(super) flushed: AtomicU64,
    pub(super) mark_writer: DurableMarkWriter,
    /// Taken after `state`.
    pub(super) recent: Mutex<RecentEntries>,
    /// Where the log ended when it was opened: what lies below came from the disk.
    pub(super) opened_at: u64,
    failure: OnceLock<String>,
    has_failed: AtomicBool,
    /// The next segment could not be made: what is left of the last one is all the room there is.
    pub(super) is_out_of_space: AtomicBool,
    /// Held while segments' files come and go, so that no two hands do it at once.
    pub(super) files: Mutex<()>,
    /// When the last message of a sealed segment was stored, by base; `None` if it has none.
    pub(super) last_stored_ms: Mutex<BTreeMap<u64, Option<u64>>>,
    /// Stretches that are damaged, and how it showed.
    pub(super) damage: Mutex<BTreeMap<LogRange, DamageInfo>>,
    /// Counts what changes in it.
    pub(super) damage_generation: AtomicU64,
    /// Stretches mended so far.
    pub(super) repair_count: AtomicU64,
    /// How long each sync of a segment took, microseconds.
    pub(super) sync_times: Histogram,
    /// The mean of the last few appends, from the write until they counted as flushed, in microseconds.
    pub(super) mean_append_us: AtomicU64,
    /// How long each append took until it counted as flushed, microseconds.
    pub(super) append_times: Histogram,
}

/// Changed by the log's owner only.
pub(super) struct LogState {
    /// Oldest first, without gaps; never empty. The last one is being written.
    pub(super) segments: VecDeque<IndexedSegment>,
    pub(super) purged: Option<LogPoint>,
    /// Where the first entry that is not purged begins, or would begin.
    pub(super) min: u64,
    pub(super) committed: Option<LogPoint>,
    /// Where the last committed entry ends.
    pub(super) committed_end: u64,
    /// Where the last entry ends.
    pub(super) appended: u64,
    /// The last entry, or the last purged one.
    pub(super) last: Option<LogPoint>,
}

/// A segment and where its entries lie.
pub(super) struct IndexedSegment {
    pub(super) segment: Arc<Segment>,
    pub(super) index: SegmentIndex,
}

impl Shared {
    pub(super) fn new(
        disk: Arc<dyn Disk>,
        dir: PathBuf,
        segment_bytes: u64,
        state: LogState,
        flushed: u64,
        mark_writer: DurableMarkWriter,
    ) -> Self {
        Self {
            disk,
            dir,
            segment_bytes,
            durably_purged: Mutex::new(state.purged),
            opened_at: state.appended,
            state: RwLock::new(state),
            flushed: AtomicU64::new(flushed),
            mark_writer,
            recent: Mutex::default(),
            failure: OnceLock::new(),
            has_failed: AtomicBool::new(false),
            is_out_of_space: AtomicBool::new(false),
            files: Mutex::new(()),
            last_stored_ms: Mutex::default(),
            damage: Mutex::default(),
            damage_generation: AtomicU64::new(0),
            repair_count: AtomicU64::new(0),
            mean_append_us: AtomicU64::new(0),
            sync_times: Histogram::new(&LATENCY_BUCKETS_US),
            append_times: Histogram::new(&LATENCY_BUCKETS_US),
        }
    }

    pub(super) fn flushed(&self) -> u64 {
        self.flushed.load(Ordering::Acquire)
    }

    /// Stops the log for good: what the page cache holds can no longer be trusted.
    pub(super) fn fail(&self, reason: &str) {
        if self.failure.set(reason.to_owned()).is_ok() {
            tracing::error!(dir = %self.dir.display(), reason, "the commitlog has stopped");
        }
        self.has_failed.store(true, Ordering::Release);
    }

    /// Takes in how long an append took until it counted as flushed.
    pub(super) fn record_append_time(&self, elapsed: Duration) {
        // Only the flusher writes it.
        let mean = self.mean_append_us.load(Ordering::Relaxed);
        self.mean_append_us.store(mean - mean / 8 + elapsed.as_micros() as u64 / 8, Ordering::Relaxed);
        self.append_times.record(elapsed.as_micros() as u64);
    }

    /// Takes in whether the next segment could be made; returns whether that is news.
    pub(super) fn set_has_space(&self, has_space: bool) -> bool {
        self.is_out_of_space.swap(!has_space, Ordering::AcqRel) == has_space
    }

    /// Why the log has stopped, if it has.
    pub(super) fn failure(&self) -> Option<&str> {
        if !self.has_failed.load(Ordering::Acquire) {
            return None;
        }
        self.failure.get().map(String::as_str)
    }

    /// The failure as an error of the system.
    pub(super) fn check(&self) -> io::Result<()> {
        self.failure().map_or(Ok(()), |reason| Err(io::Error::other(reason.to_owned())))
    }

    /// Removes the files of segments that nobody is to find again. An error only leaves a file behind, which
    /// the next start removes.
    pub(super) fn remove_segments(&self, bases: &[u64]) {
        let _files = sync::lock(&self.files);
        for base in bases {
            for path in [Segment::path_in(&self.dir, *base), crate::log_index::sidecar_path(&self.dir, *base)]
            {
                if self.disk.exists(&path)
                    && let Err(error) = self.disk.remove_file(&path)
                {
                    tracing::warn!(path = %path.display(), %error, "cannot remove a purged file");
                }
            }
        }
        if let Err(error) = self.disk.sync_dir(&self.dir) {
            self.fail(&format!("sync of {}: {error}", self.dir.display()));
        }
    }
}

impl LogState {
    /// The segment that holds an entry, by its place in `segments`.
    pub(super) fn segment_of(&self, log_index: u64) -> Option<usize> {
        let after = self
            .segments
            .partition_point(|part| part.index.first().is_none_or(|first| first.log_index <= log_index));
        let index = self.segments.iter().take(after).rposition(|part| part.index.contains(log_index))?;
        Some(index)
    }

    /// Whether the entry is there and not purged.
    pub(super) fn contains(&self, log_index: u64) -> bool {
        self.first_index().is_some_and(|first| first <= log_index)
            && self.last.is_some_and(|last| log_index <= last.log_index)
    }

    /// The first entry that can be read.
    pub(super) fn first_index(&self) -> Option<u64> {
        let last = self.last_retained()?;
        let first = self.segments.iter().find_map(|part| part.index.first())?.log_index;
        let first = self.purged.map_or(first, |purged| first.max(purged.log_index + 1));
        (first <= last.log_index).then_some(first)
    }

    /// The last entry, unless it is purged.
    pub(super) fn last_retained(&self) -> Option<LogPoint> {
        let last = self.last?;
        (self.purged.is_none_or(|purged| purged.log_index < last.log_index)).then_some(last)
    }

    /// Term and index of an entry, the last purged one included.
    pub(super) fn point(&self, log_index: u64) -> Option<LogPoint> {
        if let Some(purged) = self.purged.filter(|purged| purged.log_index == log_index) {
            return Some(purged);
        }
        if !self.contains(log_index) {
            return None;
        }
        let part = &self.segments[self.segment_of(log_index)?];
        Some(LogPoint { term: part.index.term_of(log_index), log_index })
    }

    /// The part that the log's end lies in.
    pub(super) fn tail(&self) -> &IndexedSegment {
        self.segments.back().expect("a log always has a segment")
    }
}
