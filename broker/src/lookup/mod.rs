//! Looking up single messages: by place, by key, by queue offset.

mod message;
pub mod requests;

pub use message::{by_key, consume_queue, named_unit, search_by_key, store_time_at, unit_at};
