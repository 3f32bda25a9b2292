//! What is to be agreed on, and what is told of it when it is.

use bytes::{Bytes, BytesMut};
use store::EFFECT_OVERHEAD_BYTES;

use crate::state::apply::Reply;

/// What is to be agreed on, in one entry: messages and what they change. May be merged with others into one entry.
#[derive(Clone, Debug, Default)]
pub struct Proposal {
    /// Units of the log's stored layout, one after the other, without offsets.
    pub units: BytesMut,
    /// How many they are.
    pub unit_count: u32,
    /// What changes with them, in order: records of the application.
    pub effects: Vec<Bytes>,
    /// How much of the remaining space it may use when the disk is full.
    pub priority: Priority,
}

/// Decides which proposals are refused first when the log cannot allocate its next segment.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Priority {
    /// Must leave the bytes that the application has reserved with `Node::set_reserved_bytes`.
    #[default]
    Normal,
    /// Releases what pins an old segment, and may use the reserved bytes.
    Release,
    /// A small command that lets old segments be dropped. Refused last.
    Control,
}

impl Proposal {
    /// `count` units that change nothing else.
    pub fn units(units: BytesMut, count: u32) -> Self {
        Self { units, unit_count: count, ..Self::default() }
    }

    /// One effect without units.
    pub fn command(record: impl Into<Bytes>) -> Self {
        Self::default().with_effect(record)
    }

    /// The same with one more effect.
    #[must_use]
    pub fn with_effect(mut self, record: impl Into<Bytes>) -> Self {
        self.effects.push(record.into());
        self
    }

    /// The same with another priority.
    #[must_use]
    pub fn with_priority(mut self, priority: Priority) -> Self {
        self.priority = priority;
        self
    }

    /// Payload bytes that it takes in an entry, at most.
    pub(crate) fn bytes(&self) -> usize {
        let effects = self.effects.iter().map(|record| record.len() + EFFECT_OVERHEAD_BYTES);
        self.units.len() + effects.sum::<usize>()
    }
}

/// A proposal that is committed and applied here.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Receipt {
    /// Term of the entry.
    pub term: u64,
    /// Log index of the entry.
    pub log_index: u64,
    /// What applying gave, for this proposal's own units only.
    pub reply: Reply,
}
