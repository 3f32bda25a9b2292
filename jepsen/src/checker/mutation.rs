//! Property tests for the checkers: random valid histories pass, and each injected anomaly is caught by the
//! right checker.

use std::sync::Arc;

use rand::Rng;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;

use super::generator::{NODES, valid_history};
use super::{Validity, check_all};
use crate::history::{Event, Function, History, Kind, Record};

const CASES: u64 = 1_000;

fn violations(events: &[Event]) -> Vec<&'static str> {
    let history = History::new(events).unwrap();
    let verdicts = check_all(&history);
    verdicts.iter().filter(|verdict| verdict.validity > Validity::Valid).map(|verdict| verdict.id).collect()
}

/// Injects one anomaly into each of [`CASES`] histories, skipping those that `mutate` cannot change.
fn assert_detected(
    expected: &str,
    related: &[&str],
    mutate: impl Fn(&mut Vec<Event>, &mut StdRng) -> Option<()>,
) {
    let first = harness::seed::from_env_or(1);
    println!("seeds from {first}");
    let (mut injected, mut seed) = (0, first);
    while injected < CASES {
        assert!(seed < first + 20 * CASES, "too few histories allow an anomaly for {expected}");
        let (mut events, mut rng) = valid_history(seed);
        if mutate(&mut events, &mut rng).is_some() {
            injected += 1;
            let violations = violations(&events);
            assert!(
                violations.contains(&expected),
                "seed {seed}: expected {expected} to fail, but got {violations:?}"
            );
            let unrelated: Vec<_> =
                violations.iter().filter(|id| **id != expected && !related.contains(id)).collect();
            assert!(unrelated.is_empty(), "seed {seed}: an anomaly for {expected} also failed {unrelated:?}");
        }
        seed += 1;
    }
}

/// The event indexes of the invocation and the completion of each send that ended with `kind`.
fn completed(events: &[Event], kind: Kind) -> Vec<(usize, usize)> {
    let invoked = |process, before: usize| {
        events[..before].iter().rposition(|event| event.process == process && event.kind == Kind::Invoke)
    };
    let done = events.iter().enumerate();
    let done = done.filter(|(_, event)| event.function == Function::Send && event.kind == kind);
    done.filter_map(|(at, event)| Some((invoked(event.process, at)?, at))).collect()
}

fn attempt(events: &[Event], at: usize) -> Arc<str> {
    events[at].fields.attempt.clone().unwrap()
}

/// The records of every response to `function`, with the index of its event.
fn records_of(events: &mut [Event], function: Function) -> impl Iterator<Item = (usize, &mut Vec<Record>)> {
    let responses = events.iter_mut().enumerate().filter(move |(_, event)| event.function == function);
    responses.filter_map(|(at, event)| Some((at, event.fields.records.as_mut()?)))
}

fn is_read(events: &[Event], function: Function, attempt: &str) -> bool {
    let responses = events.iter().filter(|event| event.function == function);
    let mut records = responses.filter_map(|event| event.fields.records.as_ref()).flatten();
    records.any(|record| *record.attempt == *attempt)
}

#[test]
fn valid_histories_pass_every_checker() {
    for seed in 0..CASES {
        let (events, _) = valid_history(seed);
        assert_eq!(violations(&events), [""; 0], "seed {seed}");
    }
}

#[test]
fn a_dropped_acknowledged_message_is_lost() {
    assert_detected("C1", &["C5"], |events, rng| {
        let acked = completed(events, Kind::Ok);
        let attempt = attempt(events, acked.choose(rng)?.0);
        let node = *NODES.choose(rng)?;
        let pages: Vec<usize> = (0..events.len())
            .filter(|&at| events[at].function == Function::Drain && events[at].kind == Kind::Invoke)
            .filter(|&at| events[at].fields.node.as_deref() == Some(node))
            .collect();
        for page in pages {
            let records = events[page + 1].fields.records.as_mut()?;
            records.retain(|record| record.attempt != attempt);
        }
        Some(())
    });
}

#[test]
fn an_aborted_read_is_flagged() {
    assert_detected("C2", &[], |events, rng| {
        let unknown = completed(events, Kind::Info);
        let read: Vec<_> = unknown
            .into_iter()
            .filter(|(invoke, _)| is_read(events, Function::Drain, &attempt(events, *invoke)))
            .collect();
        events[read.choose(rng)?.1].kind = Kind::Fail;
        Some(())
    });
}

#[test]
fn a_damaged_message_is_flagged() {
    assert_detected("C2", &[], |events, rng| {
        let mut pages: Vec<_> = records_of(events, Function::Drain).collect();
        let page = rng.random_range(0..pages.len());
        let records = &mut *pages[page].1;
        let at = rng.random_range(0..records.len());
        records[at].damage = Some("body checksum".to_owned());
        Some(())
    });
}

