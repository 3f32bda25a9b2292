//! The JSON dialect of RocketMQ's clients and servers (fastjson 1.2.83).
//!
//! Parsing is lenient. It accepts unquoted and single-quoted names, integer keys (`{0:"a"}`), objects as keys
//! (`{{"topic":"T"}:1}`), quoted numbers, enum ordinals, stray commas and `$ref`. Output is compact, strict
//! JSON, except for maps keyed by message queues, which clients require; see [`write_queue_map`].

pub(crate) mod body;
pub(crate) mod member;
mod reference;
pub(crate) mod scan;
mod tree;
mod write;

use thiserror::Error;

pub use member::{FromJson, FromKey, Members, from_slice};
pub use tree::parse;
pub use write::{push_string, to_bytes, write_queue_map};

/// The maximum number of values in a body. A registration of 100,000 topics has about a million. Without a
/// limit, a 16 MiB frame full of brackets would take half a gigabyte.
pub const VALUES_MAX: usize = 1 << 21;

/// An error parsing JSON.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum JsonError {
    /// The text ends in the middle of a value.
    #[error("JSON text ends at byte {at}, in the middle of a value")]
    Truncated {
        /// The byte offset of the end.
        at: usize,
    },
    /// An unexpected character.
    #[error("unexpected {found:?} at byte {at} of a JSON text")]
    Unexpected {
        /// The byte offset of the character.
        at: usize,
        /// The character.
        found: char,
    },
    /// An unknown escape sequence.
    #[error("unknown escape at byte {at} of a JSON text")]
    Escape {
        /// The byte offset after the backslash.
        at: usize,
    },
    /// Nested too deeply.
    #[error("JSON text is nested deeper than {limit} levels")]
    TooDeep {
        /// The maximum depth.
        limit: usize,
    },
    /// The text has too many values.
    #[error("JSON text has more than {limit} values")]
    TooManyValues {
        /// The maximum number of values.
        limit: usize,
    },
    /// The text is valid JSON, but a member has the wrong type.
    #[error("JSON member {name}: expected {expected}")]
    Member {
        /// The name of the member; empty for the whole text.
        name: String,
        /// The expected type, such as `64-bit number`.
        expected: &'static str,
    },
}

impl JsonError {
    /// Creates the error for a member of the wrong type.
    pub fn member(name: &str, expected: &'static str) -> Self {
        Self::Member { name: name.to_owned(), expected }
    }
}
