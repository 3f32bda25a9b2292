//! Whether a push consumer has received a response. If it has not, renewal keeps those messages from everyone.
//!
//! The protocol has no confirmation, but the next receive for the same queue is evidence. An SDK sends it at once after a
//! success, unless its cache is full, and a second later after a failure. On its own connection, only a timeout loses a response.

use std::time::Duration;

use parking_lot::Mutex;

/// How long the SDKs pause after a receive has failed.
const FAILURE_BACKOFF: Duration = Duration::from_secs(1);
/// For how many lease lengths a doubtful response may make no progress. By default that is 15 minutes, like a remoting
/// consumer's `consumeTimeout`.
const PATIENCE_LEASES: u32 = 15;

/// Doubles a time limit with each attempt, so that a listener that is merely slow succeeds in the end.
pub fn for_attempt(limit: Duration, attempt: i32) -> Duration {
    limit * (1 << (attempt.clamp(1, 16) - 1))
}

/// One receive of a push consumer. The times are monotonic.
#[derive(Clone)]
pub struct PushReceive {
    pub queue_id: i32,
    pub attempt_id: String,
    pub opened_at: Duration,
    /// The client may have given up after this.
    pub deadline: Duration,
    /// Whether this connection gets all of the client's receives.
    pub is_direct: bool,
    pub repeats_attempt_id: bool,
}

/// A response with messages.
pub struct PushResponse {
    receive: PushReceive,
    sent_at: Duration,
    arrival: Mutex<Arrival>,
}

#[derive(Clone, Copy)]
enum Arrival {
    /// A failure would be followed by a receive on this connection.
    Presumed,
    Confirmed,
    /// `ahead` is the number of older messages at `checked_at`, once they have been counted.
    Doubtful {
        checked_at: Duration,
        ahead: Option<usize>,
    },
    Missed,
}

impl PushResponse {
    pub fn new(receive: PushReceive, sent_at: Duration) -> Self {
        let doubtful = Arrival::Doubtful { checked_at: sent_at, ahead: None };
        Self {
            arrival: Mutex::new(if receive.is_direct { Arrival::Presumed } else { doubtful }),
            receive,
            sent_at,
        }
    }

    /// Records the next receive for the same queue.
    pub fn record_next(&self, next: &PushReceive) {
        let (own, mut arrival) = (&self.receive, self.arrival.lock());
        let is_in_time = next.opened_at < own.deadline;
        *arrival = match *arrival {
            _ if next.attempt_id == own.attempt_id => Arrival::Missed,
            Arrival::Presumed if is_in_time || own.repeats_attempt_id => Arrival::Confirmed,
            Arrival::Presumed => Arrival::Doubtful { checked_at: next.opened_at, ahead: None },
            Arrival::Doubtful { .. } if is_in_time && next.opened_at < self.sent_at + FAILURE_BACKOFF => {
                Arrival::Confirmed
            }
            unchanged => unchanged,
        };
    }

    /// Records that one of the leases has ended. That does not prove its arrival, since a reset or an expiry also ends leases.
    pub fn record_progress(&self, now: Duration) {
        if let Arrival::Doubtful { checked_at, .. } = &mut *self.arrival.lock() {
            *checked_at = now;
        }
    }

    /// A doubtful response may be waiting in the consumer's cache for as long as the older messages get fewer.
    pub fn is_missed(
        &self,
        now: Duration,
        lease: Duration,
        attempt: i32,
        count_ahead: impl FnOnce() -> usize,
    ) -> bool {
        let mut arrival = self.arrival.lock();
        if let Arrival::Doubtful { checked_at, ahead } = *arrival
            && now >= checked_at + for_attempt(lease * PATIENCE_LEASES, attempt)
        {
            let count = count_ahead();
            let may_be_waiting = ahead.map_or(count > 0, |before| count < before);
            *arrival = if may_be_waiting {
                Arrival::Doubtful { checked_at: now, ahead: Some(count) }
            } else {
                Arrival::Missed
            };
        }
        matches!(*arrival, Arrival::Missed)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MINUTE: Duration = Duration::from_secs(60);
    const JAVA: (bool, bool) = (true, true);
    const GO: (bool, bool) = (true, false);
    const GATEWAY: (bool, bool) = (false, true);

    fn receive((is_direct, repeats_attempt_id): (bool, bool), id: &str, at_s: u64) -> PushReceive {
        let (opened_at, deadline) = (Duration::from_secs(at_s), Duration::from_secs(at_s + 20));
        PushReceive {
            queue_id: 0,
            attempt_id: id.to_owned(),
            opened_at,
            deadline,
            is_direct,
            repeats_attempt_id,
        }
    }

    fn response(client: (bool, bool)) -> PushResponse {
        PushResponse::new(receive(client, "a", 0), Duration::ZERO)
    }

    fn minutes_until_missed(response: &PushResponse, attempt: i32, ahead: fn(u32) -> u32) -> Option<u32> {
        (0..180)
            .find(|minute| response.is_missed(MINUTE * *minute, MINUTE, attempt, || ahead(*minute) as usize))
    }

    #[test]
    fn the_next_receive_decides_how_long_a_response_is_renewed() {
        for (client, next, expected) in [
            (JAVA, Some(("a", 21)), Some(0)),
            (JAVA, Some(("b", 21)), None),
            (GO, None, None),
            (GO, Some(("b", 5)), None),
            (GO, Some(("b", 21)), Some(16)),
            (GATEWAY, None, Some(15)),
            (GATEWAY, Some(("b", 0)), None),
            (GATEWAY, Some(("b", 1)), Some(15)),
        ] {
            let response = response(client);
            if let Some((id, at_s)) = next {
                response.record_next(&receive(client, id, at_s));
            }
            assert_eq!(minutes_until_missed(&response, 1, |_| 0), expected, "{client:?} {next:?}");
        }
    }

    #[test]
    fn progress_and_further_attempts_earn_more_time() {
        assert_eq!(minutes_until_missed(&response(GATEWAY), 3, |_| 0), Some(60));
        assert_eq!(minutes_until_missed(&response(GATEWAY), 1, |_| 5), Some(30));
        assert_eq!(
            minutes_until_missed(&response(GATEWAY), 1, |minute| 60_u32.saturating_sub(minute)),
            Some(75)
        );
        let settled = response(GATEWAY);
        settled.record_progress(10 * MINUTE);
        assert_eq!(minutes_until_missed(&settled, 1, |_| 0), Some(25));
    }
}
