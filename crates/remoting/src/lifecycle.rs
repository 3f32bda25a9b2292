//! A connection's life cycle, and the signals that wake its two tasks.

use std::sync::atomic::{AtomicU8, Ordering};

use tokio::sync::Notify;

/// Requests are read and answered.
const OPEN: u8 = 0;
/// No more requests are read. The connection closes once those in flight are answered.
const FINISHING: u8 = 1;
/// The final phase.
const CLOSED: u8 = 2;

/// The phase of a connection. It only moves forward: open, finishing, closed.
#[derive(Debug)]
pub(crate) struct Lifecycle {
    phase: AtomicU8,
    /// Wakes the read task to recheck the phase and its limits.
    reader_wake: Notify,
    /// Wakes the write task to recheck its queue and the phase.
    writer_wake: Notify,
    /// Signaled once on close, to interrupt a blocked write.
    writer_stop: Notify,
}

impl Lifecycle {
    pub fn new() -> Self {
        Self {
            phase: AtomicU8::new(OPEN),
            reader_wake: Notify::new(),
            writer_wake: Notify::new(),
            writer_stop: Notify::new(),
        }
    }

    pub fn is_open(&self) -> bool {
        self.phase.load(Ordering::Acquire) == OPEN
    }

    pub fn is_finishing(&self) -> bool {
        self.phase.load(Ordering::Acquire) == FINISHING
    }

    pub fn is_closed(&self) -> bool {
        self.phase.load(Ordering::Acquire) == CLOSED
    }

    /// Moves from open to finishing. Does nothing in any other phase.
    pub fn finish(&self) {
        let result = self.phase.compare_exchange(OPEN, FINISHING, Ordering::AcqRel, Ordering::Acquire);
        if result.is_ok() {
            self.wake_reader();
            self.wake_writer();
        }
    }

    /// Moves to closed. Returns `true` the first time, in which case the caller must call
    /// [`stop_tasks`](Self::stop_tasks).
    pub fn close(&self) -> bool {
        self.phase.swap(CLOSED, Ordering::AcqRel) != CLOSED
    }

    /// Wakes both tasks, wherever they are waiting, so that they see the close.
    pub fn stop_tasks(&self) {
        self.wake_reader();
        self.wake_writer();
        self.writer_stop.notify_one();
    }

    pub fn wake_reader(&self) {
        self.reader_wake.notify_one();
    }

    pub fn wake_writer(&self) {
        self.writer_wake.notify_one();
    }

    /// Waits for a reader wakeup. One that was sent before the call counts.
    pub async fn reader_woken(&self) {
        self.reader_wake.notified().await;
    }

    /// Waits for a writer wakeup. One that was sent before the call counts.
    pub async fn writer_woken(&self) {
        self.writer_wake.notified().await;
    }

    /// Waits for the close. Supports a single waiter.
    pub async fn writer_stopped(&self) {
        self.writer_stop.notified().await;
    }
}
