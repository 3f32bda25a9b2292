//! Which messages of a queue a pull wants, by what the queue says of each, or by its properties.

use std::ops::Range;

use protocol::message::{self, properties};
use sql92::Expression;
use store::{CommitlogOffset, QueueUnit};

use crate::node::group::Group;
use crate::pull::types::Filter;

/// After so much work (see [`Expression::work`]) a pull goes on with what it has found, and the client pulls again. Everyday
/// expressions look through all that one pull may look at with a tenth of it.
const WORK_MAX: u64 = 64 << 20;

/// Looks through messages for one pull.
pub struct Matcher<'a> {
    group: &'a Group,
    filter: &'a Filter,
    work: u64,
    /// The entry whose checksum was tested last.
    verified: Range<CommitlogOffset>,
}

impl<'a> Matcher<'a> {
    pub fn new(group: &'a Group, filter: &'a Filter) -> Self {
        Self { group, filter, work: 0, verified: CommitlogOffset(0)..CommitlogOffset(0) }
    }

    /// Whether the pull has looked at enough.
    pub fn is_exhausted(&self) -> bool {
        self.work > WORK_MAX
    }

    /// Whether the pull wants this message. What cannot be read it wants too: nobody passes a damaged or lost message by
    /// unawares.
    pub fn accepts(&mut self, unit: &QueueUnit) -> bool {
        match self.filter {
            _ if unit.is_lost() => true,
            Filter::Sql(expression) => self.matches_sql(expression, unit),
            filter => filter.matches_tag(unit.tag_hash),
        }
    }

    fn matches_sql(&mut self, expression: &Expression, unit: &QueueUnit) -> bool {
        let Ok(stored) = self.group.log.slice(unit.offset, unit.size) else { return true };
        let Ok(message) = message::parse(&stored) else { return true };
        self.work += expression.cost(message.properties.len());
        expression.matches(properties::parse(&message.properties)) || !self.is_intact(unit)
    }

    /// A message that is passed by must be what was stored. Neighbours mostly share an entry.
    fn is_intact(&mut self, unit: &QueueUnit) -> bool {
        if !self.verified.contains(&unit.offset) {
            let Ok(Some(entry)) = self.group.log.entry_at_offset(unit.offset) else { return false };
            if entry.verify().is_err() {
                return false;
            }
            self.verified = entry.header.offset..entry.header.end();
        }
        true
    }
}
