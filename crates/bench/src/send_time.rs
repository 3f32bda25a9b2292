//! Send times with microsecond resolution.
//!
//! A message's born timestamp counts milliseconds, which is as long as a whole delivery. So its `flag`, which
//! brokers pass through unchanged, also carries the low bits of the sender's monotonic clock.

use std::time::Duration;

/// The two clocks must agree this closely, or the message was sent by another process.
const TOLERANCE: Duration = Duration::from_millis(1);

/// The flag for a message that is sent at monotonic time `now`.
pub(crate) fn to_flag(now: Duration) -> i32 {
    now.as_micros() as i32 & i32::MAX
}

/// The age at `now` of a message with this `flag`, which is `coarse_age` old by its born timestamp.
pub(crate) fn age(flag: i32, coarse_age: Duration, now: Duration) -> Duration {
    let age = Duration::from_micros((to_flag(now).wrapping_sub(flag) & i32::MAX) as u64);
    if age.abs_diff(coarse_age) <= TOLERANCE { age } else { coarse_age }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_age_is_precise_even_when_the_flag_wraps() {
        let elapsed = Duration::from_micros(730);
        for sent_at in [5, (1 << 31) - 100, 1 << 40].map(Duration::from_micros) {
            assert_eq!(age(to_flag(sent_at), Duration::from_millis(1), sent_at + elapsed), elapsed);
        }
    }

    #[test]
    fn a_foreign_message_keeps_its_coarse_age() {
        for flag in [0, -1, i32::MIN] {
            assert_eq!(age(flag, Duration::from_millis(3), Duration::from_secs(9)), Duration::from_millis(3));
        }
    }
}
