//! The record of a half message, read where it is needed again: to commit it, to ask about it, to give it up.

use std::io;

use bytes::Bytes;
use protocol::message::{self, UnitError};
use protocol::names;
use store::CommitlogOffset;

use crate::lookup;
use crate::node::Node;
use crate::node::group::Group;
use crate::pull::relocated::locate;
use crate::pull::verify::{self, FRESH_BYTES, QueueReadError, VerifiedEntry};

/// Why a half message cannot be read.
#[derive(Debug, thiserror::Error)]
pub enum RecordError {
    /// The half topic's queue.
    #[error(transparent)]
    Queue(#[from] io::Error),
    #[error("the half topic's queue has nothing at {0}")]
    NotQueued(i64),
    #[error(transparent)]
    Record(#[from] QueueReadError),
    #[error(transparent)]
    Malformed(#[from] UnitError),
}

/// What lies at a commitlog offset, wherever a client took that from; `None` if no message begins there. What was written lately is
/// read at once.
///
/// # Errors
/// If too many requests wait for their turn to read.
pub async fn read_at(
    node: &std::sync::Arc<Node>,
    commitlog_offset: i64,
) -> Result<Option<Bytes>, TooManyReads> {
    let is_intact = |unit: &Bytes| message::parse(unit).is_ok_and(|view| view.verify_body().is_ok());
    let is_fresh = u64::try_from(commitlog_offset)
        .is_ok_and(|offset| CommitlogOffset(offset).plus(FRESH_BYTES) >= node.group.log.ends().appended);
    if is_fresh {
        return Ok(lookup::named_unit(node, commitlog_offset).filter(is_intact));
    }
    let reader = std::sync::Arc::clone(node);
    let read = node.lookups.run(move || lookup::named_unit(&reader, commitlog_offset).filter(is_intact));
    read.await.ok_or(TooManyReads)
}

/// The record of a half message that has been relocated, by its offset in the half topic's queue; `None` for any other.
///
/// # Errors
/// If too many requests wait for their turn to read.
pub async fn read_relocated(node: &std::sync::Arc<Node>, half: i64) -> Result<Option<Bytes>, TooManyReads> {
    if node.group.tables().relocations().copies_of(names::HALF_TOPIC, 0)(half as u64).is_none() {
        return Ok(None);
    }
    let reader = std::sync::Arc::clone(node);
    node.lookups.run(move || read_open(&reader.group, half).ok()).await.ok_or(TooManyReads)
}

/// A request was not done, because others that read old messages are in its way.
#[derive(Debug, thiserror::Error)]
#[error("too many requests that read old messages wait for the disk")]
pub struct TooManyReads;

/// The record of an open half message, by its offset in the half topic's queue. May have to wait for the disk.
///
/// # Errors
/// If it is not there as it was stored. The next attempt may find it mended.
pub fn read_open(group: &Group, half: i64) -> Result<Bytes, RecordError> {
    let location = locate(group, names::HALF_TOPIC, 0, half as u64)?.ok_or(RecordError::NotQueued(half))?;
    Ok(location.read(group, &mut VerifiedEntry::default())?)
}

/// Whether the record of a half message is damaged on every node, so that it cannot be repaired. Locks the tables.
pub fn is_lost(group: &Group, half: i64) -> bool {
    let location = locate(group, names::HALF_TOPIC, 0, half as u64).ok().flatten();
    location.is_some_and(|location| verify::is_lost(group, &location.unit))
}