#[test]
fn nodes_that_swap_two_messages_are_flagged() {
    assert_detected("C3", &[], |events, rng| {
        let from = events.iter().position(|event| {
            event.function == Function::Drain && event.fields.node.as_deref() == Some("n1")
        })?;
        let mut pages: Vec<_> = records_of(&mut events[from..], Function::Drain)
            .filter(|(_, records)| records.len() > 1)
            .collect();
        let page = (0..pages.len()).collect::<Vec<_>>().choose(rng).copied()?;
        let records = &mut *pages[page].1;
        let at = rng.random_range(0..records.len() - 1);
        let (low, high) = records.split_at_mut(at + 1);
        std::mem::swap(&mut low[at].value, &mut high[0].value);
        std::mem::swap(&mut low[at].attempt, &mut high[0].attempt);
        Some(())
    });
}

#[test]
fn a_reply_with_another_commitlog_offset_is_flagged() {
    assert_detected("C3", &[], |events, rng| {
        let acked = completed(events, Kind::Ok);
        *events[acked.choose(rng)?.1].fields.commitlog_offset.as_mut()? += 1;
        Some(())
    });
}

#[test]
fn a_message_that_comes_again_is_a_duplicate() {
    assert_detected("C4", &[], |events, rng| {
        let victim =
            records_of(events, Function::Drain).find_map(|(_, records)| records.choose(rng).cloned())?;
        let last: Vec<usize> = (0..events.len()).filter(|&at| events[at].fields.done).collect();
        for at in last {
            let fields = &mut events[at].fields;
            let records = fields.records.as_mut()?;
            if records.last()?.attempt.starts_with("end-0") {
                let (queue_offset, commitlog_offset) = (fields.max?, 1_000_000);
                records.push(Record { queue_offset, commitlog_offset, ..victim.clone() });
                fields.max = Some(queue_offset + 1);
            }
        }
        Some(())
    });
}

#[test]
fn a_queue_offset_without_a_message_is_a_hole() {
    assert_detected("C5", &[], |events, rng| {
        let unknown = completed(events, Kind::Info);
        let unseen: Vec<_> = unknown
            .into_iter()
            .map(|(invoke, _)| attempt(events, invoke))
            .filter(|attempt| {
                is_read(events, Function::Drain, attempt) && !is_read(events, Function::Poll, attempt)
            })
            .collect();
        let attempt = unseen.choose(rng)?.clone();
        for (_, records) in records_of(events, Function::Drain) {
            records.retain(|record| record.attempt != attempt);
        }
        Some(())
    });
}

#[test]
fn a_maximum_that_goes_back_is_flagged() {
    assert_detected("C5", &[], |events, rng| {
        let polls: Vec<usize> = (0..events.len())
            .filter(|&at| events[at].function == Function::Poll && events[at].fields.max > Some(0))
            .collect();
        let (&first, &later) = (polls.choose(rng)?, polls.last()?);
        let queue = |at: usize| events[at - 1].fields.queue.clone();
        if first == later || queue(first) != queue(later) {
            return None;
        }
        events[later].fields.max = Some(events[first].fields.max? - 1);
        Some(())
    });
}

#[test]
fn two_swapped_messages_are_out_of_order() {
    assert_detected("C6", &["C2", "C8"], |events, rng| {
        let acked = completed(events, Kind::Ok);
        let (first, later) = (*acked.choose(rng)?, *acked.choose(rng)?);
        let same_queue = events[first.0].fields.queue == events[later.0].fields.queue;
        if first.1 > later.0 || !same_queue {
            return None;
        }
        let (a, b) = (attempt(events, first.0), attempt(events, later.0));
        let place = |at: usize| (events[at].fields.queue_offset, events[at].fields.commitlog_offset);
        let (place_a, place_b) = (place(first.1), place(later.1));
        (events[first.1].fields.queue_offset, events[first.1].fields.commitlog_offset) = place_b;
        (events[later.1].fields.queue_offset, events[later.1].fields.commitlog_offset) = place_a;
        for function in [Function::Poll, Function::Drain] {
            for (_, records) in records_of(events, function) {
                for record in records {
                    let other = if record.attempt == a {
                        &b
                    } else if record.attempt == b {
                        &a
                    } else {
                        continue;
                    };
                    record.value = other.trim_end_matches(".0").into();
                    record.attempt = other.clone();
                }
            }
        }
        Some(())
    });
}

#[test]
fn a_message_left_out_of_a_poll_is_a_skip() {
    assert_detected("C7", &[], |events, rng| {
        let mut polls: Vec<_> =
            records_of(events, Function::Poll).filter(|(_, records)| records.len() > 2).collect();
        let poll = (0..polls.len()).collect::<Vec<_>>().choose(rng).copied()?;
        let records = &mut *polls[poll].1;
        let at = rng.random_range(0..records.len() - 1);
        records.remove(at);
        Some(())
    });
}

