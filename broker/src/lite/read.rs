//! Reads a lite topic's next messages for a receive.

use std::io;
use std::time::Duration;

use bytes::Bytes;
use protocol::message;
use store::CommitlogOffset;
use store::light::NameHash;

use crate::light::search::{Search, with_queue_offset};
use crate::node::Node;
use crate::node::services::light::Target;
use crate::node::services::lite::leader::ReadBatch;
use crate::node::services::pull::types::Filter;
use crate::state::light_queues::Span;
use crate::state::lite::change::Batch;

/// A read in progress.
pub struct Read {
    search: Search,
    pub found: ReadBatch,
    /// The most messages to return.
    pub count: usize,
}

/// When a read pauses.
#[derive(Clone, Copy)]
pub struct Budget {
    /// In monotonic time.
    pub deadline: Duration,
    /// It does not go below this offset.
    pub lowest: CommitlogOffset,
    /// The last message may exceed this.
    pub bytes: usize,
}

/// Starts a search at a queue offset.
pub fn search(node: &Node, parent: &str, name: NameHash, span: Span, from: u64) -> Search {
    Search::within(node, name, span, vec![parent.to_owned()], Target::QueueOffset(from))
}

pub fn bytes_of(read: &ReadBatch) -> usize {
    read.units.iter().map(Bytes::len).sum()
}

impl Read {
    /// Does no I/O.
    pub fn new(node: &Node, parent: &str, name: NameHash, span: Span, from: u64) -> Self {
        let batch = Batch { name, first: span.first, from, end: from, offsets: Vec::new() };
        Self {
            search: search(node, parent, name, span, from),
            found: ReadBatch { batch, units: Vec::new(), missing: 0, has_begun: from > span.start },
            count: 1,
        }
    }

    /// Returns whether it has got past any offset. Blocks on the disk or the bucket.
    ///
    /// # Errors
    /// If the first message is unreadable.
    pub fn run(&mut self, node: &Node, filter: &Filter, budget: Budget) -> io::Result<bool> {
        let result = self.fill(node, filter, budget);
        self.search.save(node);
        if self.found.batch.end > self.found.batch.from { Ok(true) } else { result.map(|()| false) }
    }

    fn fill(&mut self, node: &Node, filter: &Filter, budget: Budget) -> io::Result<()> {
        let Self { search, found, count } = self;
        while found.units.len() < *count
            && bytes_of(found) < budget.bytes
            && node.monotonic() < budget.deadline
        {
            if search.is_finished() {
                found.missing += search.span.end.saturating_sub(found.batch.end);
                found.batch.end = search.span.end;
                break;
            }
            if search.position() < budget.lowest {
                break;
            }
            let Some((offset, unit)) = search.step(node)? else { continue };
            let view = message::parse(&unit).map_err(io::Error::other)?;
            if filter.matches(&view) {
                found.batch.offsets.push(offset);
                found.units.push(with_queue_offset(&view, offset));
            }
            found.missing += offset.saturating_sub(found.batch.end);
            found.batch.end = offset + 1;
            search.advance_past(offset);
        }
        Ok(())
    }
}
