//! C2, phantom and aborted reads: every message that is read was sent to that queue by a send that did not
//! definitely fail, and its bytes are intact.

use std::collections::{HashMap, HashSet};

use super::verdict::{Verdict, events_of_read, events_of_send, node_of};
use crate::history::{History, Outcome, Send};

/// Checks that every message that was read had been sent to that queue and is intact.
pub fn check(history: &History) -> Verdict {
    let mut verdict = Verdict::new("C2", "phantom");
    let mut sends: HashMap<(&str, &str), Vec<&Send>> = HashMap::new();
    for send in &history.sends {
        sends.entry((&send.queue, &send.value)).or_default().push(send);
    }
    let mut reported = HashSet::new();
    for read in history.successful_reads() {
        for record in &read.records {
            let value = &*record.value;
            let (problem, attempts): (_, &[&Send]) = match (&record.damage, sends.get(&(&*read.queue, value)))
            {
                (Some(damage), _) => (format!("the message is corrupt: {damage}"), &[]),
                (None, None) => (format!("{value} was never sent there"), &[]),
                (None, Some(sends)) if sends.iter().all(|send| send.outcome == Outcome::Failed) => {
                    (format!("every attempt to send {value} definitely failed"), sends)
                }
                (None, Some(sends)) => match sends.iter().find(|send| send.invoked < read_end(read)) {
                    Some(_) => continue,
                    None => (format!("{value} had not been sent yet"), sends),
                },
            };
            if reported.insert((&read.queue, record.queue_offset)) {
                let message = format!(
                    "read from {} offset {} at {}: {problem}",
                    read.queue,
                    record.queue_offset,
                    node_of(read)
                );
                verdict.reject(
                    message,
                    attempts.iter().flat_map(|send| events_of_send(send)).chain(events_of_read(read)),
                );
            }
        }
    }
    verdict
}

fn read_end(read: &crate::history::Read) -> crate::history::EventTime {
    read.completed.unwrap_or(read.invoked)
}

#[cfg(test)]
mod tests {
    use crate::checker::script::{Script, assert_only, assert_valid};

    #[test]
    fn a_send_of_unknown_outcome_may_be_read() {
        let mut script = Script::new();
        script.unknown(1, "a").poll(9, &[("a", 0)]).drain_all(&["a"]);
        assert_valid(&script.history());
    }

    #[test]
    fn a_message_that_nobody_sent_is_a_phantom() {
        let mut script = Script::new();
        script.acked(1, "a", 0).drain_all(&["a", "ghost"]);
        let verdict = assert_only(&script.history(), &["C2"]);
        assert_eq!(verdict.witnesses[0].what, "read from t/0 offset 1 at n0: ghost was never sent there");
    }

    #[test]
    fn a_message_whose_send_failed_must_not_be_read() {
        let mut script = Script::new();
        script.acked(1, "a", 0).failed(2, "b").drain_all(&["a", "b"]);
        assert_only(&script.history(), &["C2"]);
    }

    #[test]
    fn a_corrupt_message_is_caught() {
        let mut script = Script::new();
        script.acked(1, "a", 0).acked(1, "b", 1).poll_damaged(9, "b", 1, "body checksum");
        script.drain_all(&["a", "b"]);
        let verdict = assert_only(&script.history(), &["C2"]);
        assert_eq!(
            verdict.witnesses[0].what,
            "read from t/0 offset 1 at n0: the message is corrupt: body checksum"
        );
    }

    #[test]
    fn a_message_cannot_be_read_before_it_was_sent() {
        let mut script = Script::new();
        script.poll(9, &[("a", 0)]).acked(1, "a", 0).drain_all(&["a"]);
        assert_only(&script.history(), &["C2"]);
    }
}
