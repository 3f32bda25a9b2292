//! Restores the consume queues and the key index to a checkpoint after a restart.
//!
//! Both are written without waiting for the disk, so they may be behind the checkpoint. Each records how far
//! it can be trusted, and the rest is replayed from the log. If the log is damaged, the caller waits for the
//! repair and retries. Entries that are damaged on every node are skipped, and leave placeholders for lost
//! messages in the queues.

use std::io;

use platform::mutants::is_active;
use protocol::message::{self, MessageView, sys_flag};

use crate::checkpoint::Checkpoint;
use crate::commitlog::{EntryError, EntryKind, LogReader, ReadError, StoredEntry, is_queued};
use crate::consume_queue::{Queues, Recovered};
use crate::dispatch::{DispatchError, payload_offset, queue_unit};
use crate::key_index::KeyIndex;
use crate::{CommitlogOffset, LastUpdate, QueueOffset, QueueUnit};

/// Buffered bytes at which units and keys are written out.
const WRITE_OUT_BYTES: u64 = 4 << 20;
/// Bytes of log read at a time.
const READ_BYTES: u64 = 4 << 20;

/// Brings the queues and the index to the state of `checkpoint`, before later entries are reapplied. It
/// replays only what a crash may have lost, which is the whole log if their files are gone.
///
/// # Errors
/// If the disk or the log fails. The queues and the index must not be used in that case.
pub fn restore(
    log: &LogReader,
    checkpoint: &Checkpoint,
    queues: &Queues,
    index: &KeyIndex,
) -> Result<(), DispatchError> {
    let (min, end) = (log.ends().min, checkpoint.next_offset);
    match queues.recover(&checkpoint.seal, end)? {
        Recovered::Complete => {}
        Recovered::From(covered) if covered >= min => {
            tracing::info!(%covered, %end, "catching up consume queues from the log");
            if !is_active("queue-not-rebuilt") {
                catch_up_queues(log, covered, checkpoint, queues)?;
            }
        }
        // A purge does not wait for the queues, so the log may no longer continue them.
        Recovered::From(_) | Recovered::Nothing => {
            tracing::info!(%min, %end, "rebuilding consume queues from the log");
            queues.clear()?;
            catch_up_queues(log, min, checkpoint, queues)?;
        }
    }
    queues.advance_covered(end);
    queues.trim_below(min)?; // a crash may have separated a purge from its trim
    queues.mark_trusted();
    index.truncate_to(end)?;
    index.trim_below(min)?;
    if !index.reaches_back_to(min) {
        index.clear()?;
    }
    if index.covered() < end {
        let covered = index.covered();
        tracing::info!(%covered, %end, "catching up the key index from the log");
        catch_up_index(log, covered, checkpoint, index)?;
    }
    index.advance_covered(end);
    Ok(())
}

/// Triggers write-outs during a replay, whose output may not fit in memory.
struct PeriodicWriter<F: Fn() -> io::Result<()>> {
    write_out: F,
    /// Buffered bytes at which the next write-out happens.
    threshold: u64,
}

impl<F: Fn() -> io::Result<()>> PeriodicWriter<F> {
    fn new(write_out: F) -> Self {
        Self { write_out, threshold: WRITE_OUT_BYTES }
    }

    /// On a full disk the data stays buffered: the node must start anyway, so that it can free space.
    fn write_if_due(&mut self, buffered_bytes: u64) {
        if buffered_bytes >= self.threshold {
            self.threshold =
                if (self.write_out)().is_ok() { WRITE_OUT_BYTES } else { buffered_bytes + WRITE_OUT_BYTES };
        }
    }
}

/// Appends the missing units of the entries from `from` up to the checkpoint.
fn catch_up_queues(
    log: &LogReader,
    from: CommitlogOffset,
    checkpoint: &Checkpoint,
    queues: &Queues,
) -> Result<(), DispatchError> {
    let starts_at_zero = log.purged().is_none();
    let mut writer = PeriodicWriter::new(|| queues.write_out());
    let lost = for_each_unit(log, from, checkpoint.last.log_index, &mut |view, offset, lost| {
        if !is_queued(view.sys_flag) {
            return Ok(());
        }
        let (topic, queue_id) = (view.topic, view.queue_id as u32);
        let at = QueueOffset(view.queue_offset as u64);
        let max = queues.get(topic, queue_id).map(|queue| queue.max());
        if max.is_none() && !starts_at_zero {
            queues.reset_queue(topic, queue_id, at)?; // its first messages are purged
        }
        if let Some(lost) = lost {
            fill_with_lost(queues, topic, queue_id, at, lost);
        }
        // Some units past the trusted offset may already exist.
        if max.is_none_or(|max| max <= at) {
            queues.append(topic, queue_id, at, queue_unit(view, offset));
            writer.write_if_due(queues.backlog().bytes);
        }
        Ok(())
    })?;
    // Queues with no message in the retained log still need their end offset.
    for (topic, queue_id, next) in &checkpoint.seal.queue_ends {
        let (next, queue) = (QueueOffset(*next), queues.get(topic, *queue_id));
        match lost {
            Some(lost) if queue.is_some() || starts_at_zero => {
                fill_with_lost(queues, topic, *queue_id, next, lost);
            }
            _ if queue.is_none_or(|queue| queue.max() != next) => {
                queues.reset_queue(topic, *queue_id, next)?;
            }
            _ => {}
        }
    }
    queues.record_store_timestamp(checkpoint.seal.last_store_timestamp_ms);
    Ok(())
}

