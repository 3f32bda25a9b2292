//! C3, inconsistent offset: each position holds one message, and acknowledgements and reads agree on it.
//!
//! A position is checked both as a queue offset and as a commitlog offset, which all queues share. An attempt
//! that one node returns at two queue offsets is a duplicate (C4) and is not reported here.

use std::collections::{HashMap, HashSet};

use super::verdict::Verdict;
use crate::history::{History, Position};

/// A claim, by an acknowledgement or a read, that a message is stored at a position.
struct Claim<'a> {
    queue: &'a str,
    attempt: &'a str,
    position: Position,
    event: u64,
    /// The node that served the read, or `None` for an acknowledgement.
    reader: Option<&'a str>,
}

/// Checks that each position holds the same message for every reader, at all times.
pub fn check(history: &History) -> Verdict {
    let mut verdict = Verdict::new("C3", "inconsistent-offset");
    let claims = claims(history);
    let mut by_queue_offset: HashMap<(&str, u64), &Claim<'_>> = HashMap::new();
    let mut by_commitlog_offset: HashMap<u64, &Claim<'_>> = HashMap::new();
    let mut reported: HashSet<(&str, u64)> = HashSet::new();
    for claim in &claims {
        let key = (claim.queue, claim.position.queue_offset);
        let first = *by_queue_offset.entry(key).or_insert(claim);
        let same_message = first.attempt == claim.attempt;
        if (!same_message || first.position != claim.position) && reported.insert(key) {
            let message = format!(
                "{} offset {} is {} as {}, but {} as {}",
                claim.queue,
                claim.position.queue_offset,
                describe_message(first),
                describe_source(first),
                describe_message(claim),
                describe_source(claim)
            );
            verdict.reject(message, [first.event, claim.event]);
        }
        let first = *by_commitlog_offset.entry(claim.position.commitlog_offset).or_insert(claim);
        if (first.queue, first.attempt) != (claim.queue, claim.attempt) && reported.insert(key) {
            let message = format!(
                "commitlog offset {} is {} of {} as {}, but {} of {} as {}",
                claim.position.commitlog_offset,
                first.attempt,
                first.queue,
                describe_source(first),
                claim.attempt,
                claim.queue,
                describe_source(claim)
            );
            verdict.reject(message, [first.event, claim.event]);
        }
    }
    compare_acks_with_reads(&claims, &reported, &mut verdict);
    verdict
}

/// Rejects an acknowledged attempt that was read, but never at its acknowledged offset.
fn compare_acks_with_reads(claims: &[Claim<'_>], reported: &HashSet<(&str, u64)>, verdict: &mut Verdict) {
    let mut reads: HashMap<(&str, &str), Vec<&Claim<'_>>> = HashMap::new();
    for claim in claims.iter().filter(|claim| claim.reader.is_some()) {
        reads.entry((claim.queue, claim.attempt)).or_default().push(claim);
    }
    for ack in claims.iter().filter(|claim| claim.reader.is_none()) {
        let Some(reads) = reads.get(&(ack.queue, ack.attempt)) else { continue };
        let at = ack.position.queue_offset;
        if reads.iter().any(|read| read.position.queue_offset == at) || reported.contains(&(ack.queue, at)) {
            continue;
        }
        let message = format!(
            "{} was acknowledged at {} offset {at}, but was read at offset {}",
            ack.attempt, ack.queue, reads[0].position.queue_offset
        );
        verdict.reject(message, [ack.event, reads[0].event]);
    }
}

fn claims(history: &History) -> Vec<Claim<'_>> {
    let acks = history.acked_sends().map(|(send, acked, position)| Claim {
        queue: &send.queue,
        attempt: &send.attempt,
        position,
        event: acked.event,
        reader: None,
    });
    let reads = history.successful_reads().flat_map(|read| {
        read.records.iter().filter(|record| record.damage.is_none()).map(|record| Claim {
            queue: &read.queue,
            attempt: &record.attempt,
            position: record.position(),
            event: read.completed.unwrap_or(read.invoked).event,
            reader: Some(read.node.as_deref().unwrap_or("a node")),
        })
    });
    acks.chain(reads).collect()
}

fn describe_message(claim: &Claim<'_>) -> String {
    format!("{} (commitlog offset {})", claim.attempt, claim.position.commitlog_offset)
}

fn describe_source(claim: &Claim<'_>) -> String {
    claim.reader.map_or_else(|| "acknowledged".to_owned(), |node| format!("read at {node}"))
}

#[cfg(test)]
mod tests {
    use crate::checker::script::{Script, assert_only, assert_valid};

    #[test]
    fn the_same_position_for_every_reader_is_valid() {
        let mut script = Script::new();
        script.acked(1, "a", 0).poll(9, &[("a", 0)]).acked(1, "b", 1).poll(9, &[("b", 1)]);
        script.drain_all(&["a", "b"]);
        assert_valid(&script.history());
    }

    #[test]
    fn two_nodes_that_name_different_messages_at_one_offset_are_caught() {
        let mut script = Script::new();
        script.unknown(1, "a").unknown(2, "b");
        script.drain("n0", &["a", "b"]).drain("n1", &["b", "a"]).drain("n2", &["a", "b"]);
        let verdict = assert_only(&script.history(), &["C3"]);
        assert_eq!(
            verdict.witnesses[0].what,
            "t/0 offset 0 is a.0 (commitlog offset 1000) as read at n0, \
             but b.0 (commitlog offset 1000) as read at n1"
        );
    }

    #[test]
    fn a_reply_that_reads_contradict_is_caught() {
        let mut script = Script::new();
        script.acked(1, "a", 7).unknown(2, "b").drain_all(&["a", "b"]);
        let verdict = assert_only(&script.history(), &["C3"]);
        assert_eq!(
            verdict.witnesses[0].what,
            "a.0 was acknowledged at t/0 offset 7, but was read at offset 0"
        );
    }

    #[test]
    fn one_commitlog_offset_for_two_messages_is_caught() {
        let mut script = Script::new();
        script.acked(1, "a", 0).acked(1, "b", 1).poll_at(9, "b", 1, 1_000).drain_all(&["a", "b"]);
        let verdict = assert_only(&script.history(), &["C3"]);
        assert_eq!(verdict.anomalies, 1);
    }
}
