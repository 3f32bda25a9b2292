//! The commitlog: entries one after the other in segments, the same bytes at the same place on every node.
//!
//! [`CommitLog`] is the one owner of the tail: it appends, truncates, purges. [`LogReader`]s read beside it.
//! Who leads, who votes and what a payload means is the business of others.

mod age;
mod append;
mod bridge;
#[cfg(test)]
mod copy_tests;
#[cfg(test)]
mod crash_tests;
mod damage;
#[cfg(test)]
mod damage_tests;
mod effects;
mod entry;
mod error;
mod evidence;
mod flush;
mod helper;
mod judge;
pub(crate) mod layout;
mod log;
mod mend;
mod options;
mod places;
mod read;
mod recent;
mod records;
mod recount;
mod recover;
mod scan;
mod seal;
mod shared;
mod stretch;
mod tail;
#[cfg(test)]
mod tests;

pub use damage::Damage;
pub use effects::{EFFECT_HEAD_BYTES, Effect, EffectList};
pub use entry::{Draft, Pending, StoredEntry};
pub use error::{AppendError, OpenError, ReadError};
pub use flush::Done;
pub use layout::{ENTRY_HEAD_BYTES, EntryError, EntryHead, EntryKind, LAYOUT_VERSION};
pub use log::CommitLog;
pub use mend::RepairError;
pub use options::{FlushMode, Helpers, LogOptions, Recovery};
pub use places::{Digest, EntryPlace, LogEnds, Run, SegmentInfo};
pub use read::LogReader;
pub use scan::BadEntry;
pub use seal::SealError;
pub(crate) use seal::is_queued;
pub use stretch::{Stretch, StretchError};
