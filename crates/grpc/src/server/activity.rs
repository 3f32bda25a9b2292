//! The activity of a connection: the responses that it has not sent yet, and the signs of a client that is
//! dead, stalled, flooding or idle.

use std::sync::Arc;
use std::time::Duration;

use bytes::{Buf, Bytes};
use parking_lot::Mutex;
use tokio::sync::Notify;

use super::unsent::{FREE_BYTES, UnsentTotal};
use crate::limits::{
    CHECK_INTERVAL, CONTROL_FRAMES_MAX, HOG_TIMEOUT, IDLE_TIMEOUT, STALL_TIMEOUT, UNSENT_BYTES_MAX,
};

/// Clients that estimate their bandwidth send a ping for every round trip in which they receive data. Each
/// response therefore excuses one control frame, and one more for every so many bytes.
const BYTES_PER_PING: usize = 4_096;

/// The counters of one connection. Only its own task uses them, so the lock is never contended.
pub(super) struct Activity {
    state: Mutex<State>,
    room: Notify,
    total: Arc<UnsentTotal>,
    /// Notified when the connection starts to count against `total`.
    counted: Notify,
}

#[derive(Default)]
struct State {
    unsent_bytes: usize,
    /// The bytes sent since [`Activity::hogging`] last looked.
    sent_bytes: usize,
    control_frames: usize,
    /// The time since bytes arrived. Like the next two, it advances at each check.
    silent: Duration,
    /// The time for which responses have been waiting without one being sent.
    blocked: Duration,
    /// The time since the last call.
    idle: Duration,
}

/// The result of [`Activity::check`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Health {
    Active,
    Idle,
    Silent,
    NotReading,
}

impl Activity {
    pub fn new(total: Arc<UnsentTotal>) -> Self {
        Self { state: Mutex::default(), room: Notify::new(), total, counted: Notify::new() }
    }

    /// Records input that has this many control frames. Returns whether the client is within its limit.
    pub fn on_read(&self, control_frames: usize) -> bool {
        let mut state = self.state.lock();
        state.silent = Duration::ZERO;
        state.control_frames += control_frames;
        state.control_frames <= CONTROL_FRAMES_MAX
    }

    pub fn on_call(&self) {
        self.state.lock().idle = Duration::ZERO;
    }

    /// Must be called once in every [`CHECK_INTERVAL`].
    pub fn check(&self, has_calls: bool) -> Health {
        let mut state = self.state.lock();
        state.control_frames = 0;
        state.silent += CHECK_INTERVAL;
        state.blocked = if state.unsent_bytes > 0 { state.blocked + CHECK_INTERVAL } else { Duration::ZERO };
        state.idle = if has_calls { Duration::ZERO } else { state.idle + CHECK_INTERVAL };
        if state.silent >= STALL_TIMEOUT {
            Health::Silent
        } else if state.blocked >= STALL_TIMEOUT {
            Health::NotReading
        } else if state.idle >= IDLE_TIMEOUT {
            Health::Idle
        } else {
            Health::Active
        }
    }

    /// Waits until fewer than [`UNSENT_BYTES_MAX`] bytes are unsent.
    pub async fn room(&self) {
        // Chunks are dropped on this task, so none can be between the check and the wait.
        while self.state.lock().unsent_bytes >= UNSENT_BYTES_MAX {
            self.room.notified().await;
        }
    }

    /// Like [`Self::room`], and also waits until the server has room for messages.
    pub async fn room_for_messages(&self) {
        loop {
            self.room().await;
            if !self.total.is_full() {
                return;
            }
            self.total.room().await;
        }
    }

    /// Completes once the client has stalled while holding memory that others wait for.
    pub async fn hogging(&self) {
        let is_counted = || self.state.lock().unsent_bytes > FREE_BYTES;
        loop {
            if !is_counted() {
                self.counted.notified().await;
            }
            self.state.lock().sent_bytes = 0;
            tokio::time::sleep(HOG_TIMEOUT).await;
            // Small responses get through even if the client has stopped reading its messages.
            if is_counted() && self.state.lock().sent_bytes < FREE_BYTES && self.total.is_full() {
                return;
            }
        }
    }

    /// Counts `bytes` as unsent until the result is dropped.
    pub fn track(self: &Arc<Self>, bytes: Bytes) -> Chunk {
        let length = bytes.len();
        let mut state = self.state.lock();
        let before = state.unsent_bytes;
        state.unsent_bytes += length;
        self.total.update(before, state.unsent_bytes);
        if (before..state.unsent_bytes).contains(&FREE_BYTES) {
            self.counted.notify_one();
        }
        Chunk { bytes, length, activity: Arc::clone(self) }
    }
}

/// A part of a response on its way to the socket.
pub(super) struct Chunk {
    bytes: Bytes,
    length: usize,
    activity: Arc<Activity>,
}

impl Buf for Chunk {
    fn remaining(&self) -> usize {
        self.bytes.remaining()
    }

    fn chunk(&self) -> &[u8] {
        self.bytes.chunk()
    }

    fn advance(&mut self, count: usize) {
        self.bytes.advance(count);
        let mut state = self.activity.state.lock();
        state.sent_bytes += count;
        state.control_frames = state.control_frames.saturating_sub(1 + count / BYTES_PER_PING);
    }
}

impl Drop for Chunk {
    fn drop(&mut self) {
        let mut state = self.activity.state.lock();
        let was_full = state.unsent_bytes >= UNSENT_BYTES_MAX;
        self.activity.total.update(state.unsent_bytes, state.unsent_bytes - self.length);
        state.unsent_bytes -= self.length;
        if self.bytes.is_empty() {
            state.blocked = Duration::ZERO;
        }
        drop(state);
        if was_full {
            self.activity.room.notify_waiters();
        }
    }
}
