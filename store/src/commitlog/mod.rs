//! The commitlog: a sequence of entries in fixed-size segments, with the same bytes at the same offsets on
//! every node.
//!
//! [`CommitLog`] is the single writer, which appends, truncates and purges. Any number of [`LogReader`]s read
//! concurrently. Leadership, voting and the meaning of payloads belong to higher layers.

mod append;
mod bounds;
mod classify_tail;
#[cfg(test)]
mod copy_tests;
mod corrupt_tail;
#[cfg(test)]
mod corrupt_tail_tests;
#[cfg(test)]
mod crash_tests;
mod damage;
#[cfg(test)]
mod damage_tests;
mod durable_mark;
mod effects;
mod entry;
mod error;
mod export;
mod flush;
mod holes;
pub(crate) mod layout;
mod log;
mod log_file;
mod log_range;
mod maintenance;
mod options;
mod positions;
mod prefix;
mod read;
mod rebuild_offsets;
mod recent;
mod records;
mod recover;
mod repair;
mod salvage;
#[cfg(test)]
mod salvage_tests;
mod scan;
mod seal;
mod set_aside;
mod shared;
mod store_time;
#[cfg(test)]
mod tests;
mod truncated_commit;
#[cfg(test)]
mod truncated_commit_tests;
mod zero_fill;

pub use append::preallocated_bytes;
pub use damage::Damage;
pub use effects::{EFFECT_OVERHEAD_BYTES, Effect, EffectList};
pub use entry::{DraftEntry, PendingEntry, StoredEntry};
pub use error::{AppendError, OpenError, ReadError};
pub use flush::FlushCallback;
pub use layout::{ENTRY_HEADER_BYTES, EntryError, EntryHeader, EntryKind, LAYOUT_VERSION};
pub use log::CommitLog;
pub use log_range::{LogRange, LogRangeError};
pub use options::{FlushMode, LogOptions, Recovery, WorkerMode};
pub use positions::{Digest, EncodedEntries, EntryPosition, LogEnds, SegmentInfo};
pub use prefix::PrefixLayout;
pub use read::LogReader;
pub use repair::RepairError;
pub use salvage::{SalvagedLog, StoppedLogs, Stretch};
pub use scan::BadEntry;
pub use seal::{SealError, is_queued};
