//! Pacing for the log that a leader sends to a new member, so that the application's writes go first.

use std::time::Duration;

use tokio::time::Instant;

/// The default limit.
pub(super) const BYTES_PER_SECOND: u64 = 64 << 20;
/// The period over which rates are measured.
const WINDOW: Duration = Duration::from_millis(250);
/// A log that grows by less than this in a window counts as idle, and is copied without a limit.
const IDLE_BYTES: u64 = 2 << 10;

/// Limits a copy to a fixed rate *plus* the rate at which the log grows, so that it always catches up.
#[derive(Default)]
pub(super) struct CopyPacer {
    /// The start of the current window, and the end of the log at that time.
    window: Option<(Instant, u64)>,
    sent_bytes: u64,
    is_busy: bool,
}

impl CopyPacer {
    /// Records that `bytes` were sent, and returns how long to pause. A limit of 0 means none.
    pub(super) fn pause_after(&mut self, bytes: u64, log_end: u64, limit: u64, now: Instant) -> Duration {
        let (started_at, start_end) = *self.window.get_or_insert((now, log_end));
        let (elapsed, grown_bytes) = (now - started_at, log_end.saturating_sub(start_end));
        self.is_busy |= grown_bytes >= IDLE_BYTES;
        self.sent_bytes += bytes;
        let mut pause = Duration::ZERO;
        if self.is_busy && limit > 0 {
            let micros =
                u128::from(self.sent_bytes.saturating_sub(grown_bytes)) * 1_000_000 / u128::from(limit);
            pause = Duration::from_micros(micros as u64).saturating_sub(elapsed);
        }
        if elapsed >= WINDOW {
            *self = Self {
                window: Some((now + pause, log_end)),
                sent_bytes: 0,
                is_busy: grown_bytes >= IDLE_BYTES,
            };
        }
        pause
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: u64 = 1 << 20;

    /// The seconds that it takes to send 100 MiB with a limit of 10 MiB/s, if each MiB takes 1 ms to send.
    fn seconds_to_copy(written_per_second: u64) -> f64 {
        let (mut pacer, start) = (CopyPacer::default(), Instant::now());
        let mut elapsed = Duration::ZERO;
        for _ in 0..100 {
            elapsed += Duration::from_millis(1);
            let log_end = written_per_second * elapsed.as_millis() as u64 / 1000;
            elapsed += pacer.pause_after(MIB, log_end, 10 * MIB, start + elapsed);
        }
        elapsed.as_secs_f64()
    }

    #[test]
    fn a_copy_is_limited_only_while_the_log_grows_and_still_gains_on_it() {
        assert!(seconds_to_copy(0) < 0.2);
        let light = seconds_to_copy(MIB / 4);
        assert!((9.0..11.0).contains(&light), "{light}");
        let heavy = seconds_to_copy(40 * MIB);
        assert!((1.5..2.5).contains(&heavy), "{heavy}");
    }
}
