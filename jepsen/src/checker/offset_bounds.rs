//! C11, offset bounds: no consumer offset exceeds the end of its queue or decreases without a reset.
//!
//! C9 checks that an offset has the right value. This checker is weaker, but it also works where C9 must give
//! up, because it does not need to know which commit wrote a value.

use std::collections::{BTreeMap, HashMap};

use super::verdict::{Verdict, events};
use crate::history::{EventTime, Function, History, Op};

/// Checks every consumer offset that a query returned.
pub fn check(history: &History) -> Verdict {
    let mut verdict = Verdict::new("C11", "offset-bounds");
    let ends = max_offsets(history);
    let mut registers: BTreeMap<(&str, &str), Register<'_>> = BTreeMap::new();
    for op in &history.ops {
        let (Some(group), Some(queue)) = (&op.group, &op.queue) else { continue };
        let register = registers.entry((group, queue)).or_default();
        match op.function {
            Function::Query => register.reads.extend(op.succeeded_at().map(|at| (at, op))),
            Function::Commit => register.commit_of.push(op),
            Function::Reset => register.is_reset = true,
            _ => {}
        }
    }
    for ((group, queue), register) in &registers {
        for (read_time, op) in &register.reads {
            let Some(offset) = op.number else { continue };
            // The maximum offset that a later query returned is an upper bound for all earlier offsets.
            let later =
                ends.get(queue).and_then(|ends| ends.iter().find(|(invoked, ..)| invoked > read_time));
            if let Some((_, end, witness)) = later
                && offset > *end
            {
                let message = format!("{group} is at {offset} in {queue}, which ends at {end}");
                verdict.reject(message, events(op.invoked, op.completed).chain(*witness));
            }
        }
        check_monotonic(group, queue, register, &mut verdict);
    }
    verdict
}

#[derive(Default)]
struct Register<'a> {
    reads: Vec<(EventTime, &'a Op)>,
    commit_of: Vec<&'a Op>,
    is_reset: bool,
}

/// A query for a queue's maximum offset: its invocation time, its result and its two events.
type MaxOffset = (EventTime, u64, [u64; 2]);

/// The maximum offsets of each queue, in invocation order.
fn max_offsets(history: &History) -> HashMap<&str, Vec<MaxOffset>> {
    let mut ends: HashMap<&str, Vec<MaxOffset>> = HashMap::new();
    for op in history.ops.iter().filter(|op| op.function == Function::Max) {
        if let (Some(queue), Some(end), Some(done)) = (&op.queue, op.number, op.succeeded_at()) {
            ends.entry(queue).or_default().push((op.invoked, end, [op.invoked.event, done.event]));
        }
    }
    ends
}

/// An offset may be lower than one returned earlier only if its commit was concurrent with, or later than,
/// the commit of the higher one.
fn check_monotonic(group: &str, queue: &str, register: &Register<'_>, verdict: &mut Verdict) {
    if register.is_reset {
        return; // only C9 can check a register with resets
    }
    let commit_of = |value: u64| register.commit_of.iter().find(|op| op.number == Some(value));
    let mut reads = register.reads.clone();
    reads.sort_by_key(|(at, _)| *at);
    let mut done = reads.iter().peekable();
    let mut highest: Option<&Op> = None;
    for op in register.reads.iter().map(|(_, op)| *op) {
        while let Some((_, before)) = done.next_if(|(at, _)| *at < op.invoked) {
            if highest.is_none_or(|best| best.number < before.number) {
                highest = Some(before);
            }
        }
        let Some((before, old)) = highest.and_then(|before| Some((before, before.number?))) else { continue };
        let has_regressed = match op.number {
            None => true,
            Some(new) if new < old => match (commit_of(new), commit_of(old)) {
                (Some(low), Some(high)) => low.succeeded_at().is_some_and(|done| done < high.invoked),
                _ => false,
            },
            Some(_) => false,
        };
        if has_regressed {
            let new = op.number.map_or_else(|| "nothing".to_owned(), |new| new.to_string());
            let message = format!("{group} in {queue} went back from {old} to {new} without a reset");
            let evidence = events(before.invoked, before.completed).chain(events(op.invoked, op.completed));
            verdict.reject(message, evidence);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::checker::script::{Script, assert_valid};

    fn script() -> Script {
        let mut script = Script::new();
        script.acked(1, "a", 0).acked(1, "b", 1).drain_all(&["a", "b"]);
        script
    }

    #[test]
    fn offsets_up_to_the_end_that_grow_or_are_reset_are_valid() {
        let mut script = script();
        script.commit(5, 1).query(7, Some(1)).commit(5, 3).query(7, Some(3)).max(7, "n0", 3);
        script.reset(5, 2).query(7, Some(2));
        assert_valid(&script.history());
    }

    #[test]
    fn an_offset_beyond_the_end_is_caught() {
        let mut script = script();
        script.commit(5, 4).query(7, Some(4)).max(7, "n0", 3);
        let verdict = check(&script.history());
        assert_eq!(verdict.witnesses[0].what, "g is at 4 in t/0, which ends at 3");
    }

    #[test]
    fn an_offset_that_goes_back_by_itself_is_caught() {
        let mut script = script();
        script.commit(5, 1).commit(5, 2).query(7, Some(2)).query(7, Some(1)).query(7, None);
        let verdict = check(&script.history());
        assert_eq!(verdict.anomalies, 2);
        assert_eq!(verdict.witnesses[0].what, "g in t/0 went back from 2 to 1 without a reset");
    }
}
