//! C4, duplicate: a single send attempt is stored at most once.
//!
//! Each node is checked separately. Nodes that store one attempt at different positions are inconsistent
//! (C3), not duplicating. Several attempts of the same message come from client retries: they are counted,
//! but are an anomaly only in a run whose clients never retry.

use std::collections::{BTreeSet, HashMap};

use super::verdict::Verdict;
use crate::history::History;

#[derive(Default)]
struct Positions<'a> {
    offsets: BTreeSet<u64>,
    queues: BTreeSet<&'a str>,
    events: Vec<u64>,
}

/// Checks that the broker duplicated no message.
pub fn check(history: &History) -> Verdict {
    let mut verdict = Verdict::new("C4", "duplicate");
    let mut positions: HashMap<(&str, &str), Positions<'_>> = HashMap::new();
    let mut attempts: HashMap<&str, BTreeSet<&str>> = HashMap::new();
    let mut order: Vec<(&str, &str)> = Vec::new();
    for read in history.successful_reads() {
        let event = read.completed.unwrap_or(read.invoked).event;
        for record in read.records.iter().filter(|record| record.damage.is_none()) {
            let key = (&*record.attempt, read.node.as_deref().unwrap_or(""));
            let entry = positions.entry(key).or_insert_with(|| {
                order.push(key);
                Positions::default()
            });
            let new_offset = entry.offsets.insert(record.queue_offset);
            if entry.queues.insert(&read.queue) || new_offset {
                entry.events.push(event);
            }
            attempts.entry(&record.value).or_default().insert(&record.attempt);
        }
    }
    let mut reported = BTreeSet::new();
    for key in order {
        let (attempt, found) = (key.0, &positions[&key]);
        if (found.offsets.len() > 1 || found.queues.len() > 1) && reported.insert(attempt) {
            let message = format!(
                "{attempt} is stored at offsets {:?} of {}",
                found.offsets,
                found.queues.iter().copied().collect::<Vec<_>>().join(", ")
            );
            verdict.reject(message, found.events.iter().copied());
        }
    }
    check_retries(history, &attempts, &mut verdict);
    verdict
}

fn check_retries(history: &History, attempts: &HashMap<&str, BTreeSet<&str>>, verdict: &mut Verdict) {
    let mut retried_values: Vec<_> = attempts.iter().filter(|(_, attempts)| attempts.len() > 1).collect();
    retried_values.sort();
    if history.start.retries {
        if !retried_values.is_empty() {
            verdict
                .notes
                .push(format!("{} messages were duplicated by client retries", retried_values.len()));
        }
        return;
    }
    for (value, attempts) in retried_values {
        let events = history.sends.iter().filter(|send| &*send.value == *value);
        verdict.reject(
            format!(
                "{value} is stored as several attempts, {attempts:?}, although the client does not retry"
            ),
            events.map(|send| send.invoked.event).collect::<Vec<_>>(),
        );
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::checker::Validity;
    use crate::checker::script::{Script, assert_only, assert_valid};

    #[test]
    fn reading_a_message_again_is_no_duplicate() {
        let mut script = Script::new();
        script.acked(1, "a", 0).poll(8, &[("a", 0)]).poll(9, &[("a", 0)]).drain_all(&["a"]);
        assert_valid(&script.history());
    }

    #[test]
    fn one_attempt_at_two_offsets_is_a_duplicate() {
        let mut script = Script::new();
        script.acked(1, "a", 0).acked(1, "b", 1).drain_all(&["a", "b", "a"]);
        let verdict = assert_only(&script.history(), &["C4"]);
        assert_eq!(verdict.witnesses[0].what, "a.0 is stored at offsets {0, 2} of t/0");
    }

    #[test]
    fn a_client_retry_is_counted_but_not_blamed_on_the_broker() {
        let mut script = Script::new();
        script.unknown_attempt(1, "a", "a.0").acked_attempt(2, "a", "a.1", 1);
        script.drain_attempts(&[("a", "a.0"), ("a", "a.1")]);
        let mut history = script.history();
        assert_eq!(check(&history).validity, Validity::Invalid);
        history.start.retries = true;
        let verdict = check(&history);
        assert_eq!(verdict.validity, Validity::Valid);
        assert_eq!(verdict.notes, ["1 messages were duplicated by client retries"]);
    }
}
