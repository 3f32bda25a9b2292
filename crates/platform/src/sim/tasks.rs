//! Simulated workers, which run as tasks on the simulation's single thread.
//!
//! A job runs some simulated time after it is queued, and its waiter is notified some time after that. Any
//! interleaving between a write, its sync and its notification thus occurs under some seed.

use std::collections::VecDeque;
use std::io;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use parking_lot::Mutex;
use rand::Rng;
use rand::rngs::StdRng;
use tokio::sync::Notify;
use tokio::task::JoinHandle;
use tokio::time::{sleep, timeout};

use crate::task_group;
use crate::work::Work;

/// The workers of one simulated machine. Clones share them.
#[derive(Clone)]
pub struct SimTasks(Arc<Machine>);

struct Machine {
    rng: Mutex<StdRng>,
    is_off: AtomicBool,
    /// The usual maximum duration of a step, in milliseconds.
    step_ms_max: u64,
}

/// One step in this many takes a hundred times as long.
const SLOW_ONE_IN: u32 = 200;

impl SimTasks {
    /// Creates workers whose steps usually take a random time of up to `step_ms_max` milliseconds.
    pub fn new(rng: StdRng, step_ms_max: u64) -> Self {
        Self(Arc::new(Machine { rng: Mutex::new(rng), is_off: AtomicBool::new(false), step_ms_max }))
    }

    /// Simulates process death: no worker runs another job or sends another notification.
    pub fn stop(&self) {
        self.0.is_off.store(true, Ordering::Relaxed);
    }

    fn is_off(&self) -> bool {
        self.0.is_off.load(Ordering::Relaxed)
    }

    async fn step(&self) {
        let ms = {
            let mut rng = self.0.rng.lock();
            let ms = rng.random_range(0..=self.0.step_ms_max);
            if rng.random_ratio(1, SLOW_ONE_IN) { ms * 100 } else { ms }
        };
        match ms {
            0 => tokio::task::yield_now().await,
            ms => sleep(Duration::from_millis(ms)).await,
        }
    }

    pub(crate) fn spawn_blocking<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> io::Result<T> + Send + 'static,
    ) -> JoinHandle<io::Result<T>> {
        let machine = self.clone();
        task_group::spawn(async move {
            machine.step().await;
            if machine.is_off() { Err(io::Error::other("the machine is off")) } else { work() }
        })
    }

    pub(crate) fn start<J: Send + 'static>(
        &self,
        jobs_max: Option<usize>,
        work: impl Work<J>,
    ) -> (SimJobs<J>, SimWorker) {
        let core = Arc::new(WorkerCore {
            state: Mutex::new(State {
                queue: VecDeque::new(),
                work: Some(Box::new(work)),
                needs_notify: false,
                has_ended: false,
            }),
            changed: Notify::new(),
            machine: self.clone(),
            jobs_max: jobs_max.unwrap_or(usize::MAX),
        });
        let task = task_group::spawn(run(Arc::downgrade(&core)));
        let end: Arc<dyn Shutdown> = Arc::clone(&core) as Arc<dyn Shutdown>;
        let jobs = SimJobs(Arc::new(Queue { core }));
        (jobs, SimWorker { end, task })
    }
}

/// The state shared by a worker's handle, task and queue.
struct WorkerCore<J> {
    state: Mutex<State<J>>,
    changed: Notify,
    machine: SimTasks,
    jobs_max: usize,
}

struct State<J> {
    queue: VecDeque<J>,
    work: Option<Box<dyn Work<J>>>,
    /// Jobs have been processed, but their waiters have not been notified.
    needs_notify: bool,
    /// The queue is closed.
    has_ended: bool,
}

impl<J: 'static> State<J> {
    fn notify(&mut self) {
        if std::mem::take(&mut self.needs_notify)
            && let Some(work) = &mut self.work
        {
            work.notify();
        }
    }

    fn process(&mut self) {
        self.notify();
        let jobs = Vec::from(std::mem::take(&mut self.queue));
        if let Some(work) = self.work.as_mut().filter(|_| !jobs.is_empty()) {
            work.process(jobs);
            self.needs_notify = true;
        }
    }
}

impl<J: 'static> WorkerCore<J> {
    fn drain(&self) {
        if self.machine.is_off() {
            // A caller blocking on these jobs would hang the only thread. Dropping them makes its wait fail.
            let queue = std::mem::take(&mut self.state.lock().queue);
            return drop(queue);
        }
        let mut state = self.state.lock();
        state.process();
        state.notify();
    }
}

