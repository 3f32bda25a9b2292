//! Backups: a directory with copies of a group's committed log entries and boundary checkpoints.
//!
//! The manifest lists the files, each with its length and checksum, and is replaced atomically once they are
//! durable. Files only grow, and readers ignore whatever the manifest does not cover. A crash therefore never
//! harms earlier work, and a [`Backup`] can be read while a [`BackupWriter`] adds to it.

mod adopt;
mod chain;
mod error;
mod files;
mod fragments;
mod manifest;
mod parts;
mod read;
mod repair;
#[cfg(test)]
mod tests;
mod wire;
mod write;

pub use chain::Chain;
pub use error::{BackupError, Fault};
pub use files::FileKind;
pub use manifest::{CheckpointCopy, GroupInfo, LogStartSeen, Manifest, SegmentCopy, stored_times};
pub use parts::{missing_parts, prunable_part_bytes};
pub use read::{Backup, EntryReader};
pub use repair::{Audit, Finding};
pub use wire::{BATCH_BYTES, DiskUsage, RESPONSE_BYTES_MAX, SourceStatus};
pub use write::{BackupWriter, PartialCheckpoint};
