//! Rebuilds the next queue offsets by replaying the log from a checkpoint.
//!
//! A hole makes that impossible until the missing entries have been fetched from another node. Until then the
//! log can follow a leader, whose entries already carry queue offsets, but cannot assign any itself.

use super::error::OpenError;
use super::layout::{ENTRY_HEADER_BYTES, EntryError, EntryKind};
use super::read::LogReader;
use super::seal::Sealer;
use crate::checkpoint::{Checkpoint, SealState};

/// Bytes read at a time.
const READ_BYTES: u64 = 4 << 20;

/// The starting point of a rebuild.
pub(super) struct OffsetRebuild {
    base: SealState,
    /// Index of the first entry to replay.
    first_index: u64,
}

/// An error rebuilding the queue offsets.
#[derive(Debug)]
pub(super) enum RebuildError {
    /// This entry is damaged.
    Damaged {
        log_index: u64,
        source: EntryError,
    },
    Open(OpenError),
}

impl OffsetRebuild {
    /// Starts after a checkpoint, or at the start of the log if there is none.
    pub(super) fn after(reader: &LogReader, base: Option<&Checkpoint>) -> Self {
        let first = reader.first_index().unwrap_or(0);
        Self {
            base: base.map_or_else(SealState::default, |base| base.seal.clone()),
            first_index: base.map_or(first, |base| base.last.log_index + 1),
        }
    }

    /// Runs the rebuild. If it hits a hole that peers can fill, also returns `self` for a later retry.
    pub(super) fn run_or_defer(
        self,
        reader: &LogReader,
        has_peers: bool,
    ) -> Result<(Sealer, Option<Self>), OpenError> {
        match self.run(reader) {
            Ok(sealer) => Ok((sealer, None)),
            Err(RebuildError::Damaged { log_index, source }) if has_peers => {
                tracing::warn!(log_index, %source, "deferring the rebuild of queue offsets until this entry is repaired");
                Ok((Sealer::new(&self.base), Some(self)))
            }
            Err(RebuildError::Damaged { log_index, source }) => Err(OpenError::Entry { log_index, source }),
            Err(RebuildError::Open(error)) => Err(error),
        }
    }

    /// Replays the entries, and returns a sealer positioned at the end of the log.
    pub(super) fn run(&self, reader: &LogReader) -> Result<Sealer, RebuildError> {
        let mut sealer = Sealer::new(&self.base);
        let (Some(first), Some(last)) = (reader.first_index(), reader.last()) else { return Ok(sealer) };
        let mut next = self.first_index.max(first);
        while next <= last.log_index {
            let entries = match reader.entries(next..last.log_index + 1, READ_BYTES) {
                Ok(entries) => entries,
                Err(error) if error.is_damage() => {
                    tracing::debug!(log_index = next, %error, "failed to rebuild queue offsets");
                    let source = EntryError::Magic { found: 0 };
                    return Err(RebuildError::Damaged { log_index: next, source });
                }
                Err(error) => return Err(RebuildError::Open(error.into())),
            };
            for entry in &entries {
                let log_index = entry.header.log_index;
                let damage = entry.verify().err();
                if let Some(source) = &damage {
                    reader.report_damage(entry.header.offset, &source.to_string());
                    if !reader.is_lost(log_index) {
                        return Err(RebuildError::Damaged { log_index, source: source.clone() });
                    }
                }
                if entry.header.kind == EntryKind::Units {
                    let offset = entry.header.offset.0 + ENTRY_HEADER_BYTES as u64;
                    let units = entry.units();
                    let units = units.map_err(|source| RebuildError::Damaged { log_index, source })?;
                    let result = sealer.verify_sealed(log_index, &units, offset, entry.header.unit_count);
                    match (result, damage) {
                        (Ok(()), None) => {}
                        // No node has an intact copy, but the queue positions of its messages are consistent.
                        (Ok(()), Some(_)) => {
                            tracing::warn!(
                                log_index,
                                "using the queue offsets of an entry that is damaged on every node"
                            );
                        }
                        (Err(_), Some(source)) => return Err(RebuildError::Damaged { log_index, source }),
                        (Err(source), None) => {
                            return Err(RebuildError::Open(OpenError::Units { log_index, source }));
                        }
                    }
                }
            }
            assert!(!entries.is_empty(), "entry {next} is indexed, but the read returned nothing");
            next += entries.len() as u64;
        }
        if let Some(committed) = reader.committed() {
            sealer.commit(committed.log_index);
        }
        Ok(sealer)
    }

    /// The index of the entry at which the rebuild failed.
    pub(super) fn failed_index(&self, error: &RebuildError) -> u64 {
        match error {
            RebuildError::Damaged { log_index, .. }
            | RebuildError::Open(OpenError::Entry { log_index, .. } | OpenError::Units { log_index, .. }) => {
                *log_index
            }
            RebuildError::Open(_) => self.first_index,
        }
    }
}
