//! The limit on the unsent responses of all connections together.
//!
//! Deliveries wait while it is reached. It is soft by one message for each thread.

use std::sync::atomic::{AtomicUsize, Ordering};

use tokio::sync::Notify;

/// This much of a connection's unsent responses is not counted, so that only large holders can make others wait.
pub(super) const FREE_BYTES: usize = 32 << 10;

pub(super) struct UnsentTotal {
    bytes: AtomicUsize,
    bytes_max: usize,
    room: Notify,
}

impl UnsentTotal {
    pub fn new(bytes_max: usize) -> Self {
        Self { bytes: AtomicUsize::new(0), bytes_max, room: Notify::new() }
    }

    pub fn is_full(&self) -> bool {
        self.bytes.load(Ordering::SeqCst) >= self.bytes_max
    }

    /// Records that a connection's unsent bytes have gone from `before` to `after`.
    pub fn update(&self, before: usize, after: usize) {
        let [before, after] = [before, after].map(|bytes| bytes.saturating_sub(FREE_BYTES));
        if after > before {
            self.bytes.fetch_add(after - before, Ordering::SeqCst);
        } else if before > after && self.bytes.fetch_sub(before - after, Ordering::SeqCst) >= self.bytes_max {
            self.room.notify_waiters();
        }
    }

    /// Waits until the limit is not reached.
    pub async fn room(&self) {
        while self.is_full() {
            let room = self.room.notified();
            if self.is_full() {
                room.await;
            }
        }
    }
}
