//! C5, holes: every offset within a queue's bounds holds a message, and no leader reports smaller bounds than
//! an earlier one did.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use super::verdict::{Verdict, events_of_read, node_of};
use crate::history::{History, Read};

/// Checks that queue offsets are dense and that their bounds only grow.
pub fn check(history: &History) -> Verdict {
    let mut verdict = Verdict::new("C5", "holes");
    check_holes(history, &mut verdict);
    check_bounds(history, &mut verdict);
    verdict
}

fn check_holes(history: &History, verdict: &mut Verdict) {
    let mut drains: BTreeMap<(&str, &str), Vec<&Read>> = BTreeMap::new();
    for read in history.successful_reads().filter(|read| read.drain) {
        drains.entry((node_of(read), &read.queue)).or_default().push(read);
    }
    for ((node, queue), pages) in drains {
        let seen: BTreeSet<u64> =
            pages.iter().flat_map(|page| &page.records).map(|record| record.queue_offset).collect();
        // Retention may move the first offset while the queue is drained.
        let min = if history.start.retention {
            pages.iter().filter_map(|page| page.min).max()
        } else {
            pages[0].min
        };
        let lowest = min.or_else(|| seen.first().copied());
        let ends = pages.iter().filter(|page| page.done).filter_map(|page| page.max);
        let end = ends.max().or_else(|| seen.last().map(|last| last + 1));
        let (Some(lowest), Some(end)) = (lowest, end) else { continue };
        for (from, to) in missing_ranges(&seen, lowest, end) {
            let message =
                format!("{queue} at {node} has offsets [{lowest}, {end}), but nothing at [{from}, {to})");
            let around = pages.iter().rfind(|page| page.from <= from).unwrap_or(&pages[0]);
            verdict.reject(message, events_of_read(around));
        }
    }
}

/// The half-open ranges of `[lowest, end)` that are not in `seen`.
fn missing_ranges(seen: &BTreeSet<u64>, lowest: u64, end: u64) -> Vec<(u64, u64)> {
    let mut ranges = Vec::new();
    let mut expected = lowest;
    let inside = seen.iter().copied().filter(|&offset| offset >= lowest && offset < end);
    for offset in inside.chain([end]) {
        if offset > expected {
            ranges.push((expected, offset));
        }
        expected = offset + 1;
    }
    ranges
}

/// Compares only responses that carry a leader's term. A restarted follower may legitimately report an older
/// maximum until it has caught up.
fn check_bounds(history: &History, verdict: &mut Verdict) {
    let mut responses: HashMap<&str, Vec<&Read>> = HashMap::new();
    for read in history.successful_reads().filter(|read| read.term.is_some()) {
        responses.entry(&read.queue).or_default().push(read);
    }
    let mut queues: Vec<_> = responses.into_iter().collect();
    queues.sort_by_key(|(queue, _)| *queue);
    for (queue, reads) in queues {
        // Reads are in invocation order. `best` holds the highest bounds among the reads that completed
        // before the current one. It is kept per term, so that a later leader's response cannot mask those of
        // earlier leaders.
        let mut completed: Vec<&Read> = reads.clone();
        completed.sort_by_key(|read| read.completed);
        let mut done = completed.into_iter().peekable();
        let mut best: BTreeMap<u64, [&Read; 2]> = BTreeMap::new();
        for read in reads {
            while let Some(before) = done.next_if(|before| before.completed < Some(read.invoked)) {
                let [min, max] = best.entry(before.term.unwrap_or(0)).or_insert([before, before]);
                if before.min > min.min {
                    *min = before;
                }
                if before.max > max.max {
                    *max = before;
                }
            }
            let known = best.range(..=read.term.unwrap_or(0)).map(|(_, best)| *best);
            let min = known.clone().map(|[min, _]| min).max_by_key(|read| read.min);
            let max = known.map(|[_, max]| max).max_by_key(|read| read.max);
            check_monotonic(queue, "minimum", min, read, |read| read.min, verdict);
            check_monotonic(queue, "maximum", max, read, |read| read.max, verdict);
        }
    }
}

