//! C24, liveness: after the faults end, sends resume and every consumer reaches the end of its queue within a
//! time limit. Every change of members finishes.
//!
//! The runner marks the end of the faults in the history, and then sends to every queue until one send is
//! acknowledged. That message is the end that the queue's consumers must reach. The other checkers test
//! safety only, and a group that does nothing at all satisfies them.

use std::collections::BTreeMap;

use super::verdict::{Verdict, events_of_read, events_of_send, node_of};
use crate::history::{EventTime, FaultState, History, Read};

/// Checks that the group made progress in every queue after the faults ended.
pub fn check(history: &History) -> Verdict {
    let mut verdict = Verdict::new("C24", "liveness");
    let changes = history.faults.iter().filter(|fault| fault.kind.changes_members());
    for change in changes.filter(|change| change.state == FaultState::Indeterminate) {
        let reason = change.reason.as_deref().unwrap_or("no reason was recorded");
        verdict.reject(format!("{} did not finish: {reason}", change.kind.as_str()), [change.at.event]);
    }
    let Some((healed, limit_ms)) = history.liveness else {
        let reason = "the history does not mark the end of the faults";
        return if verdict.anomalies == 0 { verdict.skip(reason) } else { verdict };
    };
    let deadline_ns = healed.ns.saturating_add(limit_ms.saturating_mul(1_000_000));
    let mut report = |message: String, events: Vec<u64>| {
        if history.end_ns < deadline_ns {
            verdict
                .mark_unknown(format!("the history ends before the limit of {limit_ms} ms, and {message}"));
        } else {
            let message = format!("{limit_ms} ms after the faults ended, {message}");
            verdict.reject(message, [healed.event].into_iter().chain(events));
        }
    };
    let is_in_time = |at: EventTime| at.ns <= deadline_ns;
    for queue in &history.start.queues {
        let sends = history.sends.iter().filter(|send| send.queue == *queue && send.invoked > healed);
        let first_acked = sends.clone().find(|send| send.acked().is_some_and(is_in_time));
        let Some(end) = first_acked.and_then(|send| send.position) else {
            let last = sends.rev().find(|send| is_in_time(send.invoked));
            let cause = last.and_then(|send| send.cause.as_ref());
            let cause = cause.map_or_else(String::new, |cause| format!(" (last error: {cause})"));
            let message = format!("no send to {queue} had been acknowledged{cause}");
            report(message, last.into_iter().flat_map(events_of_send).collect());
            continue;
        };
        for (process, Consumer { next, last_poll }) in consumers(history, queue, deadline_ns) {
            if next <= end.queue_offset {
                let message = format!(
                    "consumer {process} of {queue} was at offset {next} and had not read offset {} (last poll at {}: {})",
                    end.queue_offset,
                    node_of(last_poll),
                    last_poll.cause.as_deref().unwrap_or("no error")
                );
                report(message, events_of_read(last_poll).collect());
            }
        }
    }
    verdict
}

/// A consumer's progress at the deadline.
struct Consumer<'a> {
    /// The offset after the highest one that the consumer has read.
    next: u64,
    last_poll: &'a Read,
}

/// The consumers of `queue`, by process.
fn consumers<'a>(history: &'a History, queue: &str, deadline_ns: u64) -> BTreeMap<u64, Consumer<'a>> {
    let mut consumers = BTreeMap::new();
    let polls = history.reads.iter().filter(|read| !read.drain && *read.queue == *queue);
    for poll in polls.take_while(|poll| poll.invoked.ns <= deadline_ns) {
        let consumer = consumers.entry(poll.process).or_insert(Consumer { next: 0, last_poll: poll });
        consumer.last_poll = poll;
        if let Some(last) = poll.records.last()
            && poll.completed.is_some_and(|at| at.ns <= deadline_ns)
        {
            consumer.next = consumer.next.max(last.queue_offset + 1);
        }
    }
    consumers
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::checker::Validity;
    use crate::checker::script::{Script, assert_only, assert_valid};
    use crate::fault::FaultKind;

    /// Two consumers have read the only message when the faults end. The limit is one second.
    fn healed() -> Script {
        let mut script = Script::new();
        script.acked(1, "a", 0).poll(8, &[("a", 0)]).poll(9, &[("a", 0)]).liveness(1_000);
        script
    }

    #[test]
    fn a_group_that_recovers_within_the_limit_is_valid() {
        let mut script = healed();
        script.failed(1, "x").later(900).acked(1, "b", 1).poll(8, &[("b", 1)]).poll(9, &[("b", 1)]);
        let history = script.later(5_000).drain_all(&["a", "b"]).history();
        assert_valid(&history);
        assert_eq!(check(&history).validity, Validity::Valid);
    }

    #[test]
    fn sends_that_stay_refused_are_invalid() {
        let verdict = assert_only(&healed().failed(1, "x").later(2_000).failed(1, "y").history(), &["C24"]);
        assert_eq!(
            verdict.witnesses[0].what,
            "1000 ms after the faults ended, no send to t/0 had been acknowledged (last error: refused)"
        );
    }

    #[test]
    fn a_member_change_that_does_not_finish_is_invalid() {
        let mut script = Script::new();
        script.fault(FaultKind::RemoveMember, "n1", "installed").acked(1, "a", 0);
        script.fault(FaultKind::RemoveMember, "n1", "indeterminate").drain_all(&["a"]);
        assert_only(&script.history(), &["C24"]);
    }

    #[test]
    fn sends_that_resume_too_late_are_invalid() {
        let mut script = healed();
        script.later(2_000).acked(1, "b", 1).poll(8, &[("b", 1)]).poll(9, &[("b", 1)]);
        assert_only(&script.drain_all(&["a", "b"]).history(), &["C24"]);
    }

    #[test]
    fn one_stalled_consumer_is_invalid_although_the_drain_finds_everything() {
        let mut script = healed();
        script.acked(1, "b", 1).poll(8, &[("b", 1)]).poll_from(9, 1, &[]).later(2_000).poll(9, &[("b", 1)]);
        let verdict = assert_only(&script.drain_all(&["a", "b"]).history(), &["C24"]);
        assert_eq!(verdict.anomalies, 1);
        assert!(verdict.witnesses[0].what.contains("consumer 9 of t/0 was at offset 1"), "{verdict:#?}");
    }

    #[test]
    fn a_history_that_ends_before_the_limit_is_unknown() {
        assert_eq!(check(&healed().failed(1, "x").history()).validity, Validity::Unknown);
    }
}
