//! The flusher: takes appends in order, syncs each segment they touched once for all that are waiting, and then
//! tells them, in order.
//!
//! A failed sync is final. The pages it could not write may be gone from the cache, so a second try would prove
//! nothing: the log stops, and everybody who waits is told.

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

/// Called once when the bytes it stands for are as durable as the flush mode promises.
///
/// Runs on the flusher's thread (or inside `append`), so it must be quick and must not call the log.
pub type FlushCallback = Box<dyn FnOnce(io::Result<()>) + Send>;

/// More appends than this may not wait for the flusher; the next one waits until it has taken some.
const JOBS_MAX: usize = 1024;
/// With nothing more to sync for so long, the proof of the last sync is synced by itself.
const MARK_SYNC_DELAY: Duration = Duration::from_millis(50);

/// What one append, or one barrier, asks for.
pub(super) struct FlushJob {
    /// Segments it wrote to.
    pub(super) written: Vec<Arc<Segment>>,
    /// When the append began, by the monotonic clock; `None` for a barrier.
    pub(super) started: Option<Duration>,
    /// Where the log ended then.
    pub(super) end: u64,
    /// Whether `done` waits for a sync.
    pub(super) needs_sync: bool,
    pub(super) done: Option<FlushCallback>,
    /// Why it failed before it got here; only to be told in its turn.
    pub(super) error: Option<io::Error>,
    /// Sidecars to write once the segments, by base, are on disk.
    pub(super) sidecars: Vec<(u64, Vec<u8>)>,
}

/// Hands jobs to whoever flushes.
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
            end: 0,
            sidecars: Vec::new(),
            unmarked: None,
            completed: Vec::new(),
        };
        if worker_mode == WorkerMode::Inline {
            return Ok(Self::Inline(flush));
        }
        let interval = match mode {
            FlushMode::Sync => Duration::MAX, // every append has a sync of its own
            FlushMode::Async { interval_ms } => Duration::from_millis(interval_ms),
        };
        let (jobs, worker) = tasks.start(
            "store-flush",
            Some(JOBS_MAX),
            FlushWorker { flush, interval, sync_deadline: None },
        )?;
        Ok(Self::Worker { jobs: Some(jobs), worker: Some(worker) })
    }

    /// Takes a job, after all earlier ones.
    pub(super) fn submit(&mut self, job: FlushJob) {
        match self {
            Self::Inline(flush) => {
                flush.process(vec![job]);
                flush.notify();
            }
            Self::Worker { jobs, .. } => {
                let jobs = jobs.as_ref().expect("the queue ends on drop only");
                assert!(jobs.send(job), "the flusher lives as long as its queue");
            }
        }
    }

    /// Waits until everything up to `end` is on disk and everybody has been told.
    pub(super) fn flush_and_wait(&mut self, end: u64) -> io::Result<()> {
        let (sender, receiver) = sync_channel(1);
        let done: FlushCallback = Box::new(move |result| {
            drop(sender.send(result)); // only fails if nobody waits any more
        });
        self.submit(FlushJob::barrier(end, done));
        if let Self::Worker { jobs: Some(jobs), .. } = self {
            jobs.expedite();
        }
        receiver.recv().unwrap_or_else(|_| Err(io::Error::other("the flusher is gone")))
    }
}

impl FlushJob {
    /// Waits for everything before it.
    pub(super) fn barrier(end: u64, done: FlushCallback) -> Self {
        Self {
            written: Vec::new(),
            started: None,
            end,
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
            drop(jobs.take()); // the worker ends when it has done what it has
            if let Some(worker) = worker.take()
                && !worker.join()
            {
                tracing::error!("the flusher panicked");
            }
        }
    }
}

/// The flusher's worker.
struct FlushWorker {
    flush: FlushState,
    /// Longest time between two syncs of what nobody waits for.
    interval: Duration,
    /// When the oldest unsynced append has waited for long enough, by the monotonic clock.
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
            None if self.flush.unmarked.is_some() => Some(MARK_SYNC_DELAY),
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
            self.flush.sync_mark();
        } else {
            self.flush.sync();
        }
        self.sync_if_due();
    }
}

/// What is not on disk yet.
pub(super) struct FlushState {
    shared: Arc<Shared>,
    clock: Arc<dyn Clock>,
    dirty: Vec<Arc<Segment>>,
    end: u64,
    sidecars: Vec<(u64, Vec<u8>)>,
    /// The segment synced last, while no evidence on disk says so.
    unmarked: Option<Arc<Segment>>,
    /// Jobs that are done and not told yet.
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
            self.end = job.end; // not the larger one: the log may have been cut in between
            self.sidecars.append(&mut job.sidecars);
        }
        let skips_sync = is_active("ack-before-sync") && !(self.end / 8).is_multiple_of(32);
        if jobs.iter().any(|job| job.needs_sync) && !skips_sync {
            self.sync();
        }
        self.completed = jobs;
    }

    /// Tells whoever waits for the jobs worked on last.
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
        if let Some(tail) = self.dirty.last() {
            self.unmarked = Some(Arc::clone(tail));
            self.write_mark(&Arc::clone(tail));
        }
        for segment in std::mem::take(&mut self.dirty) {
            self.sync_segment(&segment);
        }
        let sidecars = std::mem::take(&mut self.sidecars);
        if self.shared.failure().is_some() {
            return;
        }
        self.shared.flushed.store(self.end, Ordering::Release);
        for (base, bytes) in sidecars {
            let path = sidecar_path(&self.shared.dir, base);
            if let Err(error) = write_sidecar(&self.shared, &path, &bytes) {
                tracing::warn!(path = %path.display(), %error, "no sidecar: the next start reads the segment");
            }
        }
    }

    /// Syncs the evidence of the last sync, for nothing else comes that would take it along.
    fn sync_mark(&mut self) {
        if let Some(segment) = self.unmarked.take() {
            self.write_mark(&segment);
            self.sync_segment(&segment);
        }
    }

    /// Writes up to where the log is on disk, to be on disk with the next sync of `segment`.
    fn write_mark(&self, segment: &Segment) {
        if self.shared.failure().is_some() {
            return;
        }
        if let Err(error) = self.shared.mark_writer.write(segment, || self.shared.flushed()) {
            self.shared.fail(&format!("write to {}: {error}", segment.path().display()));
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
            self.shared.fail(&format!("sync of {}: {error}", segment.path().display()));
        }
    }
}

/// Not synced: if it is lost or torn, the segment is read instead.
pub(super) fn write_sidecar(shared: &Shared, path: &Path, bytes: &[u8]) -> io::Result<()> {
    let file = shared.disk.open(path, OpenMode::Create)?;
    file.set_len(bytes.len() as u64)?;
    file.write_all_at(&[io::IoSlice::new(bytes)], 0)
}
