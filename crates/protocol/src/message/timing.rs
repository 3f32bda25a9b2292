//! The due time of a timer message, as stored in the consume queue.
//!
//! It takes the place of the tag hash, so that millions of timers can be ordered without reading the
//! messages. RocketMQ does the same for delay levels, but this encoding is Trireme's own:
//!
//! ```text
//! due, milliseconds since the epoch: 42 bits | whole delay, seconds, rounded up: 22 bits
//! ```

use super::codec::MessageView;
use super::properties;
use crate::names;

const DELAY_BITS: u32 = 22;
/// Marks a delay that is too long to encode (48 days or more).
const DELAY_LONG: u64 = (1 << DELAY_BITS) - 1;
/// The latest due time, which is in the year 2109.
const DUE_MS_MAX: u64 = (1 << (u64::BITS - DELAY_BITS)) - 1;

/// A message's due time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Timing {
    /// The due time in milliseconds, by the clock of the node that accepted the message.
    pub due_ms: u64,
    /// The delay since the message was accepted, in seconds, rounded up. `None` if it is unknown or very
    /// long.
    pub delay_s: Option<u32>,
}

impl Timing {
    /// Reads the timing of a stored message. A message without one is due immediately.
    pub fn of(view: &MessageView<'_>) -> Self {
        let ms = |name| view.property(name).and_then(|text| text.parse::<u64>().ok());
        let due_ms = ms(properties::TIMER_OUT_MS).unwrap_or(0).min(DUE_MS_MAX);
        let delay_s = ms(properties::TIMER_ENQUEUE_MS)
            .map(|enqueued_ms| due_ms.saturating_sub(enqueued_ms).div_ceil(1_000))
            .filter(|delay_s| *delay_s < DELAY_LONG)
            .map(|delay_s| delay_s as u32);
        Self { due_ms, delay_s }
    }

    /// Encodes the timing for the consume queue.
    pub fn to_code(self) -> i64 {
        let delay_s = self.delay_s.map_or(DELAY_LONG, u64::from).min(DELAY_LONG);
        (self.due_ms.min(DUE_MS_MAX) << DELAY_BITS | delay_s) as i64
    }

    /// Decodes the timing from a consume queue entry.
    pub fn from_code(code: i64) -> Self {
        let code = code as u64;
        let delay_s = code & DELAY_LONG;
        Self { due_ms: code >> DELAY_BITS, delay_s: (delay_s != DELAY_LONG).then_some(delay_s as u32) }
    }
}

/// The code stored in a message's consume queue entry: its tag hash or, in the timer topic, its due time.
pub fn queue_code(view: &MessageView<'_>) -> i64 {
    if view.topic == names::TIMER_TOPIC { Timing::of(view).to_code() } else { view.tag_hash() }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn timings_round_trip_and_saturate() {
        let code = |due_ms, delay_s| Timing { due_ms, delay_s }.to_code();
        for (due_ms, delay_s) in [(0, Some(0)), (1_795_247_540_000, Some(259_200)), (DUE_MS_MAX, None)] {
            assert_eq!(Timing::from_code(code(due_ms, delay_s)), Timing { due_ms, delay_s });
        }
        assert_eq!(code(u64::MAX, Some(u32::MAX)), code(DUE_MS_MAX, None));
        assert!(code(1_000, None) < code(1_001, Some(0)), "ordered by time first");
    }
}
