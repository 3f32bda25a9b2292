//! Stops the sends that fill short disks with messages that nothing may delete: promised, delayed and half messages. The
//! space above the limit is then left to the other topics.

use std::collections::BTreeMap;
use std::io;

use protocol::names::PENDING_TOPICS;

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
    let blocks = node.services.headroom.blocks();
    let mut suspects: Vec<_> = blocks.keys().cloned().collect();
    suspects.extend(if is_futile { busiest_topics(node) } else { Vec::new() });
    if suspects.is_empty() {
        return Ok(());
    }
    let occupancy = Occupancy {
        bytes: topics::report(node, None)?.into_iter().map(|size| (size.name, size.bytes)).collect(),
        segment_bytes: node.group.log.segment_bytes(),
        is_mostly_pending: pending_percent(node)? >= PENDING_PERCENT,
    };
    let blocks =
        occupancy.blocks(suspects, &blocks, |name| node.group.tables().retention(name).is_promised());
    node.services.headroom.set_blocks(blocks);
    Ok(())
}

/// The contents of the log and the archive.
struct Occupancy {
    /// By topic. Pending messages that could not be sampled in time are listed under their system topic.
    bytes: BTreeMap<String, u64>,
    segment_bytes: u64,
    is_mostly_pending: bool,
}

impl Occupancy {
    /// The blocks that the `suspects` deserve.
    fn blocks(
        &self,
        suspects: Vec<String>,
        current: &BTreeMap<String, Block>,
        is_promised: impl Fn(&str) -> bool,
    ) -> BTreeMap<String, Block> {
        let bytes_of = |name: &str| self.bytes.get(name).copied().unwrap_or(0);
        let largest = self.bytes.values().copied().max().unwrap_or(0);
        let unattributed: u64 = PENDING_TOPICS.into_iter().map(bytes_of).sum();
        // Once a flood has stopped, any topic may be the busiest, so its size decides.
        let block_of = |name: &str| {
            if bytes_of(name) >= (largest / 4 * 3).max(self.segment_bytes) && is_promised(name) {
                return Some(Block::All);
            }
            // Bytes of an unknown owner start no block, but they may be the cause of an existing one.
            let is_blocked = current.get(name) == Some(&Block::Delayed);
            let bytes = bytes_of(name) + if is_blocked { unattributed } else { 0 };
            (self.is_mostly_pending && bytes >= (largest / 4).max(1)).then_some(Block::Delayed)
        };
        suspects.into_iter().filter_map(|name| block_of(&name).map(|block| (name, block))).collect()
    }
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

#[cfg(test)]
mod tests {
    use protocol::names::TIMER_TOPIC;

    use super::*;

    #[test]
    fn a_sample_that_timed_out_neither_lifts_a_block_nor_starts_one() {
        let blocked = |owner: &str, is_mostly_pending| {
            let bytes = [(owner.to_owned(), 900), ("quiet".to_owned(), 10)].into();
            let current = [("flood".to_owned(), Block::Delayed)].into();
            let occupancy = Occupancy { bytes, segment_bytes: 100, is_mostly_pending };
            let blocks = occupancy.blocks(vec!["flood".into(), "quiet".into()], &current, |_| false);
            blocks.into_keys().collect::<Vec<_>>()
        };
        assert_eq!(blocked("flood", true), ["flood"]);
        assert_eq!(blocked(TIMER_TOPIC, true), ["flood"]);
        assert_eq!(blocked(TIMER_TOPIC, false), [""; 0]);
        assert_eq!(blocked("another", true), [""; 0]);
    }
}
