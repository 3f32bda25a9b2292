//! When the first messages that groups have not consumed, or not even been given, were stored, as far as it was looked up.

use std::collections::HashMap;
use std::sync::Mutex;

/// Whose first message it is.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) enum LagKind {
    /// Of those that are not consumed.
    Unconsumed,
    /// Of those that no consumer has been given.
    Ready,
}

/// Topic and group joined by `@`, a queue, and which of its messages.
pub(super) type LagKey = (String, i32, LagKind);

/// When they were stored: queue offset and time.
#[derive(Default)]
pub struct LagCache(pub(super) Mutex<HashMap<LagKey, (i64, i64)>>);
