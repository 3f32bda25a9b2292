//! Whether a push consumer has received a response. If it has not, renewal keeps those messages from everyone.
//!
//! The protocol has no confirmation, but the next receive for the same queue is evidence. An SDK sends it at once after a
//! success, unless its cache is full, and a second later after a failure.

use std::time::Duration;

use parking_lot::Mutex;

/// How long the SDKs pause after a receive has failed.
const FAILURE_BACKOFF: Duration = Duration::from_secs(1);
/// For how many lease lengths a message may be its consumer's oldest, after a late receive.
const DOUBTFUL_LEASES: u32 = 2;
/// The same without any evidence. By default that is 15 minutes, like a remoting consumer's `consumeTimeout`.
const UNKNOWN_LEASES: u32 = 15;

/// One receive of a push consumer. The times are monotonic.
pub struct PushReceive {
    pub queue_id: i32,
    attempt_id: String,
    opened_at: Duration,
    /// The client may have given up after this.
    deadline: Duration,
    arrival: Mutex<Arrival>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Arrival {
    Unknown,
    Doubtful,
    Missed,
    Confirmed,
}

impl PushReceive {
    pub fn new(queue_id: i32, attempt_id: String, opened_at: Duration, time_limit: Duration) -> Self {
        Self {
            queue_id,
            attempt_id,
            opened_at,
            deadline: opened_at + time_limit,
            arrival: Mutex::new(Arrival::Unknown),
        }
    }

    /// Records the receive that followed this one, whose response was sent at `sent_at`. Unless the connection `is_direct`,
    /// a gateway may have sent an earlier one elsewhere.
    pub fn record_next(&self, next: &Self, sent_at: Duration, is_direct: bool) {
        // Java, Node and Python repeat the id of a receive that has timed out. Go does not.
        self.record(if next.attempt_id == self.attempt_id {
            Arrival::Missed
        } else if next.opened_at < self.deadline.min(sent_at + FAILURE_BACKOFF) {
            Arrival::Confirmed
        } else if is_direct {
            Arrival::Doubtful
        } else {
            Arrival::Unknown
        });
    }

    /// Records that the consumer has settled one of the messages.
    pub fn confirm(&self) {
        self.record(Arrival::Confirmed);
    }

    pub fn is_confirmed(&self) -> bool {
        *self.arrival.lock() == Arrival::Confirmed
    }

    fn record(&self, evidence: Arrival) {
        let mut arrival = self.arrival.lock();
        if evidence == Arrival::Missed || matches!(*arrival, Arrival::Unknown | Arrival::Doubtful) {
            *arrival = evidence;
        }
    }

    /// Whether a message counts as missed, once it has been its consumer's oldest for `waited`. The limit doubles with each
    /// `attempt`, so that a listener that is merely slow succeeds in the end.
    pub fn is_missed(&self, waited: Duration, lease: Duration, attempt: i32) -> bool {
        let leases = match *self.arrival.lock() {
            Arrival::Confirmed => return false,
            Arrival::Missed => return true,
            Arrival::Doubtful => DOUBTFUL_LEASES,
            Arrival::Unknown => UNKNOWN_LEASES,
        };
        waited >= lease * (leases << (attempt.clamp(1, 16) - 1))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LEASE: Duration = Duration::from_secs(60);

    fn receive(id: &str, at_ms: u64) -> PushReceive {
        PushReceive::new(0, id.to_owned(), Duration::from_millis(at_ms), Duration::from_secs(20))
    }

    fn leases_until_missed(receive: &PushReceive, attempt: i32) -> Option<u32> {
        (0..1_000).find(|leases| receive.is_missed(LEASE * *leases, LEASE, attempt))
    }

    #[test]
    fn the_next_receive_decides_how_long_a_response_is_renewed() {
        for (sent_ms, next, expected) in [
            (5_000, receive("b", 5_010), None),
            (5_000, receive("a", 5_010), Some(0)),
            (5_000, receive("b", 6_000), Some(DOUBTFUL_LEASES)),
            (30_000, receive("b", 30_010), Some(DOUBTFUL_LEASES)),
        ] {
            let first = receive("a", 0);
            first.record_next(&next, Duration::from_millis(sent_ms), true);
            assert_eq!(leases_until_missed(&first, 1), expected);
        }
    }

    #[test]
    fn without_evidence_each_attempt_gets_twice_the_time() {
        let only = receive("a", 0);
        only.record_next(&receive("b", 60_000), Duration::ZERO, false);
        assert_eq!(
            [1, 3, i32::MAX].map(|attempt| leases_until_missed(&only, attempt)),
            [Some(15), Some(60), None]
        );
        only.confirm();
        only.record_next(&receive("b", 60_000), Duration::ZERO, true);
        assert_eq!(leases_until_missed(&only, 1), None);
    }
}
