//! A running hash of a simulation's events, for checking that two runs of one seed are identical.

use std::hash::Hasher;
use std::sync::Arc;

use parking_lot::Mutex;

/// Hashes a sequence of events. Clones share the state.
#[derive(Clone, Default)]
pub struct Trace(Arc<Mutex<State>>);

#[derive(Default)]
struct State {
    hash: Fnv,
    events: u64,
}

/// FNV-1a, because std's hasher is not stable across builds.
struct Fnv(u64);

impl Default for Fnv {
    fn default() -> Self {
        Self(0xcbf2_9ce4_8422_2325)
    }
}

impl Hasher for Fnv {
    fn write(&mut self, bytes: &[u8]) {
        for byte in bytes {
            self.0 = (self.0 ^ u64::from(*byte)).wrapping_mul(0x0000_0100_0000_01b3);
        }
    }

    fn finish(&self) -> u64 {
        self.0
    }
}

impl Trace {
    /// Records an event with a label and its data.
    pub fn record(&self, label: &str, bytes: &[u8]) {
        let mut state = self.0.lock();
        state.events += 1;
        state.hash.write(label.as_bytes());
        state.hash.write(bytes);
        // Diff this output to find where two runs of one seed diverge.
        tracing::trace!(
            event = state.events,
            hash = format_args!("{:016x}", state.hash.finish()),
            bytes = bytes.len(),
            "{label}"
        );
    }

    /// Returns the hash and the number of events.
    pub fn digest(&self) -> (u64, u64) {
        let state = self.0.lock();
        (state.hash.finish(), state.events)
    }
}