/// Pads a queue up to `end` with placeholders for messages that no node has. The last lost entry is at
/// `lost`.
fn fill_with_lost(queues: &Queues, topic: &str, queue_id: u32, end: QueueOffset, lost: CommitlogOffset) {
    let max = queues.get(topic, queue_id).map_or(0, |queue| queue.max().0);
    for at in max..end.0 {
        queues.append(topic, queue_id, QueueOffset(at), QueueUnit::lost(lost));
    }
}

/// Adds the missing keys of the entries from `from` up to the checkpoint.
fn catch_up_index(
    log: &LogReader,
    from: CommitlogOffset,
    checkpoint: &Checkpoint,
    index: &KeyIndex,
) -> Result<(), DispatchError> {
    let last = index.last_update();
    let is_empty = last == LastUpdate::default();
    let mut writer = PeriodicWriter::new(|| index.write_out());
    let lost = for_each_unit(log, from, checkpoint.last.log_index, &mut |view, offset, _| {
        let is_missing = is_empty || offset > last.offset;
        if is_missing && sys_flag::transaction(view.sys_flag) != sys_flag::TRANSACTION_ROLLBACK {
            index.put_message(view, offset);
            writer.write_if_due(index.backlog().bytes);
        }
        Ok(())
    });
    lost.map(drop)
}

/// Rebuilds the file of the key index in which a lookup from `offset` has failed.
///
/// # Errors
/// If the disk or the log fails.
pub fn repair_key_index(
    index: &KeyIndex,
    log: &LogReader,
    offset: CommitlogOffset,
) -> Result<(), DispatchError> {
    index.rewrite_run(offset, |range, add| {
        let header_at = |at| -> Result<_, DispatchError> {
            Ok(log
                .entry_at_offset(at)?
                .ok_or_else(|| io::Error::other(format!("no entry is at {at}")))?
                .header)
        };
        let min = log.ends().min;
        let from = if range.start <= min { min } else { header_at(range.start)?.offset };
        let last_index = header_at(CommitlogOffset(range.end.0 - 1))?.log_index;
        let lost = for_each_unit(log, from, last_index, &mut |view, at, _| {
            if range.contains(&at) && sys_flag::transaction(view.sys_flag) != sys_flag::TRANSACTION_ROLLBACK {
                add(view, at);
            }
            Ok(())
        });
        lost.map(drop)
    })
}

/// Receives each message, its commitlog offset, and the offset of the last lost entry before it, if any.
type UnitVisitor<'a> = &'a mut dyn FnMut(
    &MessageView<'_>,
    CommitlogOffset,
    Option<CommitlogOffset>,
) -> Result<(), DispatchError>;

/// Visits every unit from `from` up to the entry `last_index`, in order. Returns the offset of the last entry that
/// was skipped because it is damaged on every node.
fn for_each_unit(
    log: &LogReader,
    from: CommitlogOffset,
    last_index: u64,
    visit: UnitVisitor<'_>,
) -> Result<Option<CommitlogOffset>, DispatchError> {
    let mut lost = None;
    let Some(mut next) = log.index_from(from)? else { return Ok(None) };
    while next <= last_index {
        let entries = match read_intact(log, next, last_index) {
            Ok(entries) => entries,
            Err(error) => {
                lost = Some(log.lost_at(next).ok_or(error)?);
                tracing::error!(log_index = next, "skipping an entry that is damaged on every node");
                next += 1;
                continue;
            }
        };
        let Some(last) = entries.last() else { break };
        next = last.header.log_index + 1;
        for entry in entries.iter().filter(|entry| entry.header.kind == EntryKind::Units) {
            let mut offset = payload_offset(entry);
            let units = entry.units().map_err(|source| damaged(entry, source))?;
            for unit in message::walk(&units) {
                let invalid = |source| DispatchError::Unit { offset, source };
                let view = message::parse(unit.map_err(invalid)?).map_err(invalid)?;
                visit(&view, offset, lost)?;
                offset = offset.plus(view.unit_bytes() as u64);
            }
        }
    }
    Ok(lost)
}

fn damaged(entry: &StoredEntry, source: EntryError) -> ReadError {
    ReadError::Damaged { log_index: entry.header.log_index, source }
}

/// Reads a batch of entries from `first` on, stopping at a damaged one. Fails if the first one is damaged.
fn read_intact(log: &LogReader, first: u64, last: u64) -> Result<Vec<StoredEntry>, ReadError> {
    let mut entries = log.entries(first..last + 1, READ_BYTES)?;
    let damaged = entries.iter().enumerate().find_map(|(at, entry)| Some((at, entry.verify().err()?)));
    if let Some((at, source)) = damaged {
        let header = entries[at].header;
        log.report_damage(header.offset, &source.to_string());
        if at == 0 {
            return Err(ReadError::Damaged { log_index: header.log_index, source });
        }
        entries.truncate(at);
    }
    Ok(entries)
}
