//! Deleting the oldest messages of topics. Their space returns when their segment is deleted or their part rewritten.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};

use broker_tables::config::thresholds;
use broker_tables::state::Tables;
use broker_tables::state::archive::{ByQueue, ExpireMessages, rows};

use super::change::{ArchiveError, Writer};
use crate::node::deleted_unread;
use crate::storage::disk::relocate;
use crate::storage::disk::retention_pins::PinnedQueue;
use crate::storage::usage::expiry;

/// This many fit into the smallest segment, whatever their topics' names.
const QUEUES_PER_ENTRY: usize = 128;

/// Moves queues to their `starts`. A leased message is relocated first. One that was popped in order cannot be, and
/// holds its queue back unless `is_forced`.
pub async fn cut(writer: &Writer, mut starts: ByQueue<u64>, is_forced: bool) -> Result<(), ArchiveError> {
    let node = &writer.node;
    if starts.is_empty() {
        return Ok(());
    }
    let tables = node.group.tables().clone();
    // The reserve covers the leases in one segment of the log, but not those in the archive.
    let budget = AtomicI64::new(thresholds::archived_lease_bytes(node.group.log.segment_bytes()) as i64);
    let take_room = || {
        let bytes = node.group.release_batch_bytes();
        budget.fetch_sub(bytes as i64, Ordering::Relaxed) > 0 && node.group.admits_retry(bytes)
    };
    // A lease that cannot be copied holds back only its own queue.
    let mut relocated = Ok(());
    for ((topic, queue_id), offsets) in leases_below(&tables, &starts, false) {
        let logged_from = node.group.queues.get(&topic, queue_id).map_or(0, |queue| queue.min_in_log().0);
        let needs_room = is_forced && offsets.first().is_some_and(|first| *first < logged_from);
        let pinned = PinnedQueue { topic: topic.clone(), queue_id, offsets: offsets.into_iter().collect() };
        let error = match relocate::copy(node, writer.term, pinned, || !needs_room || take_room()).await {
            Ok(true) => continue,
            Ok(false) => io::Error::other("there is no room to copy it yet"),
            Err(error) => error,
        };
        let text = format!("a popped message holds back queue {queue_id} of {topic}: {error}");
        relocated = Err(io::Error::new(error.kind(), text));
    }
    let tables = node.group.tables().clone();
    for ((topic, queue_id), offsets) in leases_below(&tables, &starts, !is_forced) {
        let min = node.group.queue_ends(&topic, queue_id as i32).0 as u64;
        starts.entry(topic).or_default().extend(offsets.range(min..).next().map(|first| (queue_id, *first)));
    }
    let moves = |(topic, queue_id, start): &(&str, u32, &u64)| {
        **start as i64 > node.group.queue_ends(topic, *queue_id as i32).0
    };
    let moved: Vec<_> = rows(&starts).filter(moves).collect();
    for chunk in moved.chunks(QUEUES_PER_ENTRY) {
        let mut effect = ExpireMessages::default();
        for &(topic, queue_id, start) in chunk {
            effect.starts.entry(topic.to_owned()).or_default().insert(queue_id, *start);
        }
        let lost = deleted_unread::count_within(&tables, &expiry::expiring(node, &effect.starts));
        writer.commit(&effect).await?;
        node.services.deleted_unread.record(&node.events, &lost, node.monotonic());
    }
    Ok(relocated?)
}

/// The leased messages below `starts` that have no relocated copy.
fn leases_below(
    tables: &Tables,
    starts: &ByQueue<u64>,
    with_ordered: bool,
) -> BTreeMap<(String, u32), BTreeSet<u64>> {
    let mut leases = BTreeMap::<_, BTreeSet<_>>::new();
    for (queue, state) in tables.popped_queues().filter(|(_, state)| state.lease_count() > 0) {
        let (topic, queue_id) = (&queue.topic, queue.queue_id as u32);
        let Some(start) = starts.get(topic).and_then(|queues| queues.get(&queue_id)) else { continue };
        let copy_of = tables.relocations().copies_of(topic, queue_id);
        let below = state.leased_offsets().take_while(|offset| *offset < *start as i64);
        let held = below.filter(|offset| {
            if state.is_ordered(*offset) { with_ordered } else { copy_of(*offset as u64).is_none() }
        });
        leases.entry((topic.clone(), queue_id)).or_default().extend(held.map(|offset| offset as u64));
    }
    leases
}

/// Lets consumers skip the messages between a queue's archive and the log, if a segment was deleted without them.
pub(super) async fn close_gaps(writer: &mut Writer) -> Result<(), ArchiveError> {
    let (node, mut change) = (Arc::clone(&writer.node), writer.begin().await?);
    let tables = node.group.tables().clone();
    for (topic, queue_id, offsets) in tables.archive().queues().filter(|(.., offsets)| !offsets.is_empty()) {
        let gap = offsets.end..node.group.queues.get(topic, queue_id).map_or(0, |queue| queue.min_in_log().0);
        if !gap.is_empty() {
            change.archived.entry(topic.to_owned()).or_default().insert(queue_id, gap);
        }
    }
    if change.archived.is_empty() || node.group.lacks_retained_messages() {
        return Ok(());
    }
    writer.commit(&change).await?;
    let lost = deleted_unread::count_within(&tables, &change.archived);
    node.services.deleted_unread.record(&node.events, &lost, node.monotonic());
    Ok(())
}
