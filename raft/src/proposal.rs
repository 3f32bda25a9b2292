//! Proposals and their receipts.

use bytes::{Bytes, BytesMut};
use store::EFFECT_OVERHEAD_BYTES;

use crate::state::apply::Reply;

/// Messages and effects that are committed atomically. Several proposals may be merged into one entry.
#[derive(Clone, Debug, Default)]
pub struct Proposal {
    /// Concatenated units in their stored layout, with the offsets not yet filled in.
    pub units: BytesMut,
    /// The number of units.
    pub unit_count: u32,
    /// The application's records of the state changes that go with the units, in order.
    pub effects: Vec<Bytes>,
    /// How much of the remaining space the proposal may use when the disk is full.
    pub priority: Priority,
}

/// Determines which proposals are rejected first when the log cannot allocate its next segment.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Priority {
    /// Must leave free the bytes that the application has reserved with `Node::set_reserved_bytes`.
    #[default]
    Normal,
    /// Releases a pin on an old segment, and may use the reserved bytes.
    Release,
    /// An operator's change that may free space. It leaves enough for the commands that then do so.
    Operator,
    /// A small command that lets old segments be deleted. Rejected last.
    Control,
}

impl Proposal {
    /// A proposal of `count` units and no effects.
    pub fn units(units: BytesMut, count: u32) -> Self {
        Self { units, unit_count: count, ..Self::default() }
    }

    /// A proposal of one effect and no units.
    pub fn command(record: impl Into<Bytes>) -> Self {
        Self::default().with_effect(record)
    }

    /// Adds an effect.
    #[must_use]
    pub fn with_effect(mut self, record: impl Into<Bytes>) -> Self {
        self.effects.push(record.into());
        self
    }

    /// Sets the priority.
    #[must_use]
    pub fn with_priority(mut self, priority: Priority) -> Self {
        self.priority = priority;
        self
    }

    /// An upper bound on the payload bytes that the proposal adds to an entry.
    pub(crate) fn bytes(&self) -> usize {
        let effects = self.effects.iter().map(|record| record.len() + EFFECT_OVERHEAD_BYTES);
        self.units.len() + effects.sum::<usize>()
    }
}

/// The result of a proposal that is committed and applied on this node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Receipt {
    /// Term of the entry.
    pub term: u64,
    /// Log index of the entry.
    pub log_index: u64,
    /// This proposal's share of the result of applying the entry.
    pub reply: Reply,
}
