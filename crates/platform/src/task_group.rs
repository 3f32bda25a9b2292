//! Task groups, which let several owners share one runtime. A group's tasks stop together and share a random
//! generator.

use std::cell::Cell;
use std::future::{Future, poll_fn};
use std::pin::pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};

use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use rand::Rng;
use rand::rngs::StdRng;
use tokio::runtime::Handle;
use tokio::task::{AbortHandle, JoinHandle};

use crate::rng::{OsRng, RngSource};

tokio::task_local! {
    static GROUP: TaskGroup;
}

/// The tasks of one owner on a shared runtime. Tasks that a member spawns through this module join the group.
/// Cloning is cheap.
#[derive(Clone)]
pub struct TaskGroup(Arc<Group>);

struct Group {
    tasks: Mutex<Vec<AbortHandle>>,
    rng: Mutex<StdRng>,
    /// Every task holds a clone of this sender. `None` after shutdown.
    alive: Mutex<Option<tokio::sync::mpsc::Sender<()>>>,
    all_gone: tokio::sync::Mutex<tokio::sync::mpsc::Receiver<()>>,
    /// `Some` while the group is paused, with the wakers of the tasks that tried to run.
    paused: Mutex<Option<Vec<Waker>>>,
}

impl TaskGroup {
    /// Creates an empty group. Inside it, [`random_seed`] draws from `rng`.
    pub fn new(rng: StdRng) -> Self {
        let (alive, all_gone) = tokio::sync::mpsc::channel(1);
        Self(Arc::new(Group {
            tasks: Mutex::default(),
            rng: Mutex::new(rng),
            alive: Mutex::new(Some(alive)),
            all_gone: tokio::sync::Mutex::new(all_gone),
            paused: Mutex::default(),
        }))
    }

    /// Runs `future` on the current task as a member of the group.
    pub async fn run<F: Future>(&self, future: F) -> F::Output {
        GROUP.scope(self.clone(), future).await
    }

    /// Spawns a task in the group.
    pub fn spawn<F>(&self, runtime: &Handle, future: F) -> JoinHandle<F::Output>
    where
        F: Future + Send + 'static,
        F::Output: Send + 'static,
    {
        let has_ended = self.0.alive.lock().is_none();
        let task = runtime.spawn(boxed(self.tracked(boxed(future))));
        if has_ended {
            task.abort();
        }
        let mut tasks = self.0.tasks.lock();
        if tasks.len() == tasks.capacity() {
            tasks.retain(|task| !task.is_finished()); // prune before growing, so that the size tracks the live tasks
        }
        tasks.push(task.abort_handle());
        task
    }

    /// Aborts all tasks, and waits until they and everything they own have been dropped.
    pub async fn shutdown(&self) {
        drop(self.0.alive.lock().take());
        let tasks = std::mem::take(&mut *self.0.tasks.lock());
        for task in tasks {
            task.abort();
        }
        let _ = self.0.all_gone.lock().await.recv().await; // nothing is ever sent
    }

    /// Stops polling the group's tasks until [`TaskGroup::resume`], as if its machine were frozen.
    pub fn pause(&self) {
        self.0.paused.lock().get_or_insert_default();
    }

    /// Resumes the group's tasks.
    pub fn resume(&self) {
        let paused = self.0.paused.lock().take();
        paused.into_iter().flatten().for_each(Waker::wake);
    }

    /// If the group is paused, saves the task's waker and returns `true`.
    fn park_if_paused(&self, task: &Context<'_>) -> bool {
        let mut paused = self.0.paused.lock();
        paused.as_mut().map(|paused| paused.push(task.waker().clone())).is_some()
    }

    /// Wraps `future` so that it obeys pauses, and so that shutdown waits for it to be dropped.
    fn tracked<F: Future>(&self, future: F) -> impl Future<Output = F::Output> + use<F> {
        let alive = self.0.alive.lock().clone();
        let group = self.clone();
        GROUP.scope(self.clone(), async move {
            let _alive = alive;
            let mut future = pin!(future);
            poll_fn(
                |task| if group.park_if_paused(task) { Poll::Pending } else { future.as_mut().poll(task) },
            )
            .await
        })
    }

    fn current() -> Option<Self> {
        GROUP.try_with(Clone::clone).ok()
    }
}

