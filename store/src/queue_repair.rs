//! Validates consume queues against the log, and repairs the units that disagree.
//!
//! Queue files use RocketMQ's format, which has no checksum. Every unit can be recomputed from its message,
//! though, so corruption is harmless once it is detected: either by a pull that does not find the expected
//! message ([`repair_around`]), or by the scrub, which reads the whole log anyway ([`check_queues`]).

use std::collections::HashMap;
use std::sync::Arc;

use protocol::message::{self, MessageView};

use crate::commitlog::{EntryKind, LogReader, ReadError, is_queued};
use crate::consume_queue::{ConsumeQueue, Queues};
use crate::dispatch::{DispatchError, payload_offset, queue_unit};
use crate::{CommitlogOffset, QueueOffset, QueueUnit};

/// Bytes of log read at a time.
const READ_BYTES: u64 = 4 << 20;
/// How many units to search on each side for an intact neighbor.
const NEIGHBORS_MAX: u64 = 256;
/// Bytes of log to search when there is no intact later neighbor.
const SEARCH_BYTES: u64 = 256 << 20;
/// Units read per page. The size doubles with each read, because with many queues a scrub step sees most of
/// them only once.
const PAGE_UNITS_MIN: usize = 16;
const PAGE_UNITS_MAX: usize = 512;
/// Maximum number of queues with a cached page.
const PAGES_MAX: usize = 1_024;

/// Whether `view` is the message at offset `at` of `queue`, and matches `unit`.
pub fn unit_matches(view: &MessageView<'_>, queue: &ConsumeQueue, at: QueueOffset, unit: &QueueUnit) -> bool {
    view.unit_bytes() as u64 == u64::from(unit.size)
        && view.queue_offset as u64 == at.0
        && view.queue_id as u32 == queue.queue_id()
        && view.topic == queue.topic()
        && message::queue_code(view) == unit.tag_hash
}

/// Repairs the unit at `at` and any corrupt units around it, using the log between its intact neighbors.
/// Returns the number of units repaired.
///
/// # Errors
/// If the queue or the log cannot be read, or that part of the log is itself damaged.
pub fn repair_around(queue: &ConsumeQueue, log: &LogReader, at: QueueOffset) -> Result<u64, DispatchError> {
    let (min, max) = (queue.min_in_log().0, queue.max().0);
    let ends = log.ends();
    let mut from = ends.min;
    for before in (at.0.saturating_sub(NEIGHBORS_MAX).max(min)..at.0.min(max)).rev() {
        if let Some(unit) = valid_unit(queue, log, QueueOffset(before)) {
            from = unit.offset.plus(u64::from(unit.size));
            break;
        }
    }
    let mut to = CommitlogOffset(ends.committed.0.min(from.0.saturating_add(SEARCH_BYTES)));
    for after in at.0 + 1..max.min(at.0.saturating_add(NEIGHBORS_MAX)) {
        if let Some(unit) = valid_unit(queue, log, QueueOffset(after)) {
            to = unit.offset;
            break;
        }
    }
    let mut repaired = 0;
    for_each_queued(log, from, to, &mut |view, offset| {
        if view.queue_id as u32 == queue.queue_id() && view.topic == queue.topic() {
            let at = QueueOffset(view.queue_offset as u64);
            repaired += u64::from(queue.repair(at, queue_unit(view, offset))?);
        }
        Ok(())
    })?;
    Ok(repaired)
}

/// Validates all queues against the messages in `from..to`, which must be applied. Returns the number of
/// units repaired.
///
/// # Errors
/// Same as [`repair_around`].
pub fn check_queues(
    queues: &Queues,
    log: &LogReader,
    from: CommitlogOffset,
    to: CommitlogOffset,
) -> Result<u64, DispatchError> {
    let mut repaired = 0;
    let mut pages = PageCache::default();
    for_each_queued(log, from, to, &mut |view, offset| {
        if let Some(queue) = queues.get(view.topic, view.queue_id as u32) {
            let (at, unit) = (QueueOffset(view.queue_offset as u64), queue_unit(view, offset));
            if !pages.contains(&queue, at, unit) {
                repaired += u64::from(queue.repair(at, unit)?);
            }
        }
        Ok(())
    })?;
    Ok(repaired)
}

