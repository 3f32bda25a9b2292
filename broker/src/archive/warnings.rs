//! The alarms that name the unread messages which a shortage of space would delete next.

use std::collections::{BTreeMap, BTreeSet};
use std::io;

use serde_json::json;
use store::CommitlogOffset;
use tracing::warn;

use crate::housekeeping::shortage::SHORT_PERCENT;
use crate::node::{Node, deleted_unread};
use crate::state::archive::{ByQueue, rows};
use crate::usage::expiry;

/// The most topics that get a warning, and groups that one names.
const NAMES_MAX: usize = 10;

/// Replaces the warnings with those for the victims' messages below `bound`. Blocks on the disk.
pub(super) fn raise(node: &Node, victims: &BTreeSet<String>, bound: CommitlogOffset) -> io::Result<()> {
    let behind = groups_behind(node, victims, bound)?;
    let (before, mut warnings) = (node.services.archiver.leader.lock().warnings.clone(), Vec::new());
    for (topic, groups) in behind.iter().take(NAMES_MAX) {
        let text = describe(topic, groups);
        if !before.contains(&text) {
            warn!("{text}");
            node.events.record("retention", text.clone(), json!({"topic": topic}));
        }
        warnings.push(text);
    }
    warnings.extend(
        unnamed(behind.len()).map(|count| format!("{count} more topics are about to lose unread messages")),
    );
    node.services.archiver.leader.lock().warnings = warnings;
    Ok(())
}

/// The victims that have unread messages below `bound`, each with its groups. A topic that nobody consumes has none.
fn groups_behind(
    node: &Node,
    victims: &BTreeSet<String>,
    bound: CommitlogOffset,
) -> io::Result<BTreeMap<String, Vec<String>>> {
    let mut starts = ByQueue::new();
    for queue in victims.iter().flat_map(|topic| node.group.queues_of(topic)) {
        starts
            .entry(queue.topic().to_owned())
            .or_default()
            .insert(queue.queue_id(), queue.in_log_below(bound)?.end);
    }
    let (tables, expiring) = (node.group.tables().clone(), expiry::expiring(node, &starts));
    let consumed: BTreeSet<_> =
        tables.groups().flat_map(|group| tables.topics_consumed_by(&group.name)).collect();
    let unconsumed =
        rows(&expiring).filter(|(topic, _, offsets)| !offsets.is_empty() && !consumed.contains(topic));
    let mut behind: BTreeMap<_, _> = unconsumed.map(|(topic, ..)| (topic.to_owned(), Vec::new())).collect();
    for subscription in deleted_unread::count_within(&tables, &expiring).into_keys() {
        behind.entry(subscription.topic).or_default().push(subscription.group);
    }
    for (topic, parent) in tables.lite().parents().filter(|(topic, _)| victims.contains(*topic)) {
        // This may name a group too early. A search for each offset would delay freeing the space.
        let is_old = |(name, _)| parent.heads.get(&name).is_some_and(|head| head.span.first < bound);
        for (name, _) in parent.groups.iter().filter(|(_, group)| group.backlog().any(is_old)) {
            behind.entry(topic.clone()).or_default().push(name.clone());
        }
    }
    Ok(behind)
}

fn describe(topic: &str, groups: &[String]) -> String {
    let more = unnamed(groups.len()).map(|count| format!("and {count} more"));
    let names: Vec<_> = groups.iter().take(NAMES_MAX).cloned().chain(more).collect();
    let readers = if names.is_empty() {
        "no consumer group is known to have read".to_owned()
    } else {
        format!("these consumer groups have yet to read: {}", names.join(", "))
    };
    format!(
        "the disks are nearly full; at {SHORT_PERCENT} %, topic {topic} loses its oldest messages, which {readers}"
    )
}

fn unnamed(count: usize) -> Option<usize> {
    (count > NAMES_MAX).then(|| count - NAMES_MAX)
}
