//! Says which topics and consumer groups hold the disks' space, and which command frees it. Refusals, alarms, `admin
//! usage` and the console all show these texts. They have no sizes, so that an alarm does not change with every send.

use platform::shell_quote;
use web::health::{AlarmKind, Finding};

use super::facts::{Bucket, Facts, Topic};
use crate::config::thresholds::worthwhile_bytes;
use crate::node::services::space::Cause;

/// The most topics, and groups of each, that are named.
const NAMES_MAX: usize = 5;

/// The causes of a shortage, largest first.
pub(super) fn causes(facts: &Facts) -> Vec<Cause> {
    let general = |text: &str| Cause { topic: String::new(), text: text.to_owned() };
    if facts.bucket != Bucket::None {
        return vec![general("segments do not move to the bucket fast enough; run `trireme admin health`")];
    }
    let size = |topic: &Topic| {
        if facts.may_delete_early {
            topic.held_bytes()
        } else {
            topic.logged_bytes + topic.archived_bytes + topic.pending_bytes
        }
    };
    let mut topics: Vec<_> = facts.contents.topics.iter().map(|topic| (size(topic), topic)).collect();
    topics.retain(|(bytes, _)| *bytes >= worthwhile_bytes(facts.segment_bytes));
    topics.sort_by_key(|(bytes, _)| std::cmp::Reverse(*bytes));
    if topics.is_empty() && facts.next_start().is_none() {
        return vec![general("other files fill the disks; remove them, or add space")];
    }
    let cause = |(_, topic): (u64, &Topic)| Cause { topic: topic.name.clone(), text: describe(facts, topic) };
    topics.into_iter().take(NAMES_MAX).map(cause).collect()
}

fn describe(facts: &Facts, topic: &Topic) -> String {
    let (name, quoted, cluster) = (&topic.name, shell_quote(&topic.name), shell_quote(&facts.cluster));
    let set = |attribute| format!("`trireme admin updateTopic -c {cluster} -t {quoted} -a +{attribute}`");
    let (archived, logged) = topic.consumed_bytes();
    let (holds, remedy) = if 2 * topic.pending_bytes > topic.held_bytes().max(archived + logged) {
        let delete = format!("`trireme admin deleteTopic -c {cluster} -t {quoted}`");
        (
            "delayed or half messages".to_owned(),
            format!("wait for their delivery, or give them up with {delete}"),
        )
    } else if topic.is_promised {
        (
            "messages that its retention.time keeps".to_owned(),
            format!("shorten that with {}", set("retention.time=TIME")),
        )
    } else if !facts.may_delete_early && archived + logged > topic.held_bytes() {
        let allow =
            format!("`trireme admin updateBrokerConfig -c {cluster} -k cleanFileForciblyEnable -v true`");
        ("consumed messages".to_owned(), format!("let the group delete them with {allow}"))
    } else if let Some(first) = topic.holders.first() {
        let mut groups: Vec<_> =
            topic.holders.iter().take(NAMES_MAX).map(|holder| holder.group.clone()).collect();
        groups.extend(more(topic.holders.len()));
        let give_up = if first.can_skip && facts.may_delete_early {
            format!("`trireme admin skipAccumulatedMessage -g {} -t {quoted}`", shell_quote(&first.group))
        } else {
            set("retention.bytes=SIZE")
        };
        (
            format!("messages that these consumer groups have yet to read: {}", groups.join(", ")),
            format!("let them catch up, or give the messages up with {give_up}"),
        )
    } else {
        let remedy = format!("consume them, or give the oldest up with {}", set("retention.bytes=SIZE"));
        ("messages that no consumer group is known to have read".to_owned(), remedy)
    };
    format!("topic {name} holds {holds}; add space, {remedy}")
}

/// The alarms that precede the expiry of dead letters.
pub(super) fn expiring_letters(facts: &Facts) -> impl Iterator<Item = Finding> {
    let describe = |topic: &String| {
        let group = protocol::names::group_of_dlq_topic(topic).unwrap_or(topic);
        format!(
            "dead letters of consumer group {group} will soon expire; see `trireme admin deadLetters list -g {}`, and \
             resend or export them",
            shell_quote(group)
        )
    };
    let others = more(facts.expiring_letters.len())
        .map(|more| format!("dead letters of {more} groups will soon expire"));
    let texts = facts.expiring_letters.iter().take(NAMES_MAX).map(describe).chain(others);
    texts.map(|text| AlarmKind::UnreadAtRisk.with(text))
}

fn more(count: usize) -> Option<String> {
    (count > NAMES_MAX).then(|| format!("{} more", count - NAMES_MAX))
}
