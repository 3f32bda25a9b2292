//! Stops the sends that fill short disks with messages that nothing may delete: promised ones and delayed ones. The
//! space above the limit is then left to the other topics.

use std::collections::BTreeMap;
use std::io;

use crate::housekeeping::retention_pins::backlogs;
use crate::node::Node;
use crate::node::services::send::headroom::Block;
use crate::state::retention::Retention;
use crate::usage::topics;

/// From this share of the log on, delayed messages count as the cause of a shortage.
pub(super) const PENDING_PERCENT: u64 = 50;

/// The share of the log, in percent, that waits for delivery. Blocks on the disk.
pub(super) fn pending_percent(node: &Node) -> io::Result<u64> {
    let bytes = backlogs(node).iter().map(|backlog| backlog.estimate_bytes(node)).sum::<io::Result<u64>>()?;
    Ok(100 * bytes / node.group.applied_end().0.saturating_sub(node.group.log_start().0).max(1))
}

/// Lifts the blocks whose cause is gone. If relief `is_futile`, it also blocks the busiest topics that have a cause.
/// Blocks on the disk.
pub(super) fn review(node: &Node, is_futile: bool) -> io::Result<()> {
    let mut suspects: Vec<_> = node.services.headroom.blocks().into_keys().collect();
    suspects.extend(if is_futile { busiest_topics(node) } else { Vec::new() });
    if suspects.is_empty() {
        return Ok(());
    }
    let (sizes, is_mostly_pending) = (topics::measure(node)?, pending_percent(node)? >= PENDING_PERCENT);
    let large_bytes =
        sizes.first().map_or(0, |largest| largest.bytes / 4 * 3).max(node.group.log.segment_bytes());
    let blocks = suspects.into_iter().filter_map(|name| {
        let is_promised = Retention::of(&node.group.tables().topic(&name)?.attributes).is_promised();
        let is_large =
            sizes.iter().take_while(|size| size.bytes >= large_bytes).any(|size| size.name == name);
        let block = if is_promised && is_large {
            Some(Block::All)
        } else {
            is_mostly_pending.then_some(Block::Delayed)
        };
        Some((name, block?))
    });
    node.services.headroom.set_blocks(blocks.collect());
    Ok(())
}

/// Those that are sent at least half as fast as the busiest one.
fn busiest_topics(node: &Node) -> Vec<String> {
    let mut rates = BTreeMap::<_, f64>::new();
    for producer in node.stats.producers.busiest(node.monotonic()) {
        *rates.entry(producer.topic).or_default() += producer.bytes_per_second;
    }
    let highest = rates.values().copied().fold(0.0, f64::max);
    rates.into_iter().filter(|(_, rate)| 2.0 * rate >= highest).map(|(topic, _)| topic).collect()
}
