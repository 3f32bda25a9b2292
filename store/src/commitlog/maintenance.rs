//! Background maintenance that must not delay appends: preallocating the next segment, page cache hints, and
//! deleting files.
//!
//! Write-behind more than doubles throughput. A page that is written back and dropped soon after it was
//! filled can be reused at once, whereas the kernel has to find a fresh one first.

use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use parking_lot::{Condvar, Mutex, MutexGuard};
use platform::{DiskFile, JobSender, Tasks, Work, Worker};

use super::options::WorkerMode;
use super::shared::Shared;
use crate::LogPoint;
use crate::segment::{DirSyncError, REGION_BYTES, Segment};

/// Pages further than this behind the tail are dropped from the cache. Consumers and followers mostly read
/// closer to the tail.
pub(super) const CACHED_TAIL_BYTES: u64 = 64 << 20;
/// A region stays cached if it was read within the last this many bytes of log growth.
pub(super) const IN_USE_BYTES: u64 = CACHED_TAIL_BYTES / 2;
/// Capacity of the task queue. When it is full, hints are dropped and preallocation is postponed.
const TASKS_MAX: usize = 256;

/// Delay before retrying a failed preallocation.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);

enum Task {
    Prepare { base: u64 },
    Written { segment: Arc<Segment>, region: u64 },
    Purged(PurgeTask),
}

/// The background half of a purge: sync the purge record, then delete the segments.
pub(super) struct PurgeTask {
    pub(super) up_to: LogPoint,
    /// The purge slot file, written but not yet synced.
    pub(super) record: Arc<dyn DiskFile>,
    /// Bases of the segments that have no entries left.
    pub(super) bases: Vec<u64>,
}

/// The handle to the maintenance worker. With [`WorkerMode::Inline`], the caller does the work itself.
pub(super) struct Maintenance {
    shared: Arc<Shared>,
    next: Arc<NextSegment>,
    tasks: Option<JobSender<Task>>,
    worker: Option<Worker>,
}

/// The preallocated next segment.
struct NextSegment {
    slot: Mutex<Slot>,
    changed: Condvar,
}

enum Slot {
    Empty,
    /// The worker is creating the segment.
    Preparing,
    Ready(Arc<Segment>),
    /// Creation failed, and the worker will retry.
    Failed,
}

impl Maintenance {
    pub(super) fn start(shared: &Arc<Shared>, worker_mode: WorkerMode, tasks: &Tasks) -> io::Result<Self> {
        let next = Arc::new(NextSegment { slot: Mutex::new(Slot::Empty), changed: Condvar::new() });
        let mut maintenance = Self { shared: Arc::clone(shared), next, tasks: None, worker: None };
        if worker_mode == WorkerMode::Threads {
            let (shared, next) = (Arc::clone(shared), Arc::clone(&maintenance.next));
            let state = MaintenanceWorker { shared, next, failed_base: None };
            let (jobs, worker) = tasks.start("store-helper", Some(TASKS_MAX), state)?;
            (maintenance.tasks, maintenance.worker) = (Some(jobs), Some(worker));
        }
        Ok(maintenance)
    }

    /// Starts preallocating the segment at `base`, unless that is already in progress. Does nothing without a
    /// worker.
    pub(super) fn prepare(&self, base: u64) {
        let Some(tasks) = &self.tasks else { return };
        let mut slot = self.next.slot.lock();
        match &*slot {
            Slot::Preparing | Slot::Failed => return,
            Slot::Ready(segment) if segment.base() == base => return,
            Slot::Ready(_) | Slot::Empty => {}
        }
        if tasks.try_send(Task::Prepare { base }) {
            *slot = Slot::Preparing;
        }
    }

    /// Returns a zeroed, durable segment at `base`: the preallocated one if possible, or else a new one.
    ///
    /// # Errors
    /// If the disk is full. Nothing has changed in that case.
    pub(super) fn take(&self, base: u64) -> io::Result<Arc<Segment>> {
        let mut slot = self.wait_for_slot();
        let before = std::mem::replace(&mut *slot, Slot::Empty);
        let had_failed = matches!(before, Slot::Failed);
        match before {
            Slot::Ready(segment) if segment.base() == base => Ok(segment),
            _ => match create_segment(&self.shared, base) {
                Ok(created) => {
                    self.shared.set_has_space(true);
                    Ok(created)
                }
                Err(error) => {
                    if had_failed {
                        *slot = Slot::Failed; // the worker keeps retrying
                    }
                    Err(error)
                }
            },
        }
    }

    /// Returns a segment that was taken but never written to.
    pub(super) fn put_back(&self, segment: Arc<Segment>) {
        *self.next.slot.lock() = Slot::Ready(segment);
    }

    /// Discards the preallocated segment, because the log restarts at a different offset.
    pub(super) fn discard_next(&self) {
        *self.wait_for_slot() = Slot::Empty;
    }