#[test]
fn a_consumer_that_is_sent_past_a_message_is_flagged() {
    assert_detected("C7", &[], |events, rng| {
        let response = succeeded(events, Function::Poll);
        *events[*response.choose(rng)?].fields.next.as_mut()? += 1;
        Some(())
    });
}

#[test]
fn a_second_leader_of_a_term_is_flagged() {
    assert_detected("C14", &["C15"], |events, rng| {
        let followers: Vec<usize> =
            (0..events.len()).filter(|&at| events[at].fields.role.as_deref() == Some("follower")).collect();
        events[*followers.choose(rng)?].fields.role = Some("leader".to_owned());
        Some(())
    });
}

#[test]
fn a_term_that_goes_back_is_flagged() {
    assert_detected("C14", &[], |events, rng| {
        let followers: Vec<usize> = (4..events.len())
            .filter(|&at| events[at].fields.role.as_deref() == Some("follower"))
            .filter(|&at| events[at].fields.term > Some(1))
            .collect();
        events[*followers.choose(rng)?].fields.term = Some(0);
        Some(())
    });
}

/// The completion indexes of the successful operations of `function`.
fn succeeded(events: &[Event], function: Function) -> Vec<usize> {
    let responses = events.iter().enumerate();
    let responses = responses.filter(|(_, event)| event.function == function && event.kind == Kind::Ok);
    responses.map(|(at, _)| at).collect()
}

#[test]
fn an_old_maximum_offset_is_a_stale_read() {
    assert_detected("C8", &["C5", "C11"], |events, rng| {
        let responses = succeeded(events, Function::Max);
        let at = *responses.choose(rng)?;
        let queue = events[at - 1].fields.queue.clone();
        let acked = completed(&events[..at - 1], Kind::Ok);
        let known = acked.into_iter().filter(|(invoke, _)| events[*invoke].fields.queue == queue);
        let known: Vec<u64> = known.filter_map(|(_, ack)| events[ack].fields.queue_offset).collect();
        events[at].fields.number = Some(*known.choose(rng)?);
        Some(())
    });
}

#[test]
fn an_offset_from_the_past_breaks_the_register() {
    assert_detected("C9", &["C11"], |events, rng| {
        let responses = succeeded(events, Function::Query);
        let at = *responses
            .iter()
            .filter(|at| events[**at].fields.number > Some(1))
            .collect::<Vec<_>>()
            .choose(rng)?;
        *events[*at].fields.number.as_mut()? -= 1;
        Some(())
    });
}

#[test]
fn an_offset_beyond_the_end_is_flagged() {
    assert_detected("C11", &["C9"], |events, rng| {
        let end = succeeded(events, Function::Max).last().copied()?;
        let responses = succeeded(events, Function::Query);
        let at = **responses
            .iter()
            .filter(|at| **at < end - 1 && events[**at - 1].fields.queue == events[end - 1].fields.queue)
            .collect::<Vec<_>>()
            .choose(rng)?;
        events[at].fields.number = Some(events[end].fields.number? + 1);
        Some(())
    });
}

#[test]
fn a_delayed_message_that_comes_early_is_flagged() {
    assert_detected("C13", &[], |events, _| {
        let polls = succeeded(events, Function::DelayPoll);
        let early = polls.first().map(|at| events[*at].time_ns)?;
        let sent =
            events.iter_mut().rfind(|event| event.fields.delay_ms.is_some() && event.time_ns < early)?;
        sent.fields.delay_ms = Some(3_000);
        Some(())
    });
}

#[test]
fn a_delayed_message_that_never_comes_is_flagged() {
    assert_detected("C13", &[], |events, rng| {
        let sent = events.iter().filter(|event| event.fields.delay_ms.is_some());
        let attempt = sent.collect::<Vec<_>>().choose(rng)?.fields.attempt.clone()?;
        for (_, records) in records_of(events, Function::DelayPoll) {
            records.retain(|record| record.attempt != attempt);
        }
        Some(())
    });
}

#[test]
fn a_confirmed_read_from_the_past_is_flagged() {
    assert_detected("C15", &[], |events, rng| {
        let reads = succeeded(events, Function::Leader);
        let at = *reads.get(1..)?.choose(rng)?;
        let before = reads[reads.iter().position(|read| *read == at)? - 1];
        events[at].fields.number = Some(events[before].fields.number? - 1);
        Some(())
    });
}

#[test]
fn an_acknowledgement_in_a_deposed_term_is_flagged() {
    assert_detected("C16", &[], |events, rng| {
        let acked = completed(events, Kind::Ok);
        let (invoked, ack) = *acked.choose(rng)?;
        let before = acked.iter().find(|(_, before)| *before < invoked)?.1;
        events[ack].fields.term = Some(events[before].fields.term?.checked_sub(1)?);
        Some(())
    });
}
