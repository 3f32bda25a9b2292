//! C13, delay: a delayed message is delivered exactly once, never early, and not much later than requested.
//!
//! All times come from the harness's monotonic clock. A message was stored between the invocation and the
//! completion of its send, and delivered before the poll that returned it completed.
//!
//! An active fault excuses late delivery until `RECOVERY_NS` after it is healed; a clock jump does not. A
//! clock jump in either direction between the send and the delivery excuses early delivery. In a run with
//! retention the workload itself fills the disks, so a period in which the group rejects sends counts as a
//! fault. C24 checks that this period ends.

use std::collections::HashMap;
use std::ops::Range;

use super::deliveries::{deliveries, drained_at};
use super::verdict::{Verdict, events_of_read, events_of_send};
use crate::fault::FaultKind;
use crate::history::{EventTime, History, Outcome, Send};

/// Tolerance for early delivery. Store timestamps are truncated to milliseconds, and the broker's timer may
/// fire within one.
pub const EARLY_NS: u64 = 50_000_000;
/// Tolerance for late delivery, which allows for the poll interval and a busy machine.
pub const LATE_NS: u64 = 3_000_000_000;
/// How long a group may take to resume service after a fault is healed.
pub const RECOVERY_NS: u64 = 5_000_000_000;

/// Checks every delayed message.
pub fn check(history: &History) -> Verdict {
    let mut verdict = Verdict::new("C13", "delay");
    let seen = deliveries(&history.delayed, &mut verdict);
    let spans = disruptions(history);
    let drained = drained_at(&history.delayed.reads);
    for send in &history.delayed.sends {
        let delay_ns = send.delay_ms * 1_000_000;
        let Some(seen) = seen.get(&*send.attempt) else {
            check_missing(send, delay_ns, &spans, &drained, &mut verdict);
            continue;
        };
        if send.outcome == Outcome::Failed {
            let message = format!("{} was delivered although its send definitely failed", send.value);
            verdict.reject(message, events_of_send(send).chain(events_of_read(seen.first_read)));
        }
        seen.reject_duplicates(send, &mut verdict);
        let due = send.invoked.ns + delay_ns;
        if seen.first.ns + EARLY_NS < due && !clock_jumped(history, send, seen.first) {
            let message =
                format!("{} was delivered {} ms early", send.value, (due - seen.first.ns) / 1_000_000);
            verdict.reject(message, events_of_send(send).chain(events_of_read(seen.first_read)));
        }
        if let Some(acked) = send.acked() {
            let deadline = deadline(acked.ns + delay_ns, &spans);
            if seen.first.ns > deadline {
                let late = (seen.first.ns - acked.ns - delay_ns) / 1_000_000;
                let message = format!("{} was delivered {late} ms late", send.value);
                verdict.reject(message, events_of_send(send).chain(events_of_read(seen.first_read)));
            }
        }
    }
    verdict
}

/// The periods that excuse a late delivery, in nanoseconds, sorted by start time.
fn disruptions(history: &History) -> Vec<Range<u64>> {
    let faults = history.fault_spans().into_iter().filter(|span| span.fault.kind != FaultKind::ClockJump);
    let mut spans: Vec<_> = faults.map(|span| span.from..span.to).collect();
    if history.start.retention {
        let mut refused_since = None;
        for send in &history.sends {
            if let Some(acked) = send.acked() {
                spans.extend(refused_since.take().map(|from| from..acked.ns));
            } else if send.outcome == Outcome::Failed {
                refused_since.get_or_insert(send.invoked.ns);
            }
        }
        spans.extend(refused_since.map(|from| from..history.end_ns));
        spans.sort_by_key(|span| span.start);
    }
    spans
}

fn check_missing(
    send: &Send,
    delay_ns: u64,
    spans: &[Range<u64>],
    drained: &HashMap<&str, u64>,
    verdict: &mut Verdict,
) {
    let Some(acked) = send.acked() else { return };
    let deadline = deadline(acked.ns + delay_ns, spans);
    match drained.get(&*send.queue) {
        Some(until) if *until > deadline => {
            let message = format!("{} was acknowledged but never delivered to {}", send.value, send.queue);
            verdict.reject(message, events_of_send(send));
        }
        Some(_) => verdict.mark_unknown(format!("the run did not wait long enough for {}", send.value)),
        None => verdict.mark_unknown(format!("{} was not read to its end", send.queue)),
    }
}

