//! Distinguishes a response that means "nothing yet" from a failure, which must not be shown as a zero.

use client::ClientError;
use client::protocol::ResponseCode;

/// Whether a broker has no such statistic, group or topic. RocketMQ has no single code for that.
pub(crate) fn is_absent(error: &ClientError) -> bool {
    let failures =
        [ResponseCode::NO_PERMISSION, ResponseCode::SYSTEM_BUSY, ResponseCode::SERVICE_NOT_AVAILABLE];
    matches!(error, ClientError::NoRoute { .. }) || error.code().is_some_and(|code| !failures.contains(&code))
}

/// Replaces what [is absent](is_absent) with its default.
pub(crate) fn or_default<T: Default>(result: Result<T, ClientError>) -> Result<T, ClientError> {
    result.or_else(|error| if is_absent(&error) { Ok(T::default()) } else { Err(error) })
}
