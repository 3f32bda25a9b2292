//! C1, lost write: every message that was acknowledged, or returned to a consumer, still exists at the end.
//!
//! The final drain reads every queue on every node from its first offset until its maximum stops changing. A
//! drain is complete when its last page is marked as such and the queue has an acknowledged sentinel, a
//! message sent after healing. If a drain is missing, the verdict is at best *unknown*. A message that a
//! drain has read past is lost whether or not the drain is complete.
//!
//! No fault excuses a loss, in either flush mode. In a run with retention, a message may be missing if it is
//! below the first offset that the node reports for its queue, and every consumer group has received it or it has expired.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;

use super::verdict::{Verdict, events_of_read, events_of_send, node_of};
use crate::history::{History, Read, Send};

/// The result of draining one queue on one node.
struct Drain<'a> {
    last: &'a Read,
    attempts: HashSet<&'a str>,
    values: HashSet<&'a str>,
    /// The highest queue offset read.
    highest: Option<u64>,
    /// Retention has deleted the messages below this queue offset.
    retained_from: u64,
    done: bool,
}

/// Checks that no acknowledged or polled message is missing.
pub fn check(history: &History) -> Verdict {
    let mut verdict = Verdict::new("C1", "lost");
    let drains = drains(history);
    let complete = complete_drains(history, &drains, &mut verdict);
    let stored = attempts_by_offset(history);
    let received = received_offsets(history);
    let is_unread = |send: &Send, offset| {
        let is_consumed = received
            .get(&*send.queue)
            .is_some_and(|groups| groups.values().all(|offsets| offsets.contains(&offset)));
        !is_consumed && !history.start.expiry
    };
    for (send, acked, position) in history.acked_sends() {
        for node in &history.members {
            let Some(drain) = drains.get(&(node.clone(), send.queue.clone())) else { continue };
            let is_complete = complete.contains(&(node.clone(), send.queue.clone()));
            let passed = drain.highest.is_some_and(|highest| highest > position.queue_offset);
            let is_retained =
                position.queue_offset >= drain.retained_from || is_unread(send, position.queue_offset);
            if (is_complete || passed) && is_retained && !drain.attempts.contains(&*send.attempt) {
                let offset = position.queue_offset;
                let mut message = format!(
                    "{} was acknowledged at {} offset {offset}, but is missing on {node}",
                    send.value, send.queue
                );
                let other = stored.get(&position.commitlog_offset).copied();
                if let Some(other) = other.filter(|other| **other != *send.attempt) {
                    let other = history.sends.iter().find(|sent| *sent.attempt == *other);
                    message
                        .push_str(&other.map_or_else(String::new, |other| describe_collision(send, other)));
                }
                verdict.reject(message, [send.invoked.event, acked.event, drain.last.invoked.event]);
                break; // count each message once, however many nodes lack it
            }
        }
    }
    check_polled_messages(history, &drains, &complete, &mut verdict);
    verdict
}

/// A value that a poll returned must be in every complete drain, acknowledged or not.
fn check_polled_messages(
    history: &History,
    drains: &HashMap<(Arc<str>, Arc<str>), Drain<'_>>,
    complete: &HashSet<(Arc<str>, Arc<str>)>,
    verdict: &mut Verdict,
) {
    let acked: HashSet<&str> = history.acked_sends().map(|(send, ..)| &*send.value).collect();
    let sent: HashMap<&str, _> = history.sends.iter().map(|send| (&*send.value, send)).collect();
    let mut reported = HashSet::new();
    for read in history.successful_reads().filter(|read| !read.drain) {
        for record in read.records.iter().filter(|record| record.damage.is_none()) {
            // Acknowledged messages were checked above, and one that was never sent is a phantom (C2).
            let Some(send) = sent.get(&*record.value).filter(|_| !acked.contains(&*record.value)) else {
                continue;
            };
            let missing_on = history.members.iter().find(|node| {
                let key = ((*node).clone(), read.queue.clone());
                complete.contains(&key)
                    && record.queue_offset >= drains[&key].retained_from
                    && !drains[&key].values.contains(&*record.value)
            });
            let Some(node) = missing_on else { continue };
            if reported.insert(&*record.value) {
                let message = format!(
                    "{} was read from {} at {}, but is missing on {node} at the end",
                    record.value,
                    read.queue,
                    node_of(read)
                );
                verdict.reject(message, events_of_send(send).chain(events_of_read(read)));
            }
        }
    }
}

