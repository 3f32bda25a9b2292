//! The flusher, which implements group commit: it syncs each dirty segment once for all queued appends, and
//! then invokes their callbacks in order.
//!
//! A failed sync is fatal. The kernel may have dropped the pages it could not write, so a successful retry
//! would prove nothing. The log stops, and every waiting callback gets the error.

use std::io;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::sync::mpsc::sync_channel;
use std::time::Duration;

use platform::mutants::is_active;
use platform::{Clock, JobSender, OpenMode, Tasks, Work, Worker};

use super::options::{FlushMode, WorkerMode};
use super::shared::Shared;
use crate::log_index::sidecar_path;
use crate::segment::Segment;

/// Completion callback, invoked once the append is durable under the configured flush mode.
///
/// It runs on the flusher thread or inside `append`, so it must be quick and must not call into the log.
pub type FlushCallback = Box<dyn FnOnce(io::Result<()>) + Send>;

/// Capacity of the flusher's queue. An append blocks while it is full.
const JOBS_MAX: usize = 1024;
/// Idle time after which the durable mark for the last sync gets a sync of its own.
const MARK_SYNC_DELAY: Duration = Duration::from_millis(50);

/// The flush work for one append or barrier.
pub(super) struct FlushJob {
    /// The segments the append wrote to.
    pub(super) written: Vec<Arc<Segment>>,
    /// Monotonic start time of the append; `None` for a barrier.
    pub(super) started: Option<Duration>,
    /// The log end at submission.
    pub(super) end: u64,
    /// Whether an appended entry fills a sector with zeros of its own.
    pub(super) has_blank_sector: bool,
    /// Whether `done` waits for a sync.
    pub(super) needs_sync: bool,
    pub(super) done: Option<FlushCallback>,
    /// An error from the append itself. It passes through the queue so that callbacks stay in order.
    pub(super) error: Option<io::Error>,
    /// Sidecars, keyed by segment base, to write once their segments are durable.
    pub(super) sidecars: Vec<(u64, Vec<u8>)>,
}

/// The submission side of the flusher.
pub(super) enum Flusher {
    Worker { jobs: Option<JobSender<FlushJob>>, worker: Option<Worker> },
    Inline(FlushState),
}

impl Flusher {
    pub(super) fn start(
        shared: &Arc<Shared>,
        clock: &Arc<dyn Clock>,
        mode: FlushMode,
        worker_mode: WorkerMode,
        tasks: &Tasks,
    ) -> io::Result<Self> {
        let flush = FlushState {
            shared: Arc::clone(shared),
            clock: Arc::clone(clock),
            dirty: Vec::new(),
            has_blank_sector: false,
            end: 0,
            sidecars: Vec::new(),
            marked: None,
            completed: Vec::new(),
        };
        if worker_mode == WorkerMode::Inline {
            return Ok(Self::Inline(flush));
        }
        let interval = match mode {
            FlushMode::Sync => Duration::MAX, // every append requests a sync anyway
            FlushMode::Async { interval_ms } => Duration::from_millis(interval_ms),
        };
        let (jobs, worker) = tasks.start(
            "store-flush",
            Some(JOBS_MAX),
            FlushWorker { flush, interval, sync_deadline: None },
        )?;
        Ok(Self::Worker { jobs: Some(jobs), worker: Some(worker) })
    }

    /// Queues a job. Jobs complete in submission order.
    pub(super) fn submit(&mut self, job: FlushJob) {
        match self {
            Self::Inline(flush) => {
                flush.process(vec![job]);
                flush.notify();
            }
            Self::Worker { jobs, .. } => {
                let jobs = jobs.as_ref().expect("the queue is only closed on drop");
                assert!(jobs.send(job), "the flusher lives as long as its queue");
            }
        }
    }

    /// Blocks until the log is durable up to `end` and all earlier callbacks have run.
    pub(super) fn flush_and_wait(&mut self, end: u64) -> io::Result<()> {
        let (sender, receiver) = sync_channel(1);
        let done: FlushCallback = Box::new(move |result| {
            drop(sender.send(result)); // fails only if the caller stopped waiting
        });
        self.submit(FlushJob::barrier(end, done));
        if let Self::Worker { jobs: Some(jobs), .. } = self {
            jobs.expedite();
        }
        receiver.recv().unwrap_or_else(|_| Err(io::Error::other("the flusher has stopped")))
    }
}

impl FlushJob {
    /// A job that completes once all earlier appends are durable.
    pub(super) fn barrier(end: u64, done: FlushCallback) -> Self {
        Self {
            written: Vec::new(),
            started: None,
            end,
            has_blank_sector: false,
            needs_sync: true,
            done: Some(done),
            error: None,
            sidecars: Vec::new(),
        }
    }
}

impl Drop for Flusher {
    fn drop(&mut self) {
        if let Self::Worker { jobs, worker } = self {
            drop(jobs.take()); // the worker exits after draining its queue
            if let Some(worker) = worker.take()
                && !worker.join()
            {
                tracing::error!("the flusher panicked");
            }
        }
    }
}

/// The background worker that drives a [`FlushState`].
struct FlushWorker {
    flush: FlushState,
    /// Maximum time that data stays unsynced in async mode.
    interval: Duration,
    /// Monotonic time by which the oldest unsynced append must be synced.
    sync_deadline: Option<Duration>,
}

