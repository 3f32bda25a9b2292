//! Lookup of individual messages by commitlog offset, key or queue offset.

mod message;
pub mod requests;

pub use message::{
    archived_unit, by_key, candidates, consume_queue, is_expired, named_unit, search_by_key, store_time_at,
    try_unit_at, unit_at,
};