fn clock_jumped(history: &History, send: &Send, seen: EventTime) -> bool {
    let mut jumps = history.faults.iter().filter(|fault| fault.kind == FaultKind::ClockJump);
    jumps.any(|fault| fault.at > send.invoked && fault.at < seen)
}

/// The latest acceptable delivery time for a message that is due at `due`.
fn deadline(due: u64, spans: &[Range<u64>]) -> u64 {
    let mut deadline = due + LATE_NS;
    // Spans are ordered by start time, so one fault's grace period can extend into the next.
    for span in spans {
        let recovered = span.end.saturating_add(RECOVERY_NS);
        if span.start <= deadline && recovered >= due {
            deadline = deadline.max(recovered.saturating_add(LATE_NS));
        }
    }
    deadline
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::checker::Validity;
    use crate::checker::script::{Script, assert_only, assert_valid};

    /// A history with one message that is delayed by a second.
    fn script() -> Script {
        let mut script = Script::new();
        script.acked(1, "a", 0).drain_all(&["a"]).delayed(5, "x", 1_000);
        script
    }

    #[test]
    fn one_timely_delivery_is_valid() {
        let mut script = script();
        script.delay_poll(9, &[], false).later(1_100).delay_poll(9, &[("x", 0)], false);
        script.later(5_000).delay_poll(9, &[("x", 0)], true);
        assert_valid(&script.history());
    }

    #[test]
    fn a_fault_excuses_late_delivery_until_it_is_healed() {
        let late = |fault: bool, ms| {
            let mut script = script();
            if fault {
                script.fault(FaultKind::Pause, "n0", "installed");
            }
            script.later(9_000);
            if fault {
                script.fault(FaultKind::Pause, "n0", "healed");
            }
            script.later(ms).delay_poll(9, &[("x", 0)], true);
            script.history()
        };
        assert_valid(&late(true, 1_000));
        assert_only(&late(false, 1_000), &["C13"]);
        let verdict = assert_only(&late(true, 9_000), &["C13"]);
        assert!(verdict.witnesses[0].what.starts_with("x was delivered 17"), "{verdict:#?}");
    }

    #[test]
    fn refused_sends_excuse_being_late_only_in_a_run_that_fills_the_disks() {
        let validity = |retention, ms| {
            let mut script = script();
            script.failed(1, "full").later(9_000).acked(1, "b", 2);
            let mut history = script.later(ms).delay_poll(9, &[("x", 0)], true).history();
            history.start.retention = retention;
            check(&history).validity
        };
        assert_eq!(validity(true, 1_000), Validity::Valid);
        assert_eq!(validity(true, 9_000), Validity::Invalid);
        assert_eq!(validity(false, 1_000), Validity::Invalid);
    }

    #[test]
    fn a_clock_jump_excuses_early_but_not_late_delivery() {
        let jumped = |wait_ms| {
            let mut script = script();
            script.fault(FaultKind::ClockJump, "n0", "installed").later(wait_ms);
            script.delay_poll(9, &[("x", 0)], true).fault(FaultKind::ClockJump, "n0", "healed");
            script.history()
        };
        assert_valid(&jumped(100));
        assert_only(&jumped(9_000), &["C13"]);
    }

    #[test]
    fn each_kind_of_violation_is_caught() {
        type Case = fn(&mut Script) -> &mut Script;
        let cases: [(Case, &str); 5] = [
            (|s| s.delay_poll(9, &[("x", 0)], true), "x was delivered 997 ms early"),
            (|s| s.later(9_000).delay_poll(9, &[], true), "x was acknowledged but never delivered to d/0"),
            (
                |s| s.later(1_100).delay_poll(9, &[("x", 0), ("x", 1)], true),
                "x was delivered 2 times: d/0 offset 0, d/0 offset 1",
            ),
            (|s| s.later(1_100).delay_poll(9, &[("x", 0), ("y", 1)], true), "y was delivered but never sent"),
            (|s| s.later(6_000).delay_poll(9, &[("x", 0)], true), "x was delivered 5002 ms late"),
        ];
        for (case, expected) in cases {
            let mut script = script();
            case(&mut script);
            let verdict = assert_only(&script.history(), &["C13"]);
            assert_eq!(verdict.witnesses[0].what, expected);
        }
    }

    #[test]
    fn a_queue_that_was_not_drained_is_unknown() {
        assert_eq!(check(&script().history()).validity, Validity::Unknown);
    }
}