impl FlushWorker {
    fn sync_if_due(&mut self) {
        let now = self.flush.clock.monotonic();
        if self.sync_deadline.is_some_and(|due| due <= now) {
            self.flush.sync();
        }
        self.sync_deadline = if self.flush.dirty.is_empty() {
            None
        } else {
            Some(self.sync_deadline.unwrap_or(now.saturating_add(self.interval)))
        };
    }
}

impl Work<FlushJob> for FlushWorker {
    fn idle_timeout(&mut self) -> Option<Duration> {
        match self.sync_deadline {
            None if self.flush.marked.is_some() => Some(MARK_SYNC_DELAY),
            None => None,
            Some(due) => Some(due.saturating_sub(self.flush.clock.monotonic())),
        }
    }

    fn process(&mut self, jobs: Vec<FlushJob>) {
        self.flush.process(jobs);
    }

    fn notify(&mut self) {
        self.flush.notify();
        self.sync_if_due();
    }

    fn on_idle(&mut self) {
        if self.sync_deadline.is_none() {
            let recent = std::mem::take(&mut *self.flush.shared.recent.lock());
            drop(recent); // outside the lock
            self.flush.sync_mark();
        } else {
            self.flush.sync();
        }
        self.sync_if_due();
    }
}

/// The data that is written but not yet durable.
pub(super) struct FlushState {
    shared: Arc<Shared>,
    clock: Arc<dyn Clock>,
    dirty: Vec<Arc<Segment>>,
    /// Whether an entry that is not yet synced fills a sector with zeros of its own.
    has_blank_sector: bool,
    end: u64,
    sidecars: Vec<(u64, Vec<u8>)>,
    /// The segment with the mark for the last sync, until that mark is durable.
    marked: Option<Arc<Segment>>,
    /// Finished jobs whose callbacks have not run yet.
    completed: Vec<FlushJob>,
}

impl FlushState {
    fn process(&mut self, mut jobs: Vec<FlushJob>) {
        for job in &mut jobs {
            for segment in job.written.drain(..) {
                if self.dirty.last().is_none_or(|last| !Arc::ptr_eq(last, &segment)) {
                    self.dirty.push(segment);
                }
            }
            self.has_blank_sector |= job.has_blank_sector;
            self.end = job.end; // not the maximum: the log may have been truncated in between
            self.sidecars.append(&mut job.sidecars);
        }
        let skips_sync = is_active("ack-before-sync") && !(self.end / 8).is_multiple_of(32);
        if jobs.iter().any(|job| job.needs_sync) && !skips_sync {
            self.sync();
        }
        self.completed = jobs;
    }

    /// Invokes the callbacks of the last batch of jobs.
    fn notify(&mut self) {
        let now = self.clock.monotonic();
        for job in std::mem::take(&mut self.completed) {
            if let Some(started) = job.started {
                self.shared.record_append_time(now.saturating_sub(started));
            }
            let result = job.error.map_or_else(|| self.shared.check(), Err);
            if let Some(done) = job.done {
                done(result);
            }
        }
    }

    fn sync(&mut self) {
        let dirty = std::mem::take(&mut self.dirty);
        if dirty.first().zip(self.marked.as_ref()).is_some_and(|(first, marked)| !Arc::ptr_eq(first, marked))
        {
            self.sync_mark();
        }
        for segment in &dirty {
            self.sync_segment(segment);
        }
        let sidecars = std::mem::take(&mut self.sidecars);
        if self.shared.failure().is_some() {
            return;
        }
        self.shared.flushed.store(self.end, Ordering::Release);
        if let Some(tail) = dirty.last() {
            self.write_mark(tail);
            self.marked = Some(Arc::clone(tail));
        }
        // Without a mark, recovery would take any damage to such an entry for a tear.
        if std::mem::take(&mut self.has_blank_sector) {
            self.sync_mark();
        }
        for (base, bytes) in sidecars {
            let path = sidecar_path(&self.shared.dir, base);
            if let Err(error) = write_sidecar(&self.shared, &path, &bytes) {
                tracing::warn!(path = %path.display(), %error, "failed to write a segment index; the next startup will scan the segment");
            }
        }
    }

    /// Makes the mark for the last sync durable when no further append to its segment carries it.
    fn sync_mark(&mut self) {
        if let Some(segment) = self.marked.take() {
            self.sync_segment(&segment);
        }
    }

    /// Writes the current durable end to `segment`. It becomes durable with the segment's next sync.
    fn write_mark(&self, segment: &Segment) {
        if self.shared.failure().is_some() {
            return;
        }
        if let Err(error) = self.shared.mark_writer.write(segment, || self.shared.flushed()) {
            self.shared.fail(&format!("failed to write {}: {error}", segment.path().display()));
        }
    }

    fn sync_segment(&self, segment: &Segment) {
        if self.shared.failure().is_some() {
            return;
        }
        let started = self.clock.monotonic();
        let mut synced = segment.sync();
        if synced.is_err() && is_active("fsync-retry") {
            synced = segment.sync();
        }
        let elapsed = self.clock.monotonic().saturating_sub(started);
        self.shared.sync_times.record(elapsed.as_micros() as u64);
        if let Err(error) = synced {
            self.shared.fail(&format!("failed to sync {}: {error}", segment.path().display()));
        }
    }
}

/// Writes a sidecar without syncing it. If it is lost or torn, recovery scans the segment instead.
pub(super) fn write_sidecar(shared: &Shared, path: &Path, bytes: &[u8]) -> io::Result<()> {
    let file = shared.disk.open(path, OpenMode::Create)?;
    file.set_len(bytes.len() as u64)?;
    file.write_all_at(&[io::IoSlice::new(bytes)], 0)
}
