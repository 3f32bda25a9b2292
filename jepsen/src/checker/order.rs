//! C6, order: a message that was acknowledged before another was sent precedes it in the commitlog and, if
//! they share a queue, in that queue. Messages that one connection sends to one queue are stored in send
//! order, even if they are pipelined.
//!
//! A send with an unknown outcome is checked at the position where it was read: everything acknowledged
//! before it was invoked must precede it. Within a connection, only acknowledged sends are compared. Equal
//! positions are left to C3.
//!
//! The proxy guarantees more: all stored sends of a connection are in the commitlog in send order, whatever
//! their queue and whether or not they were acknowledged.

use std::collections::{BTreeMap, HashMap, HashSet};

use super::verdict::{Verdict, events_of_send};
use crate::history::{History, Position, Send};

/// Checks real-time order, and the order of each connection's sends to a queue.
pub fn check(history: &History) -> Verdict {
    let mut verdict = Verdict::new("C6", "order");
    let stored = stored_sends(history);
    let mut reported = HashSet::new();
    if history.start.proxy {
        check_proxied_order(&stored, &mut verdict);
    } else {
        check_connection_order(&stored, &mut verdict);
    }
    let mut queues: BTreeMap<&str, Vec<(u64, &Send)>> = BTreeMap::new();
    for &(send, position) in &stored {
        queues.entry(&send.queue).or_default().push((position.queue_offset, send));
    }
    for (queue, sends) in queues {
        check_real_time_order(sends, queue, &mut reported, &mut verdict);
    }
    let sends = stored.iter().map(|(send, position)| (position.commitlog_offset, *send)).collect();
    check_real_time_order(sends, "the commitlog", &mut reported, &mut verdict);
    verdict
}

/// Rejects each acknowledged send that is stored after one that the same connection sent to the same queue
/// later.
fn check_connection_order(stored: &[(&Send, Position)], verdict: &mut Verdict) {
    let mut streams: BTreeMap<(u64, &str), Vec<(u64, &Send)>> = BTreeMap::new();
    for &(send, position) in stored.iter().filter(|(send, _)| send.acked().is_some()) {
        let Some(connection) = send.connection else { continue };
        streams.entry((connection, &send.queue)).or_default().push((position.queue_offset, send));
    }
    for ((connection, queue), mut sends) in streams {
        sends.sort_by_key(|(offset, send)| (*offset, send.invoked));
        let mut last: Option<(u64, &Send)> = None;
        for (offset, send) in sends {
            match last.filter(|(_, last)| last.invoked > send.invoked) {
                Some((before, later)) => {
                    let message = format!(
                        "connection {connection} sent {} at {} and {} at {} to {queue}, but {} is at \
                         offset {offset}, after {} at offset {before}",
                        send.value,
                        seconds(send),
                        later.value,
                        seconds(later),
                        send.value,
                        later.value
                    );
                    verdict.reject(message, events_of_send(send).chain(events_of_send(later)));
                }
                None => last = Some((offset, send)),
            }
        }
    }
}

/// Rejects each stored send that appears in the commitlog after a later send from the same connection.
fn check_proxied_order(stored: &[(&Send, Position)], verdict: &mut Verdict) {
    let mut connections: BTreeMap<u64, Vec<(u64, &Send)>> = BTreeMap::new();
    for &(send, position) in stored {
        let Some(connection) = send.connection else { continue };
        connections.entry(connection).or_default().push((position.commitlog_offset, send));
    }
    for (connection, mut sends) in connections {
        sends.sort_by_key(|(offset, send)| (*offset, send.invoked));
        let mut newest: Option<(u64, &Send)> = None;
        for (offset, send) in sends {
            let Some((later_offset, later)) = newest.filter(|(_, newest)| newest.invoked > send.invoked)
            else {
                newest = Some((offset, send));
                continue;
            };
            let message = format!(
                "connection {connection} sent {} before {} through the proxy, but they are stored at commitlog \
                 offsets {offset} and {later_offset}",
                send.value, later.value
            );
            verdict.reject(message, events_of_send(send).chain(events_of_send(later)));
        }
    }
}

/// Formats the send's invocation time, in seconds since the start of the run.
fn seconds(send: &Send) -> String {
    format!("{:.6} s", send.invoked.ns as f64 / 1e9)
}

/// Whether [`check_connection_order`] compares the two sends.
fn is_same_stream(a: &Send, b: &Send) -> bool {
    let stream = |send: &Send| send.connection.filter(|_| send.acked().is_some());
    stream(a).is_some() && stream(a) == stream(b) && a.queue == b.queue
}

