//! C26, joined: a consumer group receives every acknowledged message that was sent after it joined.
//!
//! A group has joined once its first read has succeeded. Duplicates and older messages are allowed.

use std::collections::{BTreeMap, HashSet};

use super::verdict::{Verdict, events_of_read, events_of_send};
use crate::history::{History, Outcome, Read};

/// Checks each group on each of its topics.
pub fn check(history: &History) -> Verdict {
    let mut verdict = Verdict::new("C26", "joined");
    let mut subscriptions = BTreeMap::<_, Vec<&Read>>::new();
    for read in &history.joined.reads {
        let reads =
            subscriptions.entry((read.group.as_deref().unwrap_or_default(), &*read.queue)).or_default();
        reads.extend((read.outcome == Outcome::Acked).then_some(read));
    }
    if subscriptions.is_empty() && !history.joined.sends.is_empty() {
        verdict.mark_unknown("no group joined".to_owned());
    }
    for ((group, topic), reads) in subscriptions {
        let Some(first) = reads.first().filter(|_| reads.iter().any(|read| read.done)) else {
            verdict.mark_unknown(format!("{group} did not reach the end of {topic}"));
            continue;
        };
        let records = reads.iter().flat_map(|read| &read.records).filter(|record| record.damage.is_none());
        let received: HashSet<_> = records.map(|record| &record.attempt).collect();
        let sends = history.joined.sends.iter().filter(|send| {
            send.queue.rsplit_once('/').is_some_and(|(name, _)| name == topic)
                && send.outcome == Outcome::Acked
                && Some(send.invoked) > first.completed
        });
        if sends.clone().next().is_none() {
            verdict.mark_unknown(format!("nothing was sent to {topic} after {group} joined"));
        }
        for send in sends.filter(|send| !received.contains(&send.attempt)) {
            let message = format!("{group} never received {}, which was sent after it joined", send.value);
            verdict.reject(message, events_of_read(first).chain(events_of_send(send)));
        }
    }
    verdict
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::checker::Validity;
    use crate::checker::script::Script;

    #[test]
    fn a_group_may_skip_only_the_messages_before_it_joined() {
        let validity = |received: &[&str], done| {
            let mut script = Script::new();
            script
                .join_send("old")
                .join_read(&[], false)
                .join_send("a")
                .join_send("b")
                .join_read(received, done);
            check(&script.history()).validity
        };
        assert_eq!(validity(&["a", "b", "b"], true), Validity::Valid);
        assert_eq!(validity(&["old", "b"], true), Validity::Invalid);
        assert_eq!(validity(&["b"], false), Validity::Unknown);
    }
}
