//! Conversions from this crate's network errors to openraft's.

use openraft::errors::{NetworkError, RPCError, Unreachable};

use super::call::LaneError;
use crate::types::TypeConfig;

/// An error that makes openraft back off before it retries.
pub(super) fn unreachable_because(reason: impl ToString) -> RPCError<TypeConfig> {
    RPCError::Unreachable(Unreachable::from_string(reason))
}

pub(super) fn rpc_error(error: LaneError) -> RPCError<TypeConfig> {
    match error {
        LaneError::NotSent(_) => unreachable_because(error),
        LaneError::NoResponse(_) => RPCError::Network(NetworkError::from_string(error)),
    }
}