/// Walks down from the highest offset, tracking the earliest acknowledgement so far. A send that was invoked
/// after that acknowledgement is stored too early.
fn check_real_time_order<'a>(
    mut sends: Vec<(u64, &'a Send)>,
    scope: &str,
    reported: &mut HashSet<&'a str>,
    verdict: &mut Verdict,
) {
    sends.sort_by_key(|(offset, _)| *offset);
    let mut earliest: Option<(u64, &Send)> = None;
    for group in sends.chunk_by(|a, b| a.0 == b.0).rev() {
        for &(offset, send) in group {
            let Some((above, first)) = earliest.filter(|(_, first)| first.acked() < Some(send.invoked))
            else {
                continue;
            };
            if !is_same_stream(first, send) && reported.insert(&send.attempt) {
                let message = format!(
                    "{} was acknowledged before {} was sent, but is stored after it in {scope}: {above} > \
                     {offset}",
                    first.value, send.value
                );
                verdict.reject(message, events_of_send(first).chain(events_of_send(send)));
            }
        }
        for &(offset, send) in group.iter().filter(|(_, send)| send.acked().is_some()) {
            if earliest.is_none_or(|(_, first)| send.acked() < first.acked()) {
                earliest = Some((offset, send));
            }
        }
    }
}

/// Every send with a known position: where it was first read or, failing that, where it was acknowledged. An
/// acknowledgement that names another message's position is ignored.
fn stored_sends(history: &History) -> Vec<(&Send, Position)> {
    let mut read: HashMap<(&str, &str), Position> = HashMap::new();
    let mut occupied: HashSet<u64> = HashSet::new();
    for reads in history.successful_reads() {
        for record in reads.records.iter().filter(|record| record.damage.is_none()) {
            read.entry((&reads.queue, &record.attempt)).or_insert(record.position());
            occupied.insert(record.commitlog_offset);
        }
    }
    let acked_position =
        |send: &Send| send.position.filter(|position| !occupied.contains(&position.commitlog_offset));
    let position_of =
        |send: &Send| read.get(&(&*send.queue, &*send.attempt)).copied().or_else(|| acked_position(send));
    history.sends.iter().filter_map(|send| Some((send, position_of(send)?))).collect()
}

#[cfg(test)]
mod tests {
    use platform::{RngSource, SeededRng};
    use rand::Rng;
    use rand::seq::{IndexedMutRandom, SliceRandom};

    use crate::checker::script::{QUEUE, Script, assert_only, assert_valid};
    use crate::history::History;

    const CASES: u64 = 500;
    const CONNECTIONS: u64 = 3;

    /// A history of pipelined sends that are stored in send order. With `is_swapped`, two messages of one
    /// connection are swapped.
    fn pipelined(seed: u64, is_swapped: bool) -> History {
        let mut rng = SeededRng(seed).rng("pipelined");
        let mut script = Script::new();
        let mut sent: Vec<Vec<u64>> = vec![Vec::new(); CONNECTIONS as usize];
        let (mut stored, mut acks) = (Vec::new(), Vec::new());
        for message in 0..rng.random_range(10..60) {
            let connection = rng.random_range(0..CONNECTIONS);
            script.over(connection).invoke(message, &message.to_string());
            sent[connection as usize].push(message);
            acks.push(message);
        }
        let mut left = sent.clone();
        while let Some(stream) =
            left.iter_mut().filter(|stream| !stream.is_empty()).collect::<Vec<_>>().choose_mut(&mut rng)
        {
            stored.push(stream.remove(0));
        }
        if is_swapped {
            let stream = sent.iter().max_by_key(|stream| stream.len()).unwrap();
            let first = rng.random_range(0..stream.len() - 1);
            let at = |message: u64| stored.iter().position(|stored| *stored == message).unwrap();
            let (first, later) = (at(stream[first]), at(stream[rng.random_range(first + 1..stream.len())]));
            stored.swap(first, later);
        }
        acks.shuffle(&mut rng);
        for message in acks {
            let at = stored.iter().position(|stored| *stored == message).unwrap();
            script.ack(message, "", at as u64);
        }
        let values: Vec<String> = stored.iter().map(ToString::to_string).collect();
        script.drain_all(&values.iter().map(String::as_str).collect::<Vec<_>>());
        script.history()
    }

    #[test]
    fn random_bursts_are_valid_unless_two_messages_are_swapped() {
        for seed in 0..CASES {
            assert_valid(&pipelined(seed, false));
            assert_only(&pipelined(seed, true), &["C6"]);
        }
    }

    #[test]
    fn concurrent_sends_may_be_stored_in_either_order() {
        let mut script = Script::new();
        script.invoke(1, "a").invoke(2, "b").ack(1, "a", 1).ack(2, "b", 0).drain_all(&["b", "a"]);
        assert_valid(&script.history());
    }

