//! What a node knows of messages with a time of delivery, beside the queue that they wait in and the replicated table.

use std::sync::{Mutex, MutexGuard};

use platform::Histogram;

use super::claims::TimerClaims;
use super::client_clock::ClientClocks;
use super::clocks::ClockOffsets;

/// Bounds of what deliveries are late by, in milliseconds.
const LATENESS_BUCKETS_MS: [u64; 9] = [10, 25, 50, 100, 200, 500, 1_000, 5_000, 60_000];

/// Nothing of it outlives the process.
#[derive(Debug)]
pub struct TimerState {
    clocks: Mutex<ClockOffsets>,
    pub(super) claims: TimerClaims,
    pub(super) client_clocks: ClientClocks,
    /// How late messages were committed to their queues, in milliseconds.
    pub lateness: Histogram,
}

impl Default for TimerState {
    fn default() -> Self {
        Self {
            clocks: Mutex::default(),
            claims: TimerClaims::default(),
            client_clocks: ClientClocks::default(),
            lateness: Histogram::new(&LATENESS_BUCKETS_MS),
        }
    }
}

impl TimerState {
    /// How clocks stood to each other when records came.
    pub(super) fn clocks(&self) -> MutexGuard<'_, ClockOffsets> {
        self.clocks.lock().expect("nothing panics while it holds this lock")
    }
}
