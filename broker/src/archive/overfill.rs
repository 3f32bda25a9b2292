//! Stops the sends that fill short disks with messages that nothing may delete: promised, delayed and half messages. The
//! space above the limit is then left to the other topics.

use std::collections::BTreeMap;
use std::io;

use crate::housekeeping::retention_pins::backlogs;
use crate::node::Node;
use crate::node::services::send::headroom::Block;
use crate::usage::topics;

/// From this share of the log on, delayed messages count as the cause of a shortage.
pub(super) const PENDING_PERCENT: u64 = 50;

/// The share of the log, in percent, that waits for delivery. It is 0 below one segment, since something else has then
/// filled the disk. Blocks on the disk.
pub(super) fn pending_percent(node: &Node) -> io::Result<u64> {
    let (bytes, log_bytes) =
        (pending_bytes(node)?, node.group.applied_end().0.saturating_sub(node.group.log_start().0));
    Ok(if bytes < node.group.log.segment_bytes() { 0 } else { 100 * bytes / log_bytes.max(1) })
}

fn pending_bytes(node: &Node) -> io::Result<u64> {
    backlogs(node).iter().map(|backlog| backlog.estimate_bytes(node)).sum()
}

/// Stops a flood of pending messages before the disks are short, once it takes half of this one. Relocating them would
/// only make them larger. Blocks on the disk.
pub(super) fn forestall(node: &Node) -> io::Result<()> {
    if 2 * pending_bytes(node)? >= node.platform.disk.space(&node.config.storage.commitlog)?.total_bytes {
        return review(node, true);
    }
    node.services.headroom.set_blocks([].into());
    Ok(())
}

/// Lifts the blocks whose cause is gone. If relief `is_futile`, it also blocks the busiest topics that have a cause.
/// Blocks on the disk.
pub(super) fn review(node: &Node, is_futile: bool) -> io::Result<()> {
    let mut suspects: Vec<_> = node.services.headroom.blocks().into_keys().collect();
    suspects.extend(if is_futile { busiest_topics(node) } else { Vec::new() });
    if suspects.is_empty() {
        return Ok(());
    }
    let (sizes, is_mostly_pending) = (topics::report(node, None)?, pending_percent(node)? >= PENDING_PERCENT);
    let largest = sizes.first().map_or(0, |largest| largest.bytes);
    let sizes: BTreeMap<_, _> = sizes.into_iter().map(|size| (size.name, size.bytes)).collect();
    let blocks = suspects.into_iter().filter_map(|name| {
        // Once a flood has stopped, any topic may be the busiest.
        let bytes = *sizes.get(&name)?;
        let is_large = bytes >= (largest / 4 * 3).max(node.group.log.segment_bytes());
        let block = if is_large && node.group.tables().retention(&name).is_promised() {
            Some(Block::All)
        } else {
            (is_mostly_pending && bytes >= largest / 4).then_some(Block::Delayed)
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
