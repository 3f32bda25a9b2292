//! Lookup of individual messages by commitlog offset, key or queue offset.

mod message;
pub mod requests;

pub use message::{by_key, consume_queue, named_unit, search_by_key, store_time_at, unit_at};
