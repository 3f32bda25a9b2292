//! The overdraft: a little of the disk reserve, which keeps quiet topics sending while retention makes room.
//!
//! Relocations and deliveries must be written before they free a segment, so they can fill a disk for a moment although
//! the flood is already refused.

use std::collections::BTreeMap;
use std::time::Duration;

/// The fractions of a segment that one topic, and all topics together, may draw.
const TOPIC_SHARE: u64 = 32;
const TOTAL_SHARE: u64 = 8;
/// A disk that stays full for this long, with the log in one segment, is not about to have room.
const GRACE: Duration = Duration::from_secs(10);

/// The bytes that were drawn in one segment. The default admits nothing.
#[derive(Default)]
pub struct Overdraft {
    segment: u64,
    segment_bytes: u64,
    open_until: Duration,
    drawn: BTreeMap<String, u64>,
    total: u64,
}

impl Overdraft {
    /// Starts afresh with each segment, and extends the grace period unless the disk `is_full`.
    pub fn renew(&mut self, appended: u64, segment_bytes: u64, is_full: bool, now: Duration) {
        let segment = appended / segment_bytes;
        let has_rolled = self.segment_bytes > 0 && segment != self.segment;
        if has_rolled {
            *self = Self::default();
        }
        if has_rolled || !is_full {
            self.open_until = now + GRACE;
        }
        (self.segment, self.segment_bytes) = (segment, segment_bytes);
    }

    /// Whether `topic` may add `bytes`. Like the headroom, it may take only as much as it leaves.
    pub fn allows(&self, topic: &str, bytes: u64, now: Duration) -> bool {
        let drawn = self.drawn.get(topic).unwrap_or(&0) + bytes;
        let left = (self.segment_bytes / TOTAL_SHARE).saturating_sub(self.total + bytes);
        self.is_open(now) && drawn <= left.min(self.segment_bytes / TOPIC_SHARE)
    }

    /// Charges `bytes` to `topic`, if that is allowed.
    pub fn draw(&mut self, topic: &str, bytes: u64, now: Duration) -> bool {
        if !self.allows(topic, bytes, now) {
            return false;
        }
        *self.drawn.entry(topic.to_owned()).or_default() += bytes;
        self.total += bytes;
        true
    }

    pub fn is_open(&self, now: Duration) -> bool {
        now < self.open_until
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn it_is_bounded_in_bytes_and_in_time() {
        let (mut overdraft, start) = (Overdraft::default(), Duration::ZERO);
        overdraft.renew(0, 3_200, true, start);
        assert!(!overdraft.draw("quiet", 1, start), "the disk was full from the start");
        overdraft.renew(0, 3_200, false, start);
        assert_eq!([100, 100, 101].map(|bytes| overdraft.allows("a", bytes, start)), [true, true, false]);
        let admitted =
            ["a", "b", "c", "d"].map(|topic| (0..99).filter(|_| overdraft.draw(topic, 10, start)).count());
        assert_eq!(admitted, [10, 10, 10, 5]);
        assert!(overdraft.draw("quiet", 1, start));
        overdraft.renew(400, 3_200, true, GRACE);
        assert!(!overdraft.draw("quiet", 1, GRACE));
        overdraft.renew(3_200, 3_200, true, GRACE);
        assert!(overdraft.draw("a", 100, GRACE));
    }
}