async fn run<J: Send + 'static>(core: Weak<WorkerCore<J>>) {
    loop {
        let Some(worker) = core.upgrade() else { return };
        if worker.machine.is_off() {
            return;
        }
        let (is_empty, has_ended, idle_timeout) = {
            let mut state = worker.state.lock();
            let idle_timeout = state.work.as_mut().and_then(|work| work.idle_timeout());
            (state.queue.is_empty(), state.has_ended, idle_timeout)
        };
        match (is_empty, has_ended, idle_timeout) {
            (true, true, _) => return,
            (true, false, None) => {
                worker.changed.notified().await;
                continue;
            }
            (true, false, Some(idle_timeout)) => {
                if timeout(idle_timeout, worker.changed.notified()).await.is_ok() {
                    continue;
                }
            }
            (false, ..) => {}
        }
        worker.machine.step().await;
        if worker.machine.is_off() {
            return;
        }
        {
            let mut state = worker.state.lock();
            let state = &mut *state;
            match &mut state.work {
                Some(work) if state.queue.is_empty() && is_empty => work.on_idle(),
                _ => state.process(),
            }
        }
        worker.machine.step().await;
        if worker.machine.is_off() {
            return;
        }
        worker.state.lock().notify();
    }
}

/// The sending side of a simulated worker's queue.
pub struct SimJobs<J>(Arc<Queue<J>>);

impl<J> Clone for SimJobs<J> {
    fn clone(&self) -> Self {
        Self(Arc::clone(&self.0))
    }
}

struct Queue<J> {
    core: Arc<WorkerCore<J>>,
}

impl<J> Drop for Queue<J> {
    fn drop(&mut self) {
        self.core.state.lock().has_ended = true;
        self.core.changed.notify_one();
    }
}

impl<J: 'static> SimJobs<J> {
    /// Queues a job. A full queue is drained first, since a real sender would block until then.
    pub(crate) fn send(&self, job: J) -> bool {
        let is_full = self.0.core.state.lock().queue.len() >= self.0.core.jobs_max;
        if is_full {
            self.0.core.drain();
        }
        self.0.core.state.lock().queue.push_back(job);
        self.0.core.changed.notify_one();
        true
    }

    pub(crate) fn try_send(&self, job: J) -> bool {
        let mut state = self.0.core.state.lock();
        let has_capacity = state.queue.len() < self.0.core.jobs_max;
        if has_capacity {
            state.queue.push_back(job);
            self.0.core.changed.notify_one();
        }
        has_capacity
    }

    pub(crate) fn drain(&self) {
        self.0.core.drain();
    }
}

/// Stops a worker, whatever its job type.
trait Shutdown: Send + Sync {
    fn end(&self);
}

impl<J: Send + 'static> Shutdown for WorkerCore<J> {
    fn end(&self) {
        self.drain();
        // Drop it outside the lock, because it may own the sender of another queue.
        let work = self.state.lock().work.take();
        drop(work);
    }
}

/// A running simulated worker.
pub struct SimWorker {
    end: Arc<dyn Shutdown>,
    task: JoinHandle<()>,
}

impl SimWorker {
    /// Runs all queued jobs, unless the machine is off, and stops the worker.
    pub(crate) fn join(self) -> bool {
        self.end.end();
        self.task.abort();
        true
    }
}

#[cfg(test)]
mod tests {
    use rand::SeedableRng;

    use super::*;

    /// The jobs processed, and how many of them were notified.
    #[derive(Default)]
    struct Progress {
        taken: Vec<u32>,
        notified: usize,
    }

    struct Recorder(Arc<Mutex<Progress>>);

    impl Work<u32> for Recorder {
        fn idle_timeout(&mut self) -> Option<Duration> {
            None
        }

        fn process(&mut self, jobs: Vec<u32>) {
            self.0.lock().taken.extend(jobs);
        }

        fn notify(&mut self) {
            let mut progress = self.0.lock();
            progress.notified = progress.taken.len();
        }
    }

    fn start(seed: u64) -> (SimTasks, Arc<Mutex<Progress>>, SimJobs<u32>, SimWorker) {
        let tasks = SimTasks::new(StdRng::seed_from_u64(seed), 3);
        let progress = Arc::new(Mutex::new(Progress::default()));
        let (jobs, worker) = tasks.start(Some(4), Recorder(Arc::clone(&progress)));
        (tasks, progress, jobs, worker)
    }

    #[tokio::test(start_paused = true)]
    async fn jobs_run_in_order_and_are_notified_later() {
        let mut was_between = false;
        for seed in 0..20 {
            println!("seed {seed}");
            let (_tasks, progress, jobs, worker) = start(seed);
            for job in 0..100 {
                jobs.send(job);
                sleep(Duration::from_millis(1)).await;
                let progress = progress.lock();
                was_between |= progress.notified < progress.taken.len();
            }
            drop(jobs);
            assert!(worker.join());
            assert_eq!(progress.lock().taken, (0..100).collect::<Vec<_>>());
            assert_eq!(progress.lock().notified, 100);
        }
        assert!(was_between, "never observed a job between processing and notification");
    }
}