    #[test]
    fn a_later_send_that_is_stored_earlier_is_caught() {
        let mut script = Script::new();
        script.acked(1, "a", 1).acked(1, "b", 0).drain_all(&["b", "a"]);
        let verdict = assert_only(&script.history(), &["C6"]);
        assert_eq!(verdict.anomalies, 1);
        assert_eq!(
            verdict.witnesses[0].what,
            "a was acknowledged before b was sent, but is stored after it in t/0: 1 > 0"
        );
    }

    #[test]
    fn a_send_of_unknown_outcome_must_follow_earlier_acks() {
        let mut script = Script::new();
        script.acked(1, "a", 1).unknown(2, "b").drain_all(&["b", "a"]);
        assert_only(&script.history(), &["C6"]);
    }

    #[test]
    fn an_earlier_send_of_unknown_outcome_may_come_late() {
        let mut script = Script::new();
        script.unknown(2, "b").acked(1, "a", 0).drain_all(&["a", "b"]);
        assert_valid(&script.history());
    }

    #[test]
    fn a_pipelined_connection_keeps_its_order() {
        let mut script = Script::new();
        script.over(7).invoke(1, "a").invoke(2, "b").invoke(3, "c");
        script.ack(3, "c", 2).ack(1, "a", 0).ack(2, "b", 1);
        script.over(8).invoke(4, "d").invoke(5, "e").ack(5, "e", 4).ack(4, "d", 3);
        script.drain_all(&["a", "b", "c", "d", "e"]);
        assert_valid(&script.history());
    }

    #[test]
    fn a_reordering_within_a_connection_is_reported_once() {
        let mut script = Script::new();
        script.over(7).invoke(1, "a").invoke(2, "b").invoke(3, "c");
        script.ack(1, "a", 2).ack(2, "b", 0).ack(3, "c", 1).acked(1, "d", 3).drain_all(&["b", "c", "a", "d"]);
        let verdict = assert_only(&script.history(), &["C6"]);
        assert_eq!(verdict.anomalies, 1);
        assert_eq!(
            verdict.witnesses[0].what,
            "connection 7 sent a at 0.002000 s and c at 0.004000 s to t/0, but a is at offset 2, after c \
             at offset 1"
        );
        assert_eq!(verdict.witnesses[0].events, [2, 5, 4, 7]);
    }

    #[test]
    fn sequential_sends_of_a_connection_are_compared_too() {
        let mut script = Script::new();
        script.over(7).acked(1, "a", 1).acked(1, "b", 0).drain_all(&["b", "a"]);
        assert_eq!(assert_only(&script.history(), &["C6"]).anomalies, 1);
    }

    #[test]
    fn two_connections_and_two_queues_have_no_order_among_each_other() {
        let mut script = Script::new();
        script.over(7).invoke(1, "a").over(8).invoke(2, "b");
        script.to("u/0").invoke(3, "c").to(QUEUE).invoke(4, "d");
        script.ack(1, "a", 1).ack(2, "b", 0).ack(4, "d", 2).sentinel(3).ack(3, "c", 8);
        script.drain_all(&["b", "a", "d"]);
        assert_valid(&script.history());
    }

    #[test]
    fn through_the_proxy_a_send_of_unknown_outcome_keeps_its_order_too() {
        let history = |stored: &[&str], offset_of_b| {
            let mut script = Script::new();
            script.over(7).unknown(1, "a").acked(2, "b", offset_of_b).drain_all(stored);
            let mut history = script.history();
            assert_valid(&history);
            history.start.proxy = true;
            history
        };
        assert_valid(&history(&["a", "b"], 1));
        assert_valid(&history(&["b"], 0));
        let verdict = assert_only(&history(&["b", "a"], 0), &["C6"]);
        assert_eq!(
            verdict.witnesses[0].what,
            "connection 7 sent a before b through the proxy, but they are stored at commitlog offsets 1100 and 1000"
        );
    }

    #[test]
    fn through_the_proxy_a_connection_keeps_its_order_across_queues() {
        let mut script = Script::new();
        script.over(7).to("u/0").invoke(1, "a").to(QUEUE).invoke(2, "b");
        script.ack(2, "b", 0).sentinel(1).ack(1, "a", 8).drain_all(&["b"]);
        let mut history = script.history();
        assert_valid(&history);
        history.start.proxy = true;
        assert_only(&history, &["C6"]);
    }

    #[test]
    fn a_retry_is_ordered_independently_of_the_first_attempt() {
        let mut script = Script::new();
        script.over(7).unknown_attempt(1, "a", "a.0").invoke(2, "b").acked_attempt(3, "a", "a.1", 2);
        script.ack(2, "b", 0).drain_attempts(&[("b", "b.0"), ("a", "a.0"), ("a", "a.1")]);
        let mut history = script.history();
        history.start.retries = true;
        assert_valid(&history);
    }
}
