//! C23, popped: a popped message stays invisible to other consumers for its invisible time, is redelivered
//! until it is acknowledged, and is never delivered after that.
//!
//! A pop takes effect at some point between its invocation and its completion. If two pops return the same
//! message, one of them must have been able to take effect after the other's lease expired. A request to
//! change the invisible time may shorten the lease, counted from its invocation.

use std::collections::{BTreeMap, HashMap};

use super::verdict::{Verdict, events, events_of_read, events_of_send};
use crate::fault::FaultKind;
use crate::history::{EventTime, Function, History, Op, Outcome, Read, Send};

/// Brokers truncate times to milliseconds.
const ROUNDING_NS: u64 = 50_000_000;

/// All operations on one message.
#[derive(Default)]
struct Lifecycle<'a> {
    pops: Vec<(EventTime, &'a Read)>,
    acks: Vec<&'a Op>,
    lease_changes: Vec<&'a Op>,
}

/// Checks every message of the `pop` workload.
pub fn check(history: &History) -> Verdict {
    let mut verdict = Verdict::new("C23", "popped");
    let lifecycles = lifecycles(history, &mut verdict);
    let has_clock_jump = history.faults.iter().any(|fault| fault.kind == FaultKind::ClockJump);
    let last_pop = last_pops(&history.popped.reads);
    for send in &history.popped.sends {
        let lifecycle = lifecycles.get(&*send.attempt);
        if send.outcome == Outcome::Failed
            && let Some((_, pop)) = lifecycle.and_then(|lifecycle| lifecycle.pops.first())
        {
            let message = format!("{} was popped although its send definitely failed", send.value);
            verdict.reject(message, events_of_send(send).chain(events_of_read(pop)));
        }
        if let Some(lifecycle) = lifecycle {
            lifecycle.check_not_redelivered(send, &mut verdict);
            if !has_clock_jump {
                lifecycle.check_leases(send, &mut verdict);
            }
        }
        // A message that was or may have been acknowledged need not be delivered again.
        if lifecycle.is_some_and(|lifecycle| lifecycle.acks.iter().any(|ack| ack.outcome != Outcome::Failed))
        {
            continue;
        }
        let (Some(acked), topic) = (send.acked(), topic_of(&send.queue)) else { continue };
        match last_pop.get(topic) {
            Some(last) if *last > acked => {
                let problem = lifecycle
                    .map_or("was never popped", |_| "was popped but never acknowledged or redelivered");
                let message = format!("{} {problem}", send.value);
                let pops = lifecycle
                    .into_iter()
                    .flat_map(|lifecycle| &lifecycle.pops)
                    .flat_map(|(_, pop)| events_of_read(pop));
                verdict.reject(message, events_of_send(send).chain(pops));
            }
            _ => verdict.mark_unknown(format!("{topic} was not popped until it was empty")),
        }
    }
    verdict
}

fn topic_of(queue: &str) -> &str {
    queue.split('/').next().unwrap_or(queue)
}

/// For each topic, the invocation time of the final pop, which found it empty.
fn last_pops(pops: &[Read]) -> HashMap<&str, EventTime> {
    let done = pops.iter().filter(|pop| pop.done && pop.outcome == Outcome::Acked);
    done.map(|pop| (&*pop.queue, pop.invoked)).collect()
}

/// The lifecycles, by attempt ID. Rejects messages that are corrupt or were never sent.
fn lifecycles<'a>(history: &'a History, verdict: &mut Verdict) -> BTreeMap<&'a str, Lifecycle<'a>> {
    let mut lifecycles: BTreeMap<&str, Lifecycle<'_>> =
        history.popped.sends.iter().map(|send| (&*send.attempt, Lifecycle::default())).collect();
    for pop in history.popped.reads.iter().filter(|pop| pop.outcome == Outcome::Acked) {
        let Some(completed) = pop.completed else { continue };
        for record in &pop.records {
            if let Some(damage) = &record.damage {
                let message = format!("{} offset {}: {damage}", pop.queue, record.queue_offset);
                verdict.reject(message, events_of_read(pop));
            } else if let Some(lifecycle) = lifecycles.get_mut(&*record.attempt) {
                lifecycle.pops.push((completed, pop));
            } else {
                verdict.reject(format!("{} was popped but never sent", record.value), events_of_read(pop));
            }
        }
    }
    for op in &history.ops {
        let Some(lifecycle) = op.attempt.as_deref().and_then(|attempt| lifecycles.get_mut(attempt)) else {
            continue;
        };
        match op.function {
            Function::PopAck => lifecycle.acks.push(op),
            Function::PopLater => lifecycle.lease_changes.push(op),
            _ => {}
        }
    }
    for lifecycle in lifecycles.values_mut() {
        lifecycle.pops.sort_unstable_by_key(|(completed, _)| *completed);
    }
    lifecycles.retain(|_, lifecycle| !lifecycle.pops.is_empty());
    lifecycles
}

