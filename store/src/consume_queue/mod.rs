//! Consume queues, which map each queue offset of a topic's queue to a message in the commitlog.
//!
//! They are built from committed entries only, so they are never rolled back, and they can be deleted and
//! rebuilt from the log. Units are appended in memory, where readers see them at once, and written out in
//! batches. An idle queue costs a few hundred bytes of memory, and no thread or open file.

mod files;
mod flush_mark;
mod layout;
mod offset_hints;
mod queue;
mod queues;
#[cfg(test)]
mod stall_tests;
#[cfg(test)]
mod tests;

pub use layout::UNIT_BYTES;
pub use queue::{ConsumeQueue, QueueInfo};
pub(crate) use queues::Recovered;
pub use queues::{QueueEnds, QueueOptions, Queues};
