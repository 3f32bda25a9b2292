//! What a node knows of messages with a time of delivery, beside the queue that they wait in and the replicated table.

use std::sync::{Mutex, MutexGuard};

use platform::Histogram;

use super::askers::Askers;
use super::claims::Claims;
use super::clocks::Clocks;

/// Bounds of what deliveries are late by, in milliseconds.
const LATE_MS: [u64; 9] = [10, 25, 50, 100, 200, 500, 1_000, 5_000, 60_000];

/// Nothing of it outlives the process.
#[derive(Debug)]
pub struct Notes {
    clocks: Mutex<Clocks>,
    pub(super) claims: Claims,
    pub(super) askers: Askers,
    /// How late messages were committed to their queues, in milliseconds.
    pub late: Histogram,
}

impl Default for Notes {
    fn default() -> Self {
        Self {
            clocks: Mutex::default(),
            claims: Claims::default(),
            askers: Askers::default(),
            late: Histogram::new(&LATE_MS),
        }
    }
}

impl Notes {
    /// How clocks stood to each other when records came.
    pub(super) fn clocks(&self) -> MutexGuard<'_, Clocks> {
        self.clocks.lock().expect("nothing panics while it holds this lock")
    }
}
