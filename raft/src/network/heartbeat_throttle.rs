//! Makes a leader go quiet when its heartbeats get no response in time.
//!
//! Such a leader cannot serve, but its followers will not replace it for as long as they hear from it.

use std::time::Duration;

use openraft::Instant as _;

use crate::config::Timing;
use crate::timestamp::RaftInstant;

/// Heartbeats are throttled after this many in a row get no response, or only a late one.
pub(super) const UNANSWERED_MAX: u32 = 8;
/// A quiet period lasts at least this many heartbeat intervals.
const QUIET_INTERVALS: u32 = 20;
/// The same in maximum election timeouts: one each for the lease, a follower's timeout, and the election.
const QUIET_TIMEOUTS: u32 = 3;

/// The throttle for one peer.
pub(super) struct HeartbeatThrottle {
    quiet_period: Duration,
    created_at: RaftInstant,
    last_sent: RaftInstant,
    /// The peer's `last_contact` value when `unanswered` was reset.
    contact: u64,
    unanswered: u32,
    /// How often the peer was heard from between heartbeats, since it last responded to one in time.
    late: u32,
}

impl HeartbeatThrottle {
    pub(super) fn new(timing: Timing, now: RaftInstant) -> Self {
        let quiet_period = (Duration::from_millis(timing.heartbeat_ms) * QUIET_INTERVALS)
            .max(Duration::from_millis(timing.election_timeout_ms_max) * QUIET_TIMEOUTS);
        Self { quiet_period, created_at: now, last_sent: now, contact: 0, unanswered: 0, late: 0 }
    }

    /// Returns whether a heartbeat may be sent at `now`, and counts it if so. `contact` is the peer's current
    /// `last_contact` value.
    pub(super) fn try_send(
        &mut self,
        contact: u64,
        now: RaftInstant,
        quorum_acked_at: impl FnOnce() -> Option<RaftInstant>,
    ) -> bool {
        if contact != self.contact {
            (self.contact, self.unanswered, self.late) = (contact, 0, self.late.saturating_add(1));
        }
        let periods_since =
            |at| now.saturating_duration_since(at).as_millis() / self.quiet_period.as_millis();
        let is_suppressed = if self.unanswered >= UNANSWERED_MAX {
            periods_since(self.last_sent) == 0
        } else {
            // A slow peer is harmless while there is a quorum. Counting from its loss gives all peers the same quiet periods.
            self.late >= UNANSWERED_MAX
                && periods_since(quorum_acked_at().unwrap_or(self.created_at)) % 2 == 1
        };
        if !is_suppressed {
            (self.unanswered, self.last_sent) = (self.unanswered.saturating_add(1), now);
        }
        !is_suppressed
    }

    /// Notes that a heartbeat got its response in time.
    pub(super) fn record_response(&mut self) {
        self.late = 0;
    }
}

#[cfg(test)]
mod tests {
    use std::ops::Range;

    use super::*;

    const TIMING: Timing =
        Timing { heartbeat_ms: 50, election_timeout_ms_min: 140, election_timeout_ms_max: 260 };
    const INTERVAL: Duration = Duration::from_millis(TIMING.heartbeat_ms);

    #[test]
    fn unanswered_heartbeats_are_throttled() {
        let start = RaftInstant::now();
        let mut heartbeats = HeartbeatThrottle::new(TIMING, start);
        let mut sent = |contact: u64, ticks: Range<u32>| {
            let sent = ticks.filter(|tick| heartbeats.try_send(contact, start + INTERVAL * *tick, || None));
            sent.collect::<Vec<_>>()
        };
        let until = UNANSWERED_MAX;
        assert_eq!(sent(7, 0..until), (0..until).collect::<Vec<_>>());
        let next = until - 1 + QUIET_INTERVALS;
        assert_eq!(sent(7, until..next + 5), [next], "an occasional heartbeat, in case the peer returns");
        // Only heartbeats that were sent are counted, so a pause of the leader does not trigger the throttle.
        assert_eq!(sent(8, 60..62), [60, 61], "the peer responded");
    }

    #[test]
    fn late_responses_cause_quiet_periods_only_without_a_quorum() {
        let suppressed = |timing, is_late: bool, has_quorum: bool| {
            let start = RaftInstant::now();
            let mut heartbeats = HeartbeatThrottle::new(timing, start);
            let is_suppressed = |tick: &u32| {
                let now = start + INTERVAL * *tick;
                if !is_late {
                    heartbeats.record_response();
                }
                !heartbeats.try_send(u64::from(*tick), now, || has_quorum.then_some(now))
            };
            (0..80).filter(is_suppressed).collect::<Vec<_>>()
        };
        assert_eq!(suppressed(TIMING, true, false), (20..40).chain(60..80).collect::<Vec<_>>());
        assert!(suppressed(TIMING, true, true).is_empty() && suppressed(TIMING, false, false).is_empty());
        let raised = Timing { election_timeout_ms_max: 500, ..TIMING };
        assert_eq!(suppressed(raised, true, false), (30..60).collect::<Vec<_>>());
    }
}