impl Lifecycle<'_> {
    /// Rejects a pop that follows a successful acknowledgement.
    fn check_not_redelivered(&self, send: &Send, verdict: &mut Verdict) {
        let done = self.acks.iter().filter_map(|ack| Some((ack.succeeded_at()?, ack)));
        let Some((done, ack)) = done.min_by_key(|(done, _)| *done) else { return };
        if let Some((_, pop)) = self.pops.iter().find(|(_, pop)| pop.invoked > done) {
            let message = format!("{} was popped again after it was acknowledged", send.value);
            verdict.reject(message, events(ack.invoked, ack.completed).chain(events_of_read(pop)));
        }
    }

    /// Rejects a pop during another consumer's lease.
    fn check_leases(&self, send: &Send, verdict: &mut Verdict) {
        for pair in self.pops.windows(2) {
            let [(first_at, first), (second_at, second)] = pair else { continue };
            if second_at.ns < self.visible_from(first) && first_at.ns < self.visible_from(second) {
                let message = format!(
                    "{} was popped twice within {} ms, with an invisible time of {} ms",
                    send.value,
                    (second_at.ns - first.invoked.ns) / 1_000_000,
                    first.lease_ms
                );
                verdict.reject(message, events_of_read(first).chain(events_of_read(second)));
            }
        }
    }

    /// The earliest time at which the message may be delivered again after `pop`, in nanoseconds.
    fn visible_from(&self, pop: &Read) -> u64 {
        let end = |from: EventTime, for_ms: u64| (from.ns + for_ms * 1_000_000).saturating_sub(ROUNDING_NS);
        let mut ns = end(pop.invoked, pop.lease_ms);
        for change in self.lease_changes.iter().filter(|change| Some(change.invoked) > pop.completed) {
            ns = ns.min(end(change.invoked, change.number.unwrap_or(0)));
        }
        ns
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::checker::Validity;
    use crate::checker::script::{Script, assert_only, assert_valid};

    /// A history in which `x` is ready to be popped. Leases last a second.
    fn script() -> Script {
        let mut script = Script::new();
        script.acked(1, "a", 0).drain_all(&["a"]).send_to_pop(5, "x");
        script
    }

    #[test]
    fn an_unacked_message_is_redelivered_when_its_lease_expires() {
        let mut script = script();
        script.pop(9, &["x"]).later(1_000).pop(8, &["x"]);
        script.pop_op(8, "x", Function::PopLater, 300).later(300).pop(9, &["x"]);
        script.pop_op(9, "x", Function::PopAck, 0).last_pop(9);
        assert_valid(&script.history());
    }

    #[test]
    fn each_kind_of_violation_is_caught() {
        type Case = fn(&mut Script) -> &mut Script;
        let cases: [(Case, &str); 5] = [
            (
                |s| s.pop(9, &["x"]).pop_op(9, "x", Function::PopAck, 0).later(2_000).pop(8, &["x"]),
                "x was popped again after it was acknowledged",
            ),
            (
                |s| s.pop(9, &["x"]).later(500).pop(8, &["x"]).pop_op(8, "x", Function::PopAck, 0),
                "x was popped twice within 503 ms, with an invisible time of 1000 ms",
            ),
            (|s| s.later(9_000), "x was never popped"),
            (|s| s.pop(9, &["x"]).later(9_000), "x was popped but never acknowledged or redelivered"),
            (|s| s.pop(9, &["x", "z"]).pop_op(9, "x", Function::PopAck, 0), "z was popped but never sent"),
        ];
        for (case, expected) in cases {
            let mut script = script();
            case(&mut script).last_pop(9);
            let verdict = assert_only(&script.history(), &["C23"]);
            assert_eq!(verdict.witnesses[0].what, expected);
        }
    }

    #[test]
    fn a_topic_that_was_not_drained_is_unknown() {
        let mut script = script();
        script.pop(9, &["x"]);
        assert_eq!(check(&script.history()).validity, Validity::Unknown);
    }
}
