//! C12, transactions: a half message is delivered exactly once after its transaction commits, and never
//! otherwise.
//!
//! The producer decides the outcome when it sends the half message, and records it in the history. It ends
//! some transactions itself and leaves the rest to check-backs; either is recorded before it is sent.
//! Whatever happens to the nodes, the checker therefore knows each decision and the earliest time at which
//! the group could have learned it.

use super::deliveries::{deliveries, drained_at};
use super::verdict::{Verdict, events_of_read, events_of_send};
use crate::history::{FaultSpan, History, Outcome, Send};

/// How long a healthy group may take to check back on a half message. RocketMQ's defaults are 6 s until the
/// first check and 30 s until the next.
pub const CHECK_BACK_TIMEOUT_NS: u64 = 45_000_000_000;

/// Checks every half message.
pub fn check(history: &History) -> Verdict {
    let mut verdict = Verdict::new("C12", "transactions");
    let seen = deliveries(&history.txn, &mut verdict);
    let drained = drained_at(&history.txn.reads);
    let spans = history.fault_spans();
    for send in &history.txn.sends {
        let value = &send.value;
        let Some(seen) = seen.get(&*send.attempt) else {
            if send.commits && send.acked().is_some() {
                check_missing(send, &spans, drained.get(&*send.queue), &mut verdict);
            }
            continue;
        };
        let mut reject = |message: String| {
            verdict.reject(message, events_of_send(send).chain(events_of_read(seen.first_read)));
        };
        if send.outcome == Outcome::Failed {
            reject(format!("{value} was delivered although its half message definitely failed"));
        }
        if !send.commits {
            reject(format!("{value} was delivered although its transaction was rolled back"));
        } else if history.txn_ended.get(&*send.attempt).is_none_or(|ended| seen.first < *ended) {
            reject(format!("{value} was delivered before its transaction was committed"));
        }
        seen.reject_duplicates(send, &mut verdict);
    }
    verdict
}

/// A committed message that was not delivered is lost if its queue was drained after the check-back timeout.
fn check_missing(send: &Send, spans: &[FaultSpan<'_>], drained: Option<&u64>, verdict: &mut Verdict) {
    let Some(acked) = send.acked() else { return };
    let healed = spans.iter().map(|span| span.to).max().unwrap_or(0);
    let deadline = acked.ns.max(healed).saturating_add(CHECK_BACK_TIMEOUT_NS);
    match drained {
        Some(until) if *until > deadline => {
            let message = format!("{} was committed but never delivered to {}", send.value, send.queue);
            verdict.reject(message, events_of_send(send));
        }
        Some(_) => verdict.mark_unknown(format!("the run did not wait long enough for {}", send.value)),
        None => verdict.mark_unknown(format!("{} was not read to its end", send.queue)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::checker::Validity;
    use crate::checker::script::{Script, assert_only, assert_valid};
    use crate::history::Function;

    /// A history with two half messages: `x` will be committed and `y` rolled back.
    fn script() -> Script {
        let mut script = Script::new();
        script.acked(1, "a", 0).drain_all(&["a"]).half(5, "x", true).half(6, "y", false);
        script
    }

    #[test]
    fn only_committed_messages_are_delivered() {
        let mut script = script();
        script.txn_poll(9, &[], false).txn_end(5, "x", Function::TxnEnd).txn_end(6, "y", Function::TxnCheck);
        script.txn_poll(9, &[("x", 0)], false).txn_poll(9, &[("x", 0)], true);
        assert_valid(&script.history());
    }

    #[test]
    fn each_kind_of_violation_is_caught() {
        type Case = fn(&mut Script) -> &mut Script;
        let cases: [(Case, &str); 5] = [
            (
                |s| s.txn_poll(9, &[("x", 0)], true).txn_end(5, "x", Function::TxnEnd),
                "x was delivered before its transaction was committed",
            ),
            (
                |s| s.txn_end(5, "x", Function::TxnEnd).txn_poll(9, &[("x", 0), ("y", 1)], true),
                "y was delivered although its transaction was rolled back",
            ),
            (
                |s| s.txn_end(5, "x", Function::TxnCheck).txn_poll(9, &[("x", 0), ("x", 3)], true),
                "x was delivered 2 times: x/0 offset 0, x/0 offset 3",
            ),
            (
                |s| s.txn_end(5, "x", Function::TxnEnd).later(50_000).txn_poll(9, &[], true),
                "x was committed but never delivered to x/0",
            ),
            (
                |s| s.txn_end(5, "x", Function::TxnEnd).txn_poll(9, &[("x", 0), ("z", 1)], true),
                "z was delivered but never sent",
            ),
        ];
        for (case, expected) in cases {
            let mut script = script();
            case(&mut script);
            let verdict = assert_only(&script.history(), &["C12"]);
            assert_eq!(verdict.witnesses[0].what, expected);
        }
    }

    #[test]
    fn a_run_that_ends_too_early_is_unknown() {
        let mut script = script();
        script.txn_end(5, "x", Function::TxnEnd).later(1_000).txn_poll(9, &[], true);
        assert_eq!(check(&script.history()).validity, Validity::Unknown);
    }
}
