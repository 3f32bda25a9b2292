//! How a log is opened, and what was found when it was.

use std::path::PathBuf;

use crate::LogPoint;
use crate::checkpoint::Checkpoint;

/// When an append counts as done.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FlushMode {
    /// After fdatasync.
    Sync,
    /// At once, in the page cache; fdatasync follows in the background and before checkpoints.
    Async {
        /// Longest time between two background syncs while there is something to sync.
        interval_ms: u64,
    },
}

/// Who does the work that must not hold up the tail's owner.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WorkerMode {
    /// Workers of the log's own: a flusher, and one that prepares and drops segments. Threads, or tasks of a simulation
    /// (`platform::Tasks`).
    Threads,
    /// The caller itself, at once: for tests that have no runtime, where every step must be repeatable.
    Inline,
}

/// How to open a commitlog.
#[derive(Clone, Debug)]
pub struct LogOptions {
    /// Directory of the log; made if missing, locked while open.
    pub dir: PathBuf,
    /// Size of one segment: a multiple of 4096, at most 2 GiB. The same on all nodes, forever.
    pub segment_bytes: u64,
    /// When an append counts as done.
    pub flush: FlushMode,
    /// Who flushes and prepares.
    pub worker_mode: WorkerMode,
    /// Other nodes hold the same log. Then damage where the log is walked at start is cut off, to be fetched from
    /// them again, and the node is fenced until it has been; alone, it refuses to open.
    pub has_peers: bool,
}

impl LogOptions {
    /// Segments of 1 GiB, every append synced, on threads of its own.
    pub fn new(dir: impl Into<PathBuf>) -> Self {
        Self {
            dir: dir.into(),
            segment_bytes: 1 << 30,
            flush: FlushMode::Sync,
            worker_mode: WorkerMode::Threads,
            has_peers: false,
        }
    }
}

/// What was found when the log was opened.
#[derive(Clone, Debug)]
pub struct Recovery {
    /// The last entry, or the last purged one if none is left; `None` in a log never written.
    pub last: Option<LogPoint>,
    /// Everything up to here was purged, and reads begin behind it.
    pub purged: Option<LogPoint>,
    /// The last entry known to be committed. Never beyond `last`; may lag behind what was really committed.
    pub committed: Option<LogPoint>,
    /// The newest checkpoint that the log reaches: what the application restores, before entries behind it
    /// are applied again.
    pub checkpoint: Option<Checkpoint>,
    /// Bytes of a torn tail, or behind a hole, that were cut off.
    pub truncated_bytes: u64,
    /// Entries that this node has acknowledged may be gone (its machine lost power in `Async` mode, the log ends
    /// before a checkpoint or before what is proved to have been on disk, or one of the small records beside it was
    /// damaged): it must neither vote nor campaign until it has caught up with a leader.
    /// Stays so over restarts until [`CommitLog::lift_fence`](crate::CommitLog::fence_lifted).
    pub may_have_lost_data: bool,
}
