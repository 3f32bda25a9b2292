//! The big-endian byte layout of a message unit. Source: Java's `MessageExtEncoder` and `MessageDecoder`.
//!
//! The offsets assume IPv4 hosts. An IPv6 born host shifts all later fields by [`V6_EXTRA_BYTES`].

/// The magic of a version 1 unit, which has a one-byte topic length.
pub(crate) const MAGIC_V1: u32 = 0xDAA3_20A7;
/// The magic of a version 2 unit, which has a two-byte topic length.
pub(crate) const MAGIC_V2: u32 = 0xDAA3_20AB;

pub(crate) const SIZE_AT: usize = 0; // the whole unit, bytes
pub(crate) const MAGIC_AT: usize = SIZE_AT + size_of::<i32>();
pub(crate) const BODY_CRC_AT: usize = MAGIC_AT + size_of::<u32>(); // CRC-32 & 0x7FFFFFFF of the stored body
pub(crate) const QUEUE_ID_AT: usize = BODY_CRC_AT + size_of::<i32>();
pub(crate) const FLAG_AT: usize = QUEUE_ID_AT + size_of::<i32>();
/// The position of the queue offset, an `i64`.
pub const QUEUE_OFFSET_AT: usize = FLAG_AT + size_of::<i32>();
/// The position of the commitlog offset, an `i64`.
pub const PHYSICAL_OFFSET_AT: usize = QUEUE_OFFSET_AT + size_of::<i64>();
/// The position of the system flag, an `i32`.
pub const SYS_FLAG_AT: usize = PHYSICAL_OFFSET_AT + size_of::<i64>();
pub(crate) const BORN_TIMESTAMP_AT: usize = SYS_FLAG_AT + size_of::<i32>();
pub(crate) const BORN_HOST_AT: usize = BORN_TIMESTAMP_AT + size_of::<i64>(); // address, then port as i32
/// The position of the store timestamp, an `i64`. Add [`V6_EXTRA_BYTES`] if the born host is IPv6.
pub const STORE_TIMESTAMP_AT: usize = BORN_HOST_AT + V4_HOST_BYTES;
pub(crate) const STORE_HOST_AT: usize = STORE_TIMESTAMP_AT + size_of::<i64>();
pub(crate) const RECONSUME_TIMES_AT: usize = STORE_HOST_AT + V4_HOST_BYTES;
pub(crate) const PREPARED_TRANSACTION_OFFSET_AT: usize = RECONSUME_TIMES_AT + size_of::<i32>();
pub(crate) const BODY_SIZE_AT: usize = PREPARED_TRANSACTION_OFFSET_AT + size_of::<i64>();
pub(crate) const BODY_AT: usize = BODY_SIZE_AT + size_of::<i32>();
// Then the body, the topic's length (1 or 2 bytes) and the topic, the properties' length (i16) and the
// properties.

pub(crate) const V4_HOST_BYTES: usize = 4 + size_of::<i32>();
pub(crate) const V6_HOST_BYTES: usize = 16 + size_of::<i32>();
/// The extra size of an IPv6 host compared with an IPv4 one.
pub const V6_EXTRA_BYTES: usize = V6_HOST_BYTES - V4_HOST_BYTES;

/// The minimum unit size: version 1, IPv4 hosts, and an empty body, topic and properties.
pub const UNIT_BYTES_MIN: usize = BODY_AT + size_of::<u8>() + size_of::<i16>();
/// The maximum topic length in a version 1 unit. Clients read the 8-bit field as signed.
pub const V1_TOPIC_BYTES_MAX: usize = i8::MAX as usize;
/// The maximum topic length in a version 2 unit.
pub(crate) const V2_TOPIC_BYTES_MAX: usize = i16::MAX as usize;
/// The maximum size of a unit's encoded properties.
pub const PROPERTIES_BYTES_MAX: usize = i16::MAX as usize;

const _: () = assert!(QUEUE_OFFSET_AT == 20);
const _: () = assert!(PHYSICAL_OFFSET_AT == 28);
const _: () = assert!(SYS_FLAG_AT == 36);
const _: () = assert!(STORE_TIMESTAMP_AT == 56);
const _: () = assert!(BODY_AT == 88);
const _: () = assert!(UNIT_BYTES_MIN == 91);
const _: () = assert!(V6_EXTRA_BYTES == 12);