/// The offsets that polls have returned, by queue and consumer group.
fn received_offsets(history: &History) -> HashMap<&str, HashMap<Option<&str>, HashSet<u64>>> {
    let mut received = HashMap::<_, HashMap<_, HashSet<_>>>::new();
    for read in history.reads.iter().filter(|read| !read.drain && history.start.retention) {
        let offsets = received.entry(&*read.queue).or_default().entry(read.group.as_deref()).or_default();
        offsets.extend(read.records.iter().map(|record| record.queue_offset));
    }
    received
}

/// The attempt that was read at each commitlog offset.
fn attempts_by_offset(history: &History) -> HashMap<u64, &str> {
    let records = history.successful_reads().flat_map(|read| &read.records);
    records.map(|record| (record.commitlog_offset, &*record.attempt)).collect()
}

/// Describes a lost message that was acknowledged with the position of another one.
fn describe_collision(send: &Send, other: &Send) -> String {
    let has_same_key = send.unique_key.is_some() && send.unique_key == other.unique_key;
    let key = if has_same_key { ", which has the same unique key" } else { "" };
    format!("; the acknowledged position belongs to {} in {}{key}", other.value, other.queue)
}

fn drains(history: &History) -> HashMap<(Arc<str>, Arc<str>), Drain<'_>> {
    let mut drains: HashMap<_, Drain<'_>> = HashMap::new();
    for read in history.successful_reads().filter(|read| read.drain) {
        let Some(node) = &read.node else { continue };
        let drain = drains.entry((node.clone(), read.queue.clone())).or_insert_with(|| Drain {
            last: read,
            attempts: HashSet::new(),
            values: HashSet::new(),
            highest: None,
            retained_from: 0,
            done: false,
        });
        drain.last = read;
        drain.done |= read.done;
        if history.start.retention {
            drain.retained_from = drain.retained_from.max(read.min.unwrap_or(0));
        }
        for record in &read.records {
            drain.attempts.insert(&record.attempt);
            drain.values.insert(&record.value);
            drain.highest = drain.highest.max(Some(record.queue_offset));
        }
    }
    drains
}

