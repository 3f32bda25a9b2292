//! A ticker for periodic background tasks.

use std::time::Duration;

use platform::watch;

/// An interval timer that stops at shutdown.
pub struct Ticks {
    interval: tokio::time::Interval,
    shutdown: watch::Receiver<bool>,
}

impl Ticks {
    /// Creates a ticker whose first tick is immediate.
    pub fn new(period: Duration, shutdown: watch::Receiver<bool>) -> Self {
        let mut interval = tokio::time::interval(period);
        interval.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        Self { interval, shutdown }
    }

    /// Waits for the next tick. Returns `false` at shutdown.
    pub async fn next(&mut self) -> bool {
        tokio::select! {
            biased;
            _ = self.interval.tick() => true,
            _ = self.shutdown.wait_for(|stop| *stop) => false,
        }
    }
}
