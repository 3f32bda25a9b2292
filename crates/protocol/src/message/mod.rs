//! Messages: their stored layout, properties and ids.
//!
//! A *unit* is one message in the layout that the commitlog stores and a pull response carries, byte for
//! byte. This module encodes and parses units, and *seals* them by writing the three fields that the log
//! assigns. The `store` crate decides where they are kept.

pub mod batch;
mod codec;
mod decompress;
pub mod hash;
pub mod id;
mod layout;
pub mod properties;
mod property_names;
pub mod sys_flag;
mod timing;

pub use codec::{
    MessageView, UnitError, UnitFields, Version, Walk, encode_unit, parse, prepared_transaction_offset,
    seal_unit, unit_size, walk,
};
pub use decompress::{DecompressError, decompress};
pub use hash::{body_crc, java_hash_code, tag_hash};
pub use layout::{
    PHYSICAL_OFFSET_AT, PROPERTIES_BYTES_MAX, QUEUE_OFFSET_AT, STORE_TIMESTAMP_AT, SYS_FLAG_AT,
    UNIT_BYTES_MIN, V1_TOPIC_BYTES_MAX, V6_EXTRA_BYTES,
};
pub use timing::{Timing, queue_code};
