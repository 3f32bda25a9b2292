//! Exponential backoff.

use std::time::Duration;

/// The delay after `failures` in a row: `min` after the first, and doubled after each further one, up to `max`.
pub fn backoff(failures: u32, min: Duration, max: Duration) -> Duration {
    min.saturating_mul(2_u32.saturating_pow(failures.saturating_sub(1))).min(max)
}