fn check_monotonic(
    queue: &str,
    bound: &str,
    before: Option<&Read>,
    read: &Read,
    value: impl Fn(&Read) -> Option<u64>,
    verdict: &mut Verdict,
) {
    let Some(before) = before else { return };
    let (Some(old), Some(new)) = (value(before), value(read)) else { return };
    if new < old {
        let message = format!(
            "the {bound} offset of {queue} went back from {old} at {} to {new} at {}",
            node_of(before),
            node_of(read)
        );
        verdict.reject(message, events_of_read(before).chain(events_of_read(read)));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::checker::script::{Script, assert_only, assert_valid};

    #[test]
    fn dense_offsets_are_valid() {
        let mut script = Script::new();
        script.acked(1, "a", 0).unknown(1, "b").acked(2, "c", 2).drain_all(&["a", "b", "c"]);
        assert_valid(&script.history());
    }

    #[test]
    fn an_offset_without_a_message_is_a_hole() {
        let mut script = Script::new();
        script.acked(1, "a", 0).acked(1, "c", 2).sentinel(3);
        for node in ["n0", "n1", "n2"] {
            script.drain_page(node, &[("a", 0), ("c", 2), ("end", 3)], true);
        }
        let verdict = assert_only(&script.history(), &["C5"]);
        assert_eq!(verdict.anomalies, 3);
        assert_eq!(verdict.witnesses[0].what, "t/0 at n0 has offsets [0, 4), but nothing at [1, 2)");
    }

    #[test]
    fn a_leader_whose_maximum_went_back_is_caught() {
        let mut script = Script::new();
        script.acked(1, "a", 0).acked(1, "b", 1);
        script.poll_of_leader(9, "n0", 3, &[("a", 0), ("b", 1)], 2);
        script.poll_of_leader(8, "n1", 4, &[("a", 0)], 1);
        script.drain_all(&["a", "b"]);
        let verdict = assert_only(&script.history(), &["C5"]);
        assert_eq!(verdict.witnesses[0].what, "the maximum offset of t/0 went back from 2 at n0 to 1 at n1");
    }

    #[test]
    fn a_late_response_from_an_older_leader_is_valid() {
        let mut script = Script::new();
        script.acked(1, "a", 0).acked(1, "b", 1);
        script.poll_of_leader(9, "n0", 4, &[("a", 0), ("b", 1)], 2);
        script.poll_of_leader(8, "n1", 3, &[("a", 0)], 1);
        script.drain_all(&["a", "b"]);
        assert_valid(&script.history());
    }

    #[test]
    fn a_later_leader_does_not_mask_a_regression() {
        let mut script = Script::new();
        script.acked(1, "a", 0).acked(1, "b", 1).acked(1, "c", 2);
        script.poll_of_leader(9, "n0", 3, &[("a", 0), ("b", 1)], 2);
        script.poll_of_leader(8, "n1", 4, &[("a", 0), ("b", 1), ("c", 2)], 3);
        script.poll_of_leader(7, "n0", 3, &[("a", 0)], 1);
        script.drain_all(&["a", "b", "c"]);
        let verdict = assert_only(&script.history(), &["C5"]);
        assert_eq!(verdict.witnesses[0].what, "the maximum offset of t/0 went back from 2 at n0 to 1 at n0");
    }

    #[test]
    fn missing_ranges_are_half_open() {
        let seen = [2, 3, 6].into_iter().collect();
        assert_eq!(missing_ranges(&seen, 1, 9), [(1, 2), (4, 6), (7, 9)]);
        assert_eq!(missing_ranges(&seen, 2, 4), []);
        assert_eq!(missing_ranges(&BTreeSet::new(), 0, 2), [(0, 2)]);
        assert_eq!(missing_ranges(&BTreeSet::new(), 0, 0), []);
    }
}
