//! Reads that may have to wait for a disk: so many at once, however many consumers want old messages.
//!
//! A consumer that reads what was stored long ago must not hold up connections, sends, or consumers of what is new. So the
//! threads of the runtime read only what is in memory for sure, and everything else has its turn here, in order.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use platform::Tasks;
use tokio::sync::{Semaphore, oneshot};

/// Reads at once. More would not make one disk faster, and take the processors from who sends.
const CONCURRENCY: usize = 2;
/// Reads that may wait for their turn.
const PENDING_MAX: usize = 100_000;

/// The turns. Clones share them.
#[derive(Clone)]
pub struct ReaderPool {
    permits: Arc<Semaphore>,
    pending: Arc<AtomicUsize>,
    pending_max: usize,
    tasks: Tasks,
}

impl ReaderPool {
    /// Turns of which each is taken by one of `tasks`.
    pub fn new(tasks: &Tasks) -> Self {
        Self::with_limits(tasks, CONCURRENCY, PENDING_MAX)
    }

    fn with_limits(tasks: &Tasks, concurrency: usize, pending_max: usize) -> Self {
        let (permits, tasks) = (Arc::new(Semaphore::new(concurrency)), tasks.clone());
        Self { permits, pending: Arc::default(), pending_max, tasks }
    }

    /// How many reads are under way or wait for their turn.
    pub fn pending(&self) -> usize {
        self.pending.load(Ordering::Relaxed)
    }

    /// A place in the queue; `None` if too many wait.
    pub fn reserve(&self) -> Option<ReadSlot> {
        let guard = PendingGuard(Arc::clone(&self.pending));
        let slot = ReadSlot { permits: Arc::clone(&self.permits), guard, tasks: self.tasks.clone() };
        let before = self.pending.fetch_add(1, Ordering::Relaxed);
        (before < self.pending_max).then_some(slot)
    }

    /// Reads when its turn has come, and returns what was read; `None` if too many wait.
    pub async fn run<T: Send + 'static>(&self, read: impl FnOnce() -> T + Send + 'static) -> Option<T> {
        let (sender, outcome) = oneshot::channel();
        self.reserve()?.read(move || drop(sender.send(read())));
        outcome.await.ok()
    }
}

/// A place in the queue of reads.
pub struct ReadSlot {
    permits: Arc<Semaphore>,
    guard: PendingGuard,
    tasks: Tasks,
}

impl ReadSlot {
    /// Does `read` when its turn has come, on a thread that may wait. To be called on the runtime.
    pub fn read(self, read: impl FnOnce() + Send + 'static) {
        let Self { permits, guard, tasks } = self;
        platform::spawn(async move {
            let Ok(permit) = permits.acquire_owned().await else { return };
            let read = move || {
                let _held = (permit, guard); // to the end, whatever becomes of the read
                read();
            };
            // Only the end of the runtime cuts it short.
            let read = move || {
                read();
                Ok(())
            };
            let _ = tasks.spawn_blocking(read).await;
        });
    }
}

/// One of those that wait.
struct PendingGuard(Arc<AtomicUsize>);

impl Drop for PendingGuard {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;
    use std::time::Duration;

    use super::*;

    const TIMEOUT: Duration = Duration::from_secs(30);

    #[tokio::test]
    async fn reads_are_limited_and_run_in_order() {
        let readers = ReaderPool::with_limits(&Tasks::Threads, 1, 3);
        let (release, stuck) = mpsc::channel::<()>();
        let (sender, receiver) = mpsc::channel();
        let first = sender.clone();
        readers.reserve().unwrap().read(move || {
            first.send(0).unwrap();
            let _ = stuck.recv(); // returns when the test lets go
        });
        for number in 1..3 {
            let sender = sender.clone();
            readers.reserve().unwrap().read(move || sender.send(number).unwrap());
        }
        assert!(readers.reserve().is_none(), "three wait already");
        let receiver = tokio::task::spawn_blocking(move || {
            assert_eq!(receiver.recv_timeout(TIMEOUT), Ok(0));
            assert!(receiver.try_recv().is_err(), "one at a time");
            drop(release);
            [receiver.recv_timeout(TIMEOUT).unwrap(), receiver.recv_timeout(TIMEOUT).unwrap()]
        });
        assert_eq!(receiver.await.unwrap(), [1, 2]);
        let all_done = async {
            while readers.pending() > 0 {
                tokio::task::yield_now().await;
            }
        };
        tokio::time::timeout(TIMEOUT, all_done).await.unwrap();
    }
}