/// Spawns a task on the current runtime, in the caller's group if it has one.
pub fn spawn<F>(future: F) -> JoinHandle<F::Output>
where
    F: Future + Send + 'static,
    F::Output: Send + 'static,
{
    match TaskGroup::current() {
        Some(group) => group.spawn(&Handle::current(), future),
        None => tokio::spawn(boxed(future)),
    }
}

/// Makes `future` a member of the caller's group, if any, for an owner that spawns and aborts it by other
/// means. Its child tasks join the group, and shutdown waits for it to be dropped.
pub fn in_current_group<'a, F>(future: F) -> BoxFuture<'a, F::Output>
where
    F: Future + Send + 'a,
    F::Output: Send + 'a,
{
    let (group, future) = (TaskGroup::current(), boxed(future));
    match group {
        Some(group) => boxed(async move { group.tracked(future).await }),
        None => future,
    }
}

/// tokio's task code is then compiled once for each output type, not for each future.
fn boxed<'a, F: Future + Send + 'a>(future: F) -> BoxFuture<'a, F::Output> {
    Box::pin(future)
}

/// A handle for spawning tasks into a runtime and group from another thread.
#[derive(Clone)]
pub struct Spawner {
    runtime: Handle,
    group: Option<TaskGroup>,
}

impl Spawner {
    /// Captures the current runtime and task group.
    ///
    /// # Panics
    /// If called outside a runtime.
    pub fn current() -> Self {
        Self { runtime: Handle::current(), group: TaskGroup::current() }
    }

    /// Spawns a task.
    pub fn spawn<F>(&self, future: F) -> JoinHandle<F::Output>
    where
        F: Future + Send + 'static,
        F::Output: Send + 'static,
    {
        match &self.group {
            Some(group) => group.spawn(&self.runtime, future),
            None => self.runtime.spawn(boxed(future)),
        }
    }
}

/// Returns a seed for a random generator, drawn from the caller's task group or else from the operating
/// system.
pub fn random_seed() -> u64 {
    thread_local! {
        static RNG: Cell<Option<Box<StdRng>>> = const { Cell::new(None) };
    }
    if let Some(group) = TaskGroup::current() {
        return group.0.rng.lock().random();
    }
    RNG.with(|cell| {
        let mut rng = cell.take().unwrap_or_else(|| Box::new(OsRng.rng("seeds")));
        let seed = rng.random();
        cell.set(Some(rng));
        seed
    })
}

#[cfg(test)]
mod tests {
    use rand::SeedableRng;

    use super::*;

    #[tokio::test]
    async fn shutdown_aborts_nested_tasks() {
        let group = TaskGroup::new(StdRng::seed_from_u64(7));
        let owned = Arc::new(());
        let inner = Arc::clone(&owned);
        let (running, has_started) = tokio::sync::oneshot::channel();
        group
            .run(async {
                spawn(async move {
                    spawn(async move {
                        let _ = running.send(());
                        std::future::pending::<()>().await;
                        drop(inner);
                    });
                    std::future::pending::<()>().await;
                });
            })
            .await;
        has_started.await.unwrap();
        assert_eq!(Arc::strong_count(&owned), 2);
        group.shutdown().await;
        assert_eq!(Arc::strong_count(&owned), 1);
        let late = group.spawn(&Handle::current(), std::future::pending::<()>());
        assert!(late.await.unwrap_err().is_cancelled());
    }

    #[tokio::test(start_paused = true)]
    async fn paused_group_resumes() {
        let group = TaskGroup::new(StdRng::seed_from_u64(7));
        let second = std::time::Duration::from_secs(1);
        let waits =
            group.spawn(&Handle::current(), tokio::time::timeout(second, std::future::pending::<()>()));
        group.pause();
        tokio::time::advance(5 * second).await;
        tokio::task::yield_now().await;
        assert!(!waits.is_finished());
        group.resume();
        assert!(waits.await.unwrap().is_err());
        group.shutdown().await;
    }

    #[tokio::test]
    async fn group_seeds_are_deterministic() {
        let draw = || async {
            let group = TaskGroup::new(StdRng::seed_from_u64(7));
            group.run(async { (random_seed(), spawn(async { random_seed() }).await.unwrap()) }).await
        };
        assert_eq!(draw().await, draw().await);
        assert_ne!(random_seed(), random_seed());
    }
}
