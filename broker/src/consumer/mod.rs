//! How far consumer groups are: their offsets, locks on queues, lag, and who consumes which queue.

pub mod offset;
pub mod progress;
pub mod rates;
pub mod requests;
