//! When messages with a time of delivery are due on this node's own monotonic clock.
//!
//! The time that a record says is one of the clock of whoever led when it was taken in, and so is the time at which that was. Such
//! clocks jump, and differ from node to node. So each node notes how its monotonic clock and that one stood to each other
//! when the record came: then it is due when its whole delay has passed since, whatever any wall clock does meanwhile. Of what
//! was there before the node looked, or came while it was catching up, only the time in the record is known: it is taken
//! by this node's own wall clock, but for no more than the whole delay.

use std::collections::VecDeque;

use protocol::message::Timing;

/// What a mark may make a record late by, in milliseconds: without it there would be one a look.
const SPREAD_MS: i64 = 25;
/// More marks than this are put together, and records may be later by more.
const MARKS_MAX: usize = 1_024;

/// Of records that came one after the other while both clocks stood to each other as before.
#[derive(Clone, Copy, Debug)]
struct Mark {
    /// Behind the last of them. The first is the one behind those of the mark before.
    end: u64,
    /// The monotonic clock less the other one, in milliseconds: the least and the most that was seen. The most counts, for no message
    /// may come early.
    min_ms: i64,
    max_ms: i64,
    /// Monotonic time at which the last of them was there, in milliseconds.
    seen_ms: i64,
}

/// How the clocks stood to each other, by record.
#[derive(Debug, Default)]
pub struct ClockOffsets {
    /// By `end`, ascending.
    marks: VecDeque<Mark>,
    /// Behind the last record that was looked at.
    end: u64,
}

impl ClockOffsets {
    /// Behind the last record that was looked at.
    pub fn end(&self) -> u64 {
        self.end
    }

    /// Records up to `end` are there at `now_ms` of the monotonic clock, and the clock that their times are told by says `wall_ms`,
    /// or said so a little while ago.
    pub fn observe(&mut self, end: u64, now_ms: i64, wall_ms: i64) {
        if end <= self.end {
            return;
        }
        self.end = end;
        let offset_ms = now_ms.saturating_sub(wall_ms);
        let mark = Mark { end, min_ms: offset_ms, max_ms: offset_ms, seen_ms: now_ms };
        self.push_merged(mark, SPREAD_MS);
        let mut spread_ms = SPREAD_MS;
        while self.marks.len() > MARKS_MAX {
            spread_ms = spread_ms.saturating_mul(2);
            for mark in std::mem::take(&mut self.marks) {
                self.push_merged(mark, spread_ms);
            }
        }
    }

    fn push_merged(&mut self, mark: Mark, spread_ms: i64) {
        if let Some(last) = self.marks.back_mut() {
            let (min_ms, max_ms) = (last.min_ms.min(mark.min_ms), last.max_ms.max(mark.max_ms));
            if max_ms.saturating_sub(min_ms) <= spread_ms {
                *last = Mark { min_ms, max_ms, ..mark };
                return;
            }
        }
        self.marks.push_back(mark);
    }

    /// All records before `first` are done with.
    pub fn trim_below(&mut self, first: u64) {
        while self.marks.front().is_some_and(|mark| mark.end <= first) {
            self.marks.pop_front();
        }
    }

    /// Monotonic time at which a record is due, in milliseconds; `None` if it was not looked at yet.
    pub fn due_at_ms(&self, offset: u64, timing: Timing) -> Option<i64> {
        let mark = self.marks.get(self.marks.partition_point(|mark| mark.end <= offset))?;
        let due_at_ms = (timing.due_ms as i64).saturating_add(mark.max_ms);
        let latest_ms = timing.delay_s.map(|delay_s| mark.seen_ms + i64::from(delay_s) * 1_000);
        Some(latest_ms.map_or(due_at_ms, |latest_ms| due_at_ms.min(latest_ms)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Taken in at `enqueued_ms` of the leader's clock, for `delay_ms` later.
    fn timing(enqueued_ms: u64, delay_ms: u64) -> Timing {
        Timing { due_ms: enqueued_ms + delay_ms, delay_s: Some(delay_ms.div_ceil(1_000) as u32) }
    }

    #[test]
    fn a_record_is_due_after_its_delay_regardless_of_the_leader_clock() {
        let mut clocks = ClockOffsets::default();
        // The second leader is 60 s behind, the clock of the third one is set forward by an hour.
        let leaders = [5_000_000, 4_940_000, 8_600_000];
        for (n, wall_ms) in leaders.into_iter().enumerate() {
            clocks.observe(n as u64 + 1, 100 + n as i64, wall_ms);
        }
        for (n, wall_ms) in leaders.into_iter().enumerate() {
            let due = clocks.due_at_ms(n as u64, timing(wall_ms as u64, 7_000));
            assert_eq!(due, Some(7_100 + n as i64));
        }
        assert_eq!(clocks.due_at_ms(3, timing(0, 0)), None, "not looked at");
        clocks.trim_below(2);
        assert_eq!(clocks.marks.len(), 1);
    }

    #[test]
    fn an_older_record_is_due_by_the_local_clock_but_within_its_delay() {
        let mut clocks = ClockOffsets::default();
        // This node was started at 1,000 s.
        clocks.observe(9, 50, 1_000_000);
        assert_eq!(clocks.due_at_ms(0, timing(990_000, 15_000)), Some(5_050));
        assert_eq!(clocks.due_at_ms(0, timing(900_000, 15_000)), Some(-84_950), "long due");
        assert_eq!(clocks.due_at_ms(0, timing(1_600_000, 15_000)), Some(15_050), "by a clock that was ahead");
    }

    #[test]
    fn merging_marks_can_make_a_record_late_but_never_early() {
        let mut clocks = ClockOffsets::default();
        for n in 0..100_000_u64 {
            // Seen up to 20 ms late; once in a thousand records the clock goes back by half a second.
            let now_ms = n as i64 * 20;
            let wall_ms = 1_000_000 + now_ms - n as i64 / 1_000 * 500;
            clocks.observe(n + 1, now_ms + n as i64 % 20, wall_ms);
        }
        assert!(clocks.marks.len() <= MARKS_MAX);
        for n in (0..100_000_u64).step_by(977) {
            let now_ms = n as i64 * 20;
            let wall_ms = 1_000_000 + now_ms - n as i64 / 1_000 * 500;
            let due = clocks.due_at_ms(n, timing(wall_ms as u64, 3_000)).unwrap();
            assert!((now_ms + 3_000..=now_ms + 3_000 + SPREAD_MS).contains(&due), "{n}: {due}");
        }
    }

    #[test]
    fn the_number_of_marks_is_bounded() {
        let mut clocks = ClockOffsets::default();
        for n in 0..10_000_u64 {
            clocks.observe(n + 1, 0, i64::from(n % 2 == 0) * 1_000 * n as i64);
        }
        assert!(clocks.marks.len() <= MARKS_MAX, "{}", clocks.marks.len());
        clocks.observe(u64::MAX, i64::MAX, i64::MIN);
        assert!(clocks.due_at_ms(0, Timing { due_ms: u64::MAX, delay_s: None }).is_some());
    }
}
