//! C7, poll: a consumer receives consecutive offsets, both within a poll and across polls, unless it seeks.
//! The next offset in each response must be right too, because clients continue from there.

use std::collections::HashMap;

use super::verdict::{Verdict, events_of_read, node_of};
use crate::history::{History, Read};

/// A consumer's position in a queue, and the read that advanced it there.
struct Cursor<'a> {
    next: u64,
    last_read: Option<&'a Read>,
}

/// Checks the sequence of polls of each process and queue.
pub fn check(history: &History) -> Verdict {
    let mut verdict = Verdict::new("C7", "poll");
    let mut cursors: HashMap<(u64, &str), Cursor<'_>> = HashMap::new();
    let mut seeks = history.seeks.iter().peekable();
    for read in history.reads.iter().filter(|read| !read.drain) {
        check_next(read, &mut verdict);
        while let Some(seek) = seeks.next_if(|seek| seek.at < read.invoked) {
            cursors.remove(&(seek.process, &*seek.queue));
        }
        if read.completed.is_none() || read.records.is_empty() {
            continue;
        }
        let key = (read.process, &*read.queue);
        // The first poll starts at the requested offset, or at the first one that is still readable.
        let start = read.from.max(read.min.unwrap_or(0));
        let cursor = cursors.remove(&key).unwrap_or(Cursor { next: start, last_read: None });
        let last = check_offsets(read, &cursor, &mut verdict);
        cursors.insert(key, Cursor { next: last + 1, last_read: Some(read) });
    }
    verdict
}

/// The next offset in a response must follow its last message or, if it has none, equal the requested offset.
fn check_next(read: &Read, verdict: &mut Verdict) {
    let (Some(returned), Some(min), Some(max)) = (read.next, read.min, read.max) else { return };
    let expected = match read.records.last() {
        Some(last) => last.queue_offset + 1,
        None if (min..=max).contains(&read.from) => read.from,
        // The requested offset is out of range.
        None => return,
    };
    if returned != expected {
        let kind = if returned > expected { "forward" } else { "back" };
        let message = format!(
            "a consumer of {} was moved {kind} by {}: the next offset is {returned}, expected {expected}",
            read.queue,
            node_of(read)
        );
        verdict.reject(message, events_of_read(read));
    }
}

/// Checks that the response's offsets continue from the cursor, and returns the last one.
fn check_offsets(read: &Read, cursor: &Cursor<'_>, verdict: &mut Verdict) -> u64 {
    let mut expected = cursor.next;
    for (at, record) in read.records.iter().enumerate() {
        let offset = record.queue_offset;
        if offset != expected {
            let kind = if offset > expected { "skips" } else { "goes back" };
            let between = if at == 0 { "between two polls" } else { "within one poll" };
            let message = format!(
                "process {} in {} at {} {kind} {between}: got offset {offset}, expected {expected}",
                read.process,
                read.queue,
                node_of(read)
            );
            let before = cursor.last_read.filter(|_| at == 0).map(events_of_read).into_iter().flatten();
            verdict.reject(message, before.chain(events_of_read(read)));
        }
        expected = offset + 1;
    }
    expected - 1
}

#[cfg(test)]
mod tests {
    use crate::checker::script::{Script, assert_only, assert_valid};

    fn four() -> Script {
        let mut script = Script::new();
        script.acked(1, "a", 0).acked(1, "b", 1).acked(1, "c", 2).acked(1, "d", 3);
        script
    }

    const ALL: &[&str] = &["a", "b", "c", "d"];

    #[test]
    fn consecutive_polls_and_seeks_are_valid() {
        let mut script = four();
        script.poll(9, &[("a", 0), ("b", 1)]).poll(9, &[]).poll(9, &[("c", 2), ("d", 3)]);
        script.seek(9, 1).poll(9, &[("b", 1)]).drain_all(ALL);
        assert_valid(&script.history());
    }

    #[test]
    fn a_skip_within_one_poll_is_caught() {
        let mut script = four();
        script.poll(9, &[("a", 0), ("c", 2)]).drain_all(ALL);
        let verdict = assert_only(&script.history(), &["C7"]);
        assert_eq!(
            verdict.witnesses[0].what,
            "process 9 in t/0 at n0 skips within one poll: got offset 2, expected 1"
        );
    }

    #[test]
    fn a_skip_between_two_polls_is_caught() {
        let mut script = four();
        script.poll(9, &[("a", 0)]).poll(9, &[("d", 3)]).drain_all(ALL);
        let verdict = assert_only(&script.history(), &["C7"]);
        assert_eq!(verdict.witnesses[0].events.len(), 4);
    }

    #[test]
    fn going_back_without_a_seek_is_caught() {
        let mut script = four();
        script.poll(9, &[("a", 0), ("b", 1)]).poll(9, &[("b", 1), ("c", 2)]).drain_all(ALL);
        assert_only(&script.history(), &["C7"]);
    }

    #[test]
    fn a_first_poll_must_start_at_the_requested_offset() {
        let mut script = four();
        script.poll_from(9, 0, &[("b", 1)]).drain_all(ALL);
        assert_only(&script.history(), &["C7"]);
    }

    #[test]
    fn a_wrong_next_offset_is_caught() {
        let history = |records: &[(&str, u64)], from, next| {
            let mut script = four();
            script.poll_with_next(9, from, records, next).drain_all(ALL);
            script.history()
        };
        assert_valid(&history(&[("a", 0), ("b", 1)], 0, 2));
        assert_valid(&history(&[], 1, 1));
        let verdict = assert_only(&history(&[("a", 0), ("b", 1)], 0, 3), &["C7"]);
        assert_eq!(
            verdict.witnesses[0].what,
            "a consumer of t/0 was moved forward by n0: the next offset is 3, expected 2"
        );
        assert_only(&history(&[], 1, 4), &["C7"]);
        assert_only(&history(&[], 3, 0), &["C7"]);
    }
}
