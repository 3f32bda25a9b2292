//! How openraft is told that something went wrong on the way to a peer.

use openraft::errors::{NetworkError, RPCError, Unreachable};

use super::call::LaneError;
use crate::types::TypeConfig;

/// An error after which openraft waits before it tries again.
pub(super) fn unreachable_because(reason: impl ToString) -> RPCError<TypeConfig> {
    RPCError::Unreachable(Unreachable::from_string(reason))
}

pub(super) fn rpc_error(error: LaneError) -> RPCError<TypeConfig> {
    match error {
        LaneError::NotSent(_) => unreachable_because(error),
        LaneError::NoResponse(_) => RPCError::Network(NetworkError::from_string(error)),
    }
}