/// The (node, queue) pairs that were read to the end. Any other pair makes the verdict *unknown*.
fn complete_drains(
    history: &History,
    drains: &HashMap<(Arc<str>, Arc<str>), Drain<'_>>,
    verdict: &mut Verdict,
) -> HashSet<(Arc<str>, Arc<str>)> {
    let mut complete = HashSet::new();
    for queue in &history.start.queues {
        let sentinels: Vec<&str> = history
            .acked_sends()
            .filter(|(send, ..)| send.sentinel && send.queue == *queue)
            .map(|(send, ..)| &*send.attempt)
            .collect();
        if sentinels.is_empty() {
            verdict.mark_unknown(format!("no sentinel was acknowledged in {queue} after healing"));
            continue;
        }
        for node in &history.members {
            let key = (node.clone(), queue.clone());
            match drains.get(&key) {
                None => verdict.mark_unknown(format!("{queue} was not drained at {node}")),
                Some(drain) if !drain.done => {
                    verdict.mark_unknown(format!("the drain of {queue} at {node} did not finish"));
                }
                // A drain that finished without the sentinel is still complete. The sentinel was
                // acknowledged, so it is reported as lost.
                Some(_) => _ = complete.insert(key),
            }
        }
    }
    complete
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::checker::Validity;
    use crate::checker::script::{QUEUE, Script, assert_only, assert_valid};

    #[test]
    fn everything_acknowledged_and_drained_everywhere_is_valid() {
        let mut script = Script::new();
        script.acked(1, "a", 0).acked(1, "b", 1).unknown(1, "c").failed(2, "d");
        script.drain_all(&["a", "b"]);
        assert_valid(&script.history());
    }

    #[test]
    fn the_members_at_the_end_must_have_everything() {
        let history = |at_n3: &[&str]| {
            let mut script = Script::new();
            script.acked(1, "a", 0).acked(1, "b", 1).members(&["n0", "n2", "n3"]);
            script.drain("n0", &["a", "b"]).drain("n2", &["a", "b"]).drain("n3", at_n3).history()
        };
        assert_valid(&history(&["a", "b"]));
        assert_only(&history(&["a"]), &["C1"]);
    }

    #[test]
    fn an_acknowledged_message_missing_at_one_node_is_lost() {
        let mut script = Script::new();
        script.acked(1, "a", 0).acked(1, "b", 1);
        script.drain("n0", &["a", "b"]).drain("n1", &["a", "b"]).drain("n2", &["a"]);
        let verdict = assert_only(&script.history(), &["C1"]);
        assert_eq!(verdict.anomalies, 2, "the message and the sentinel behind it");
        assert_eq!(verdict.witnesses[0].what, "b was acknowledged at t/0 offset 1, but is missing on n2");
    }

    /// One message object is sent to two topics, and the second send is acknowledged with the position of the
    /// first.
    #[test]
    fn a_message_acknowledged_for_another_of_the_same_unique_key_is_lost_in_its_own_topic() {
        let mut script = Script::new();
        script.keyed("K").to("u/0").acked(1, "a", 0).poll(9, &[("a", 0)]).to(QUEUE).acked(1, "b", 0);
        script.keyed("L").acked(1, "c", 1).drain_page("n0", &[("c", 1)], true);
        let verdict = check(&script.history());
        assert_eq!((verdict.validity, verdict.anomalies), (Validity::Invalid, 1));
        assert_eq!(
            verdict.witnesses[0].what,
            "b was acknowledged at t/0 offset 0, but is missing on n0; the acknowledged position belongs \
             to a in u/0, which has the same unique key"
        );
    }

    #[test]
    fn a_message_that_an_unfinished_drain_has_read_past_is_lost() {
        let mut script = Script::new();
        script.acked(1, "a", 0).acked(1, "b", 1).acked(1, "c", 2);
        script.drain_page("n0", &[("a", 0), ("c", 2)], false);
        let verdict = check(&script.history());
        assert_eq!((verdict.validity, verdict.anomalies), (Validity::Invalid, 1));
    }

    #[test]
    fn a_polled_message_that_is_missing_at_the_end_is_lost() {
        let mut script = Script::new();
        script.acked(1, "a", 0).unknown(1, "b").poll(9, &[("a", 0), ("b", 1)]);
        script.drain_all(&["a"]);
        let verdict = check(&script.history());
        assert_eq!((verdict.validity, verdict.anomalies), (Validity::Invalid, 1));
    }

    #[test]
    fn retention_excuses_only_consumed_or_expired_messages_below_the_first_offset() {
        let anomalies = |(retention, expiry), min, polled: &[(&str, u64)]| {
            let mut script = Script::new();
            script.acked(1, "a", 0).acked(1, "b", 1).acked(1, "c", 2).drain_page("n0", &[("c", 2)], false);
            let mut history = script.poll(9, polled).history();
            (history.start.retention, history.start.expiry, history.reads[0].min) =
                (retention, expiry, Some(min));
            check(&history).anomalies
        };
        let both = [("a", 0), ("b", 1)];
        assert_eq!([2, 1].map(|min| anomalies((true, false), min, &both)), [0, 1]);
        assert_eq!(anomalies((false, false), 2, &both), 2);
        assert_eq!([false, true].map(|expiry| anomalies((true, expiry), 2, &both[..1])), [1, 0]);
    }

    #[test]
    fn without_a_drain_of_every_node_nothing_is_certain() {
        let mut script = Script::new();
        script.acked(1, "a", 0).drain("n0", &["a"]).drain("n1", &["a"]);
        let verdict = check(&script.history());
        assert_eq!(verdict.validity, Validity::Unknown);
        assert_eq!(verdict.notes, ["t/0 was not drained at n2"]);
    }
}
