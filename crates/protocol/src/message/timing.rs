//! When a message with a time of delivery is due. The consume queue keeps it in place of a tag's hash, so that millions of them can be
//! put in order without a look at the messages. RocketMQ does so with messages of a delay level; what exactly stands there is ours.
//!
//! ```text
//! due, milliseconds since the epoch: 42 bits | whole delay, seconds, rounded up: 22 bits
//! ```

use super::codec::MessageView;
use super::properties;
use crate::names;

const DELAY_BITS: u32 = 22;
/// The delay is longer than can be said: 48 days.
const DELAY_LONG: u64 = (1 << DELAY_BITS) - 1;
/// In the year 2109.
const DUE_MS_MAX: u64 = (1 << (u64::BITS - DELAY_BITS)) - 1;

/// When a message is due.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Timing {
    /// By the clock of whoever took it in, in milliseconds.
    pub due_ms: u64,
    /// How long that was after it was taken in, in seconds, rounded up; `None` if that is not known or very long.
    pub delay_s: Option<u32>,
}

impl Timing {
    /// Of a stored message. One that does not say is due at once.
    pub fn of(view: &MessageView<'_>) -> Self {
        let ms = |name| view.property(name).and_then(|text| text.parse::<u64>().ok());
        let due_ms = ms(properties::TIMER_OUT_MS).unwrap_or(0).min(DUE_MS_MAX);
        let delay_s = ms(properties::TIMER_ENQUEUE_MS)
            .map(|enqueued_ms| due_ms.saturating_sub(enqueued_ms).div_ceil(1_000))
            .filter(|delay_s| *delay_s < DELAY_LONG)
            .map(|delay_s| delay_s as u32);
        Self { due_ms, delay_s }
    }

    /// What the consume queue keeps.
    pub fn to_code(self) -> i64 {
        let delay_s = self.delay_s.map_or(DELAY_LONG, u64::from).min(DELAY_LONG);
        (self.due_ms.min(DUE_MS_MAX) << DELAY_BITS | delay_s) as i64
    }

    /// From what the consume queue keeps.
    pub fn from_code(code: i64) -> Self {
        let code = code as u64;
        let delay_s = code & DELAY_LONG;
        Self { due_ms: code >> DELAY_BITS, delay_s: (delay_s != DELAY_LONG).then_some(delay_s as u32) }
    }
}

/// What the consume queue keeps of a message beside its place: the hash of its tag, or when it is due.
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
