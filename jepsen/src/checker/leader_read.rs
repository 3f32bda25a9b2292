//! C15, leader read: `GET /leader` is linearizable.
//!
//! Across successive reads, neither the term nor the read index decreases. Each term has one leader, and it
//! matches the nodes' own status. Every send acknowledged before a read is at or below its read index. Once
//! the group is idle, the name server's route points to the leader.

use std::collections::HashMap;

use super::verdict::{Verdict, events, events_of_send};
use crate::history::{Function, History, Op, Send, StatusSample};

/// Checks the quorum-confirmed reads and the final route.
pub fn check(history: &History) -> Verdict {
    let mut verdict = Verdict::new("C15", "leader-read");
    let completed = |function| {
        history.ops.iter().filter(move |op| op.function == function && op.succeeded_at().is_some())
    };
    let reads: Vec<&Op> = completed(Function::Leader).collect();
    check_monotonic(&reads, &mut verdict);
    check_one_leader_per_term(history, &reads, &mut verdict);
    check_read_index(history, &reads, &mut verdict);
    for route in completed(Function::Route).filter(|route| route.done) {
        let newest = history.samples.iter().filter(|seen| seen.is_leader && seen.at < route.invoked);
        let Some(newest) = newest.max_by_key(|seen| seen.term) else { continue };
        // Status is only sampled, so a read may already have seen a later leader.
        let is_later = |read: &&&Op| read.completed < Some(route.invoked) && read.term > Some(newest.term);
        let later = reads.iter().filter(is_later).max_by_key(|read| read.term);
        let leader = later.and_then(|read| read.leader.as_deref()).unwrap_or(&newest.node);
        if route.leader.as_deref() != Some(leader) {
            let named = route.leader.as_deref().unwrap_or("no node");
            let message =
                format!("{leader} is the leader, but the name server's final route points to {named}");
            verdict
                .reject(message, [newest.at.event].into_iter().chain(events(route.invoked, route.completed)));
        }
    }
    verdict
}

fn check_monotonic(reads: &[&Op], verdict: &mut Verdict) {
    let mut by_completion = reads.to_vec();
    by_completion.sort_by_key(|read| read.completed);
    let mut by_completion = by_completion.into_iter().peekable();
    let (mut term, mut index): (Option<&Op>, Option<&Op>) = (None, None);
    for read in reads {
        while let Some(before) = by_completion.next_if(|before| before.completed < Some(read.invoked)) {
            if term.is_none_or(|best| best.term < before.term) {
                term = Some(before);
            }
            if index.is_none_or(|best| best.number < before.number) {
                index = Some(before);
            }
        }
        let mut check_not_lower = |field: &str, before: Option<&Op>, value: fn(&Op) -> Option<u64>| {
            let Some(before) = before else { return };
            let (Some(old), Some(new)) = (value(before), value(read)) else { return };
            if new < old {
                let message = format!("a confirmed read returned {field} {old}, and a later one {new}");
                let evidence = events(before.invoked, before.completed);
                verdict.reject(message, evidence.chain(events(read.invoked, read.completed)));
            }
        };
        check_not_lower("term", term, |op| op.term);
        check_not_lower("read index", index, |op| op.number);
    }
}

fn check_one_leader_per_term(history: &History, reads: &[&Op], verdict: &mut Verdict) {
    let mut leaders: HashMap<u64, &Op> = HashMap::new();
    let mut seen: HashMap<u64, &StatusSample> = HashMap::new();
    for sample in history.samples.iter().filter(|sample| sample.is_leader) {
        seen.entry(sample.term).or_insert(sample);
    }
    for read in reads {
        let (Some(term), Some(leader)) = (read.term, &read.leader) else { continue };
        let first = *leaders.entry(term).or_insert(read);
        let evidence = events(read.invoked, read.completed);
        if first.leader != read.leader {
            let other = first.leader.as_deref().unwrap_or_default();
            let message = format!("confirmed reads named {other} and {leader} as leaders of term {term}");
            verdict.reject(message, events(first.invoked, first.completed).chain(evidence));
        } else if let Some(sample) = seen.get(&term).filter(|sample| sample.node != *leader) {
            let message =
                format!("a confirmed read named {leader}, but {} is the leader of term {term}", sample.node);
            verdict.reject(message, evidence.chain([sample.at.event]));
        }
    }
}

fn check_read_index(history: &History, reads: &[&Op], verdict: &mut Verdict) {
    let mut acks: Vec<(&Send, u64)> =
        history.acked_sends().filter_map(|(send, ..)| Some((send, send.log_index?))).collect();
    acks.sort_by_key(|(send, _)| send.completed);
    let mut acks = acks.into_iter().peekable();
    let mut highest: Option<(&Send, u64)> = None;
    for read in reads {
        while let Some(acked) = acks.next_if(|(send, _)| send.completed < Some(read.invoked)) {
            if highest.is_none_or(|(_, best)| best < acked.1) {
                highest = Some(acked);
            }
        }
        if let (Some((send, index)), Some(read_index)) = (highest, read.number)
            && read_index < index
        {
            let message = format!(
                "{} was acknowledged at log index {index}, but a later confirmed read returned read index \
                 {read_index}",
                send.value
            );
            verdict.reject(message, events_of_send(send).chain(events(read.invoked, read.completed)));
        }
    }
}

#[cfg(test)]
mod tests {
    use crate::checker::script::{Script, assert_only, assert_valid};

    fn script() -> Script {
        let mut script = Script::new();
        script.invoke(1, "a").ack_in(1, 0, 1, 9).drain_all(&["a"]);
        script
    }

    #[test]
    fn reads_of_rising_terms_are_valid_and_the_route_follows() {
        let mut script = script();
        script.leader(7, 1, "n0", 9).leader(7, 1, "n0", 12).leader(8, 3, "n2", 14).status("n2", 3, "leader");
        script.route(7, Some("n2"));
        assert_valid(&script.history());
    }

    #[test]
    fn each_kind_of_stale_read_is_caught() {
        type Case = fn(&mut Script) -> &mut Script;
        let cases: [(Case, &str); 7] = [
            (
                |s| s.leader(7, 3, "n1", 9).leader(7, 2, "n2", 10),
                "a confirmed read returned term 3, and a later one 2",
            ),
            (
                |s| s.leader(7, 1, "n0", 12).leader(7, 1, "n0", 11),
                "a confirmed read returned read index 12, and a later one 11",
            ),
            (
                |s| s.leader(7, 2, "n1", 9).leader(7, 2, "n2", 9),
                "confirmed reads named n1 and n2 as leaders of term 2",
            ),
            (|s| s.leader(7, 1, "n1", 9), "a confirmed read named n1, but n0 is the leader of term 1"),
            (
                |s| s.leader(7, 1, "n0", 8),
                "a was acknowledged at log index 9, but a later confirmed read returned read index 8",
            ),
            (|s| s.route(7, Some("n1")), "n0 is the leader, but the name server's final route points to n1"),
            // A read saw a leader that the status monitor has not sampled yet.
            (
                |s| s.leader(7, 5, "n1", 12).route(7, Some("n0")),
                "n1 is the leader, but the name server's final route points to n0",
            ),
        ];
        for (case, expected) in cases {
            let mut script = script();
            case(&mut script);
            let verdict = assert_only(&script.history(), &["C15"]);
            assert_eq!(verdict.witnesses[0].what, expected);
        }
    }
}
