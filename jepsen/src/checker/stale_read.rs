//! C8, stale read: the maximum offset that a leader reports covers every message acknowledged before the
//! request.
//!
//! A query for the maximum offset is linearizable. A pull that a leader serves may be stale by one election
//! timeout, because a partitioned leader needs that long to notice. Messages that were read and later
//! disappear are left to C1.

use std::collections::HashMap;

use super::verdict::{Verdict, events, events_of_read, events_of_send, node_of};
use crate::history::{EventTime, Function, History, Send};

/// How long a partitioned leader may keep serving pulls: the maximum election timeout, plus a margin for a
/// busy machine.
pub const LEASE_NS: u64 = 500_000_000;

/// Checks the maximum offsets that queries and pulls returned.
pub fn check(history: &History) -> Verdict {
    let mut verdict = Verdict::new("C8", "stale-read");
    let acks = Acks::new(history);
    for op in history.ops.iter().filter(|op| op.function == Function::Max) {
        let (Some(queue), Some(max_offset), Some(_)) = (&op.queue, op.number, op.succeeded_at()) else {
            continue;
        };
        if let Some((send, highest)) = acks.before(queue, op.invoked)
            && max_offset <= highest
        {
            let node = op.node.as_deref().unwrap_or("a node");
            let message = format!(
                "{} was acknowledged at {queue} offset {highest}, but {node} later returned {max_offset} \
                 as the maximum offset",
                send.value
            );
            verdict.reject(message, events_of_send(send).chain(events(op.invoked, op.completed)));
        }
    }
    for read in history.successful_reads().filter(|read| read.term.is_some()) {
        let Some(max_offset) = read.max else { continue };
        let cutoff = EventTime { event: 0, ns: read.invoked.ns.saturating_sub(LEASE_NS) };
        if let Some((send, highest)) = acks.before(&read.queue, cutoff)
            && max_offset <= highest
        {
            let message = format!(
                "{} was acknowledged at {} offset {highest}, but {}, the leader of term {}, served a pull \
                 more than {} ms later with the maximum offset {max_offset}",
                send.value,
                read.queue,
                node_of(read),
                read.term.unwrap_or(0),
                LEASE_NS / 1_000_000
            );
            verdict.reject(message, events_of_send(send).chain(events_of_read(read)));
        }
    }
    verdict
}

/// For each queue, in acknowledgement order: the send with the highest offset so far.
struct Acks<'a>(HashMap<&'a str, Vec<(EventTime, &'a Send, u64)>>);

impl<'a> Acks<'a> {
    fn new(history: &'a History) -> Self {
        let mut queues: HashMap<&str, Vec<_>> = HashMap::new();
        for (send, acked, position) in history.acked_sends() {
            queues.entry(&send.queue).or_default().push((acked, send, position.queue_offset));
        }
        for acks in queues.values_mut() {
            acks.sort_by_key(|(acked, ..)| *acked);
            for at in 1..acks.len() {
                let (_, before, highest) = acks[at - 1];
                if highest > acks[at].2 {
                    (acks[at].1, acks[at].2) = (before, highest);
                }
            }
        }
        Self(queues)
    }

    /// The highest offset acknowledged before `at`, with its send.
    fn before(&self, queue: &str, at: EventTime) -> Option<(&'a Send, u64)> {
        let acks = self.0.get(queue)?;
        let count = acks.partition_point(|(acked, ..)| acked.ns < at.ns);
        acks[..count].last().map(|(_, send, highest)| (*send, *highest))
    }
}

#[cfg(test)]
mod tests {
    use crate::checker::script::{Script, assert_only, assert_valid};

    #[test]
    fn a_maximum_above_all_acks_is_valid() {
        let mut script = Script::new();
        script.max(7, "n0", 0).acked(1, "a", 0).max(7, "n0", 1).acked(1, "b", 1).max(7, "n0", 2);
        script.later(600).poll_of_leader(9, "n0", 1, &[("a", 0), ("b", 1)], 2).drain_all(&["a", "b"]);
        assert_valid(&script.history());
    }

    #[test]
    fn a_maximum_below_an_ack_is_caught() {
        let mut script = Script::new();
        script.acked(1, "a", 0).acked(1, "b", 1).max(7, "n0", 1).drain_all(&["a", "b"]);
        let verdict = assert_only(&script.history(), &["C8"]);
        assert_eq!(
            verdict.witnesses[0].what,
            "b was acknowledged at t/0 offset 1, but n0 later returned 1 as the maximum offset"
        );
    }

    #[test]
    fn a_stale_pull_is_caught_once_the_lease_has_expired() {
        let stale = |wait_ms| {
            let mut script = Script::new();
            script.acked(1, "a", 0).acked(1, "b", 1).later(wait_ms);
            script.poll_of_leader(9, "n0", 1, &[("a", 0)], 1).drain_all(&["a", "b"]);
            script.history()
        };
        assert_valid(&stale(100));
        let verdict = assert_only(&stale(600), &["C8"]);
        assert!(verdict.witnesses[0].what.contains("the leader of term 1"), "{verdict:#?}");
    }

    #[test]
    fn a_follower_may_be_behind() {
        let mut script = Script::new();
        script.acked(1, "a", 0).later(600).poll(9, &[]).drain_all(&["a"]);
        assert_valid(&script.history());
    }
}
