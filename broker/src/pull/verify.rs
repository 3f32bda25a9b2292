//! Stored messages as they are handed out: each is looked at once more, and what is damaged is told and mended.

use std::io;

use bytes::Bytes;
use protocol::message::{self, UnitError};
use store::{CommitlogOffset, ConsumeQueue, QueueOffset, QueueUnit, ReadError};

use crate::node::group::Group;
use crate::pull::read_result::MessageBatch;

/// What was written so lately is mostly still in memory: reading it waits for no disk. It is verified all the same, for the
/// system may have dropped any page and read it again.
pub const FRESH_BYTES: u64 = 64 << 20;

/// Why a queue could not be read.
#[derive(Debug, thiserror::Error)]
pub enum QueueReadError {
    /// The consume queue.
    #[error("cannot read the consume queue")]
    Queue(#[from] io::Error),
    /// The commitlog.
    #[error("cannot read the commitlog")]
    Log(#[from] ReadError),
    /// What lies there is not the message that was stored.
    #[error("message at commitlog offset {offset} is damaged on this node")]
    Damaged {
        /// Where it begins.
        offset: CommitlogOffset,
        /// How it shows.
        #[source]
        source: UnitError,
    },
    /// What lies there is intact, and not the message that the queue has at this place.
    #[error("unit {position} of the consume queue does not say where its message lies")]
    Misplaced {
        /// Its queue offset.
        position: i64,
    },
    /// It was damaged, and is not any more: to be read again.
    #[error("the consume queue was damaged and is mended; read it again")]
    Repaired,
}

/// A unit to be served, and its place in the queue.
pub type SelectedUnit = (i64, QueueUnit);

/// The entry whose checksum was tested last: where it begins and ends. Neighbours in the log mostly share one.
#[derive(Clone, Copy, Debug, Default)]
pub struct VerifiedEntry(Option<(CommitlogOffset, CommitlogOffset)>);

/// Puts `run`, neighbours in the log, into what was found, each looked at once more: a disk that changed a byte since
/// must not reach a consumer. In front of a damaged message the good ones are served; it is told, and fetched from
/// another node meanwhile.
///
/// # Errors
/// The first message that is damaged, and how.
pub fn append_run(
    group: &Group,
    queue: &ConsumeQueue,
    run: &[SelectedUnit],
    batch: &mut MessageBatch,
) -> Result<(), (i64, QueueReadError)> {
    let Some((position, _)) = run.first().copied() else { return Ok(()) };
    match read_run(group, queue, run) {
        Ok(slice) => {
            batch.chunks.push(slice);
            return Ok(());
        }
        Err(error @ QueueReadError::Log(ReadError::Purged { .. })) => return Err((position, error)),
        Err(_) => {}
    }
    let mut last_verified = VerifiedEntry::default();
    for (index, (position, unit)) in run.iter().enumerate() {
        match read_one(group, queue, (*position, *unit), &mut last_verified) {
            Ok(slice) => batch.chunks.push(slice),
            Err(error) => {
                let rest = &run[index..];
                batch.count -= rest.len() as u64;
                batch.bytes -= rest.iter().map(|(_, unit)| u64::from(unit.size)).sum::<u64>();
                return Err((*position, error));
            }
        }
    }
    Ok(())
}

/// Stored units. The body's checksum is RocketMQ's own; what is around it has to fit together, and the
/// checksums of their entries are tested.
fn read_run(group: &Group, queue: &ConsumeQueue, run: &[SelectedUnit]) -> Result<Bytes, QueueReadError> {
    let first = run[0].1.offset;
    let bytes = run.iter().fold(0_u32, |bytes, (_, unit)| bytes.saturating_add(unit.size));
    if let Some(copy) = group.verified.read(&group.log, first, bytes) {
        return check_messages(queue, run, &copy).map(|()| copy);
    }
    let slice = group.log.slice(first, bytes)?;
    check_messages(queue, run, &slice)?;
    let end = first.plus(u64::from(bytes));
    group.log.verify(first, end)?;
    Ok(slice)
}

/// One stored unit, if the entry that it lies in is intact.
fn read_one(
    group: &Group,
    queue: &ConsumeQueue,
    selected: SelectedUnit,
    last_verified: &mut VerifiedEntry,
) -> Result<Bytes, QueueReadError> {
    let (_, unit) = selected;
    let slice = group.log.slice(unit.offset, unit.size)?;
    check_messages(queue, &[selected], &slice)?;
    let is_verified = last_verified.0.is_some_and(|(start, end)| (start..end).contains(&unit.offset));
    if !is_verified && let Some(entry) = group.log.entry_at_offset(unit.offset)? {
        let log_index = entry.header.log_index;
        entry.verify().map_err(|source| ReadError::Damaged { log_index, source })?;
        last_verified.0 = Some((entry.header.offset, entry.header.end()));
    }
    Ok(slice)
}

/// Each message is intact, and the one that the queue has there.
fn check_messages(queue: &ConsumeQueue, run: &[SelectedUnit], slice: &Bytes) -> Result<(), QueueReadError> {
    let mut messages = message::walk(slice);
    for (position, unit) in run {
        let offset = unit.offset;
        let damaged = |source| QueueReadError::Damaged { offset, source };
        let message = messages.next().ok_or(QueueReadError::Misplaced { position: *position })?;
        let view = message::parse(message.map_err(damaged)?).map_err(damaged)?;
        view.verify_body().map_err(damaged)?;
        if !store::unit_matches(&view, queue, QueueOffset(*position as u64), unit) {
            return Err(QueueReadError::Misplaced { position: *position });
        }
    }
    Ok(())
}

/// The message at `position` of a queue, whose unit is `unit`. What is damaged in the queue is mended on the way.
///
/// # Errors
/// If it is not there as it was stored. The next attempt may find it mended.
pub fn read_message(
    group: &Group,
    queue: &ConsumeQueue,
    position: QueueOffset,
    unit: &QueueUnit,
    last_verified: &mut VerifiedEntry,
) -> Result<Bytes, QueueReadError> {
    let position = position.0 as i64;
    match read_one(group, queue, (position, *unit), last_verified) {
        Err(error) if !matches!(error, QueueReadError::Log(ReadError::Purged { .. })) => {
            Err(if repair_or_report(group, queue, position, &error) {
                QueueReadError::Repaired
            } else {
                error
            })
        }
        other => other,
    }
}

/// Whether no node has the message any more that `unit` names.
pub fn is_lost(group: &Group, unit: &QueueUnit) -> bool {
    let covers_unit = |damage: &store::Damage| {
        damage.is_lost && (damage.range.start..damage.range.end).contains(&unit.offset)
    };
    unit.is_lost() || group.log.damage().iter().any(covers_unit)
}

/// A message does not lie where the queue says: either the queue is damaged, and mended from the log, or the log is, which is
/// taken in. Returns whether it was the queue.
pub fn repair_or_report(group: &Group, queue: &ConsumeQueue, position: i64, error: &QueueReadError) -> bool {
    let queue_offset = QueueOffset(position as u64);
    match store::repair_around(queue, &group.log, queue_offset) {
        Ok(repaired) if repaired > 0 => {
            let (topic, queue_id) = (queue.topic(), queue.queue_id());
            tracing::warn!(topic, queue_id, position, repaired, %error, "a damaged consume queue is mended from the log");
            return true;
        }
        Ok(_) => {}
        Err(reason) => tracing::debug!(position, %reason, "consume queue not compared with the log"),
    }
    if let Ok(Some(unit)) = queue.unit(queue_offset) {
        group.log.report_damage(unit.offset, &error.to_string());
    }
    false
}