    /// Locks the slot once no preallocation is in progress.
    fn wait_for_slot(&self) -> MutexGuard<'_, Slot> {
        let slot = self.next.slot.lock();
        if !matches!(*slot, Slot::Preparing) {
            return slot;
        }
        drop(slot);
        if let Some(tasks) = &self.tasks {
            tasks.expedite();
        }
        let mut slot = self.next.slot.lock();
        while matches!(*slot, Slot::Preparing) {
            self.next.changed.wait(&mut slot);
        }
        slot
    }

    /// Called when the log has grown from `before` to `after`. Starts write-back of full regions and evicts
    /// old ones.
    pub(super) fn on_written(&self, segment: &Arc<Segment>, before: u64, after: u64) {
        let Some(tasks) = &self.tasks else { return };
        for region in before / REGION_BYTES..after / REGION_BYTES {
            // Only a hint: if the queue is full, the kernel's own write-back takes over.
            tasks.try_send(Task::Written { segment: Arc::clone(segment), region: region * REGION_BYTES });
        }
    }

    /// Makes a purge durable, and then deletes the files it made obsolete.
    pub(super) fn on_purged(&self, task: PurgeTask) {
        match &self.tasks {
            None => finish_purge(&self.shared, &task),
            // If the worker is gone, the next startup deletes the files.
            Some(tasks) => {
                tasks.send(Task::Purged(task));
            }
        }
    }
}

impl Drop for Maintenance {
    fn drop(&mut self) {
        drop(self.tasks.take());
        if let Some(worker) = self.worker.take()
            && !worker.join()
        {
            tracing::error!("the log maintenance worker panicked");
        }
    }
}

/// The state of the background worker.
struct MaintenanceWorker {
    shared: Arc<Shared>,
    next: Arc<NextSegment>,
    /// The base of the segment that could not be created.
    failed_base: Option<u64>,
}

impl Work<Task> for MaintenanceWorker {
    fn idle_timeout(&mut self) -> Option<Duration> {
        self.failed_base.map(|_| RETRY_INTERVAL)
    }

    fn process(&mut self, tasks: Vec<Task>) {
        for task in tasks {
            match task {
                Task::Prepare { base } => self.failed_base = prepare(&self.shared, &self.next, base).err(),
                Task::Written { segment, region } => write_behind(&self.shared, &segment, region),
                Task::Purged(purged) => finish_purge(&self.shared, &purged),
            }
        }
    }

    fn on_idle(&mut self) {
        let base = self.failed_base.take().filter(|_| matches!(*self.next.slot.lock(), Slot::Failed));
        self.failed_base = base.and_then(|base| prepare(&self.shared, &self.next, base).err());
    }
}

fn finish_purge(shared: &Shared, purged: &PurgeTask) {
    if let Err(error) = purged.record.sync_data() {
        return shared.fail(&format!("failed to sync the purge record: {error}"));
    }
    *shared.durably_purged.lock() = Some(purged.up_to);
    if !purged.bases.is_empty() {
        shared.remove_segments(&purged.bases);
    }
}

/// Creates the segment at `base` and puts it in the slot. On failure, returns the base.
fn prepare(shared: &Shared, next: &NextSegment, base: u64) -> Result<(), u64> {
    let created = create_segment(shared, base);
    let is_full = |error: &&io::Error| {
        matches!(error.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded)
    };
    *shared.allocation_error.lock() =
        created.as_ref().err().filter(|error| !is_full(error)).map(ToString::to_string);
    if let Err(error) = &created
        && shared.set_has_space(false)
    {
        tracing::error!(base, %error, "failed to preallocate the next segment; rejecting messages until space is available");
    }
    if created.is_ok() {
        shared.prepared_base.store(base, Ordering::Release);
    }
    if created.is_ok() && shared.set_has_space(true) {
        tracing::info!(base, "preallocated the next segment; space is available again");
    }
    let has_failed = created.is_err();
    *next.slot.lock() = created.map_or(Slot::Failed, Slot::Ready);
    next.changed.notify_all();
    if has_failed { Err(base) } else { Ok(()) }
}

fn create_segment(shared: &Shared, base: u64) -> io::Result<Arc<Segment>> {
    let _files = shared.files.lock();
    let created = Segment::create(&*shared.disk, &shared.dir, base, shared.segment_bytes);
    if let Err(error) = &created
        && let Some(inner) = error.get_ref()
        && inner.is::<DirSyncError>()
    {
        shared.fail(&error.to_string());
    }
    created.map(Arc::new)
}

/// Regions are aligned to commitlog offsets. Segments smaller than a region are skipped, as they need no
/// write-behind.
fn write_behind(shared: &Shared, segment: &Segment, region: u64) {
    if !segment.base().is_multiple_of(REGION_BYTES) || region + REGION_BYTES > segment.limit() {
        return;
    }
    if region >= segment.base() {
        segment.start_write_back(region, REGION_BYTES);
    }
    let Some(old) = region.checked_sub(CACHED_TAIL_BYTES) else { return };
    let old_segment = {
        let state = shared.state.read();
        let part = state.segments.iter().rev().find(|part| part.segment.base() <= old);
        part.map(|part| Arc::clone(&part.segment))
    };
    let Some(old_segment) = old_segment else { return };
    let is_in_use = old_segment.limit() < old + REGION_BYTES
        || region.saturating_sub(old_segment.last_read_at(old)) < IN_USE_BYTES;
    if !is_in_use {
        old_segment.drop_cache(old, REGION_BYTES);
    }
}
