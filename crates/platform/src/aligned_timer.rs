//! Timer coalescing for periodic tasks.

use std::time::Duration;

use tokio::time::{Instant, Sleep, sleep_until};

/// Aligns periodic tasks to a common origin, so that those with related periods run in the same wakeup. Waking
/// an idle thread costs far more than the checks that most of them make.
#[derive(Clone, Copy, Debug)]
pub struct AlignedTimer {
    origin: Instant,
}

impl AlignedTimer {
    /// Creates a timer whose origin is now. Copies share it.
    pub fn start() -> Self {
        Self { origin: Instant::now() }
    }

    /// Sleeps until the next multiple of `period` since the origin, which is at most `period` away.
    pub fn tick(&self, period: Duration) -> Sleep {
        let now = Instant::now();
        let phase_ns = (now - self.origin).as_nanos() % period.as_nanos().max(1);
        sleep_until(now + period - Duration::from_nanos(phase_ns as u64))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn ticks_fall_on_multiples_of_their_period() {
        let timer = AlignedTimer::start();
        for (period_ms, expected_ms) in [(30, 30), (100, 100), (100, 200), (250, 250), (100, 300)] {
            timer.tick(Duration::from_millis(period_ms)).await;
            assert_eq!(timer.origin.elapsed(), Duration::from_millis(expected_ms));
        }
    }
}