/// Caches one page of units per queue. The log holds each queue's messages in order, so lookups are
/// sequential.
#[derive(Default)]
struct PageCache(HashMap<*const ConsumeQueue, Page>);

struct Page {
    /// Keeps the queue alive, so that its address is not reused.
    _queue: Arc<ConsumeQueue>,
    from: QueueOffset,
    units: Vec<QueueUnit>,
}

impl PageCache {
    /// Whether the queue has `unit` at `at`. An unreadable unit does not match.
    fn contains(&mut self, queue: &Arc<ConsumeQueue>, at: QueueOffset, unit: QueueUnit) -> bool {
        let lookup =
            |page: &Page| page.units.get(usize::try_from(at.0.checked_sub(page.from.0)?).ok()?).copied();
        let cached = self.0.get(&Arc::as_ptr(queue));
        let count = cached.map_or(0, |page| 2 * page.units.len()).clamp(PAGE_UNITS_MIN, PAGE_UNITS_MAX);
        let known = cached.and_then(lookup);
        if known.is_some() {
            return known == Some(unit);
        }
        if self.0.len() >= PAGES_MAX {
            self.0.clear();
        }
        let units = queue.read_in_log(at, count).unwrap_or_default();
        let page = Page { _queue: Arc::clone(queue), from: at, units };
        let matches = lookup(&page) == Some(unit);
        self.0.insert(Arc::as_ptr(queue), page);
        matches
    }
}

/// Returns the unit at `at` if it points to the right message.
fn valid_unit(queue: &ConsumeQueue, log: &LogReader, at: QueueOffset) -> Option<QueueUnit> {
    let unit = queue.unit(at).ok()??;
    let bytes = log.slice(unit.offset, unit.size).ok()?;
    let view = message::parse(&bytes).ok()?;
    unit_matches(&view, queue, at, &unit).then_some(unit)
}

/// Calls `on_message` for each queued message in `from..to`, in order.
fn for_each_queued(
    log: &LogReader,
    from: CommitlogOffset,
    to: CommitlogOffset,
    on_message: &mut dyn FnMut(&MessageView<'_>, CommitlogOffset) -> Result<(), DispatchError>,
) -> Result<(), DispatchError> {
    let Some(mut next) = first_index(log, from)? else { return Ok(()) };
    let Some(committed) = log.committed() else { return Ok(()) };
    let mut read_to = from;
    while next <= committed.log_index && read_to < to {
        let entries =
            log.entries(next..committed.log_index + 1, to.0.saturating_sub(read_to.0).min(READ_BYTES))?;
        let Some(last) = entries.last() else { return Ok(()) };
        (next, read_to) = (last.header.log_index + 1, last.header.end());
        for entry in entries {
            if entry.header.offset >= to {
                return Ok(());
            }
            if entry.header.kind != EntryKind::Units {
                continue;
            }
            let log_index = entry.header.log_index;
            let damaged = |source| ReadError::Damaged { log_index, source };
            entry.verify().map_err(damaged)?;
            let units = entry.units().map_err(damaged)?;
            let mut offset = payload_offset(&entry);
            for unit in message::walk(&units) {
                let invalid = |source| DispatchError::Unit { offset, source };
                let view = message::parse(unit.map_err(invalid)?).map_err(invalid)?;
                if is_queued(view.sys_flag) {
                    on_message(&view, offset)?;
                }
                offset = offset.plus(view.unit_bytes() as u64);
            }
        }
    }
    Ok(())
}

/// The index of the entry that contains `from`, or else of the next entry.
fn first_index(log: &LogReader, from: CommitlogOffset) -> Result<Option<u64>, ReadError> {
    match log.entry_at_offset(from)? {
        Some(entry) => Ok(Some(entry.header.log_index)),
        None => log.index_from(from),
    }
}
