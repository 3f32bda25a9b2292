//! Consume queues: for each queue of a topic, where its messages lie in the commitlog.
//!
//! Built from committed entries only, so nothing here is ever taken back; all of it can be deleted and built
//! again from the log. Units are appended to memory and written out in batches; readers see them at once. An
//! idle queue costs a few hundred bytes of memory, and neither a thread nor an open file.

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
mod unit;

pub use layout::UNIT_BYTES;
pub(crate) use queue::partition_point;
pub use queue::{ConsumeQueue, QueueInfo};
pub(crate) use queues::Recovered;
pub use queues::{QueueEnds, QueueOptions, Queues};
pub use unit::QueueUnit;
