//! Chains: the stretches of a backup that can be restored.

use super::manifest::{CheckpointCopy, Manifest, SegmentCopy};
use crate::LogPoint;

/// A starting state, and log files that follow it without a gap. Every prefix of it is a consistent state.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Chain<'m> {
    /// The state before the first entry, or `None` if the chain starts with the group's very first entry.
    pub base: Option<&'m CheckpointCopy>,
    /// The log files, oldest first. Never empty.
    pub segments: &'m [SegmentCopy],
    /// The checkpoints after `base` that lie within the chain, oldest first.
    pub checkpoints: &'m [CheckpointCopy],
}

impl Chain<'_> {
    /// The first entry.
    pub fn first(&self) -> LogPoint {
        self.segments[0].first
    }

    /// The last entry.
    pub fn last(&self) -> LogPoint {
        self.segments[self.segments.len() - 1].last
    }

    /// The earliest time that the chain can be restored to. `None` if it has never seen a message.
    pub fn start_ms(&self) -> Option<u64> {
        let first_message = || self.segments.iter().find_map(|segment| Some(segment.stored_ms?.0));
        self.base.and_then(|base| base.stored_ms).or_else(first_message)
    }

    /// The latest time up to which the chain is known to have every message.
    pub fn end_ms(&self) -> Option<u64> {
        let times = |segment: &SegmentCopy| segment.caught_up_ms.max(segment.stored_ms.map(|(_, last)| last));
        self.segments.iter().filter_map(times).max().max(self.start_ms())
    }

    /// The total length of its files.
    pub fn bytes(&self) -> u64 {
        let checkpoints = self.base.into_iter().chain(self.checkpoints).map(|copy| copy.bytes);
        self.segments.iter().map(|segment| segment.bytes).chain(checkpoints).fold(0, u64::saturating_add)
    }
}

impl Manifest {
    /// The chains, oldest first, with a gap between each two. Log files that follow a gap belong to no chain
    /// until one of them follows a checkpoint.
    pub fn chains(&self) -> Vec<Chain<'_>> {
        let runs = self.segments.chunk_by(|one, next| one.last.log_index + 1 == next.first.log_index);
        runs.filter_map(|run| self.chain_in(run)).collect()
    }

    /// The log files after the last chain. A restore can only salvage their entries.
    pub fn tail(&self) -> &[SegmentCopy] {
        let last = self.chains().last().map(|chain| chain.last().log_index);
        &self.segments[self.segments.partition_point(|segment| Some(segment.last.log_index) <= last)..]
    }

    /// The checkpoint that `segment` follows.
    pub(super) fn base_of(&self, segment: &SegmentCopy) -> Option<&CheckpointCopy> {
        self.checkpoint_at(segment.first.log_index.checked_sub(1)?)
    }

    fn chain_in<'m>(&'m self, run: &'m [SegmentCopy]) -> Option<Chain<'m>> {
        let start =
            run.iter().position(|segment| segment.offset.0 == 0 || self.base_of(segment).is_some())?;
        let segments = &run[start..];
        let base = self.base_of(&segments[0]).filter(|_| segments[0].offset.0 > 0);
        let below = |log_index| self.checkpoints.partition_point(|copy| copy.last.log_index < log_index);
        let within = below(segments[0].first.log_index)..below(segments.last()?.last.log_index + 1);
        Some(Chain { base, segments, checkpoints: &self.checkpoints[within] })
    }
}
