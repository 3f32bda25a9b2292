//! The storage engine: the commitlog and its segments, checkpoints, and the consume queues and key index that
//! are derived from committed entries.
//!
//! The crate is synchronous, and does all file I/O through `platform::Disk`. It knows an entry's term, index
//! and payload, and the layout of message units, but nothing about networking, votes or leaders.

pub mod archive;
mod backlog;
pub mod backup;
mod bisect;
mod checkpoint;
pub mod codec;
mod commitlog;
mod consume_queue;
mod dispatch;
mod key_index;
pub mod light;
mod lock;
mod log_index;
mod offset;
mod queue_message;
mod queue_repair;
mod queue_unit;
mod restore;
mod search;
mod segment;
#[cfg(any(test, feature = "sim"))]
pub mod sim;
pub mod slot;
#[cfg(test)]
mod testing;

pub use backlog::Backlog;
pub use bisect::partition_point;
pub use checkpoint::{
    Checkpoint, CheckpointDir, CheckpointError, CheckpointFile, CheckpointInfo, CheckpointKind, Checkpoints,
    IncomingCheckpoint, SealState, SectionWriter, Sections, StagedCheckpoint,
};
pub use commitlog::{
    AppendError, BadEntry, CommitLog, Damage, Digest, DraftEntry, EFFECT_OVERHEAD_BYTES, ENTRY_HEADER_BYTES,
    Effect, EffectList, EncodedEntries, EntryError, EntryHeader, EntryKind, EntryPosition, FlushCallback,
    FlushMode, LAYOUT_VERSION, LogEnds, LogOptions, LogRange, LogRangeError, LogReader, OpenError,
    PendingEntry, PrefixLayout, ReadError, Recovery, RepairError, SalvagedLog, SealError, SegmentInfo,
    StoppedLogs, StoredEntry, Stretch, WorkerMode, is_queued, preallocated_bytes,
};
pub use consume_queue::{ConsumeQueue, QueueEnds, QueueInfo, QueueOptions, Queues, UNIT_BYTES};
pub use dispatch::{DispatchError, dispatch_units, has_valid_positions, payload_offset};
pub use key_index::{Candidates, KeyIndex, LastUpdate};
pub use lock::{DirLock, LockError};
pub use offset::{CommitlogOffset, LogPoint, QueueOffset};
pub use queue_message::QueueMessage;
pub use queue_repair::{check_queues, repair_around, unit_matches};
pub use queue_unit::QueueUnit;
pub use restore::{repair_key_index, restore};
pub use search::{Boundary, SearchError, offset_by_time, store_timestamp};
pub use slot::{SlotError, SlotFile};
