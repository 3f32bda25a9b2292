//! Classifies the outcome of a write from what its client saw.
//!
//! A write is *failed* only if it can never take effect, and *acked* only if the broker guaranteed it.
//! Everything else is *unknown*. Treating an unknown outcome as failed would report false phantoms, and
//! treating it as acked would report false losses.

use protocol::{Command, ResponseCode};
use remoting::CallError;

/// The outcome of a write.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// The broker acknowledged it.
    Acked,
    /// It definitely had no effect, for the given reason.
    Failed(String),
    /// It may or may not take effect, for the given reason.
    Unknown(String),
}

/// The response field in which a broker states whether a rejected request may still take effect.
const OUTCOME_FIELD: &str = "outcome";

/// Codes that reject a request during validation, before it can reach the log.
const REJECTION_CODES: &[i32] = &[
    ResponseCode::REQUEST_CODE_NOT_SUPPORTED,
    ResponseCode::MESSAGE_ILLEGAL,
    ResponseCode::NO_PERMISSION,
    ResponseCode::TOPIC_NOT_EXIST,
];

/// Classifies the result of a write request.
pub fn classify(result: &Result<Command, CallError>) -> Outcome {
    let response = match result {
        Ok(response) => response,
        Err(error) if error.is_not_sent() => return Outcome::Failed(format!("not sent: {error}")),
        Err(error) => return Outcome::Unknown(error.to_string()),
    };
    if response.code == ResponseCode::SUCCESS {
        return Outcome::Acked;
    }
    let name = protocol::code::response_name(response.code).unwrap_or("unnamed");
    let remark = response.remark.as_deref().unwrap_or_default();
    let cause = format!("code {} {name}: {remark}", response.code);
    match response.ext.get(OUTCOME_FIELD) {
        Some("none") => Outcome::Failed(cause),
        None if REJECTION_CODES.contains(&response.code) => Outcome::Failed(cause),
        _ => Outcome::Unknown(cause),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use remoting::{NotSent, Unknown};
    use std::time::Duration;

    fn response(code: i32, outcome: Option<&str>) -> Command {
        let response = Command::request(code);
        match outcome {
            Some(outcome) => response.with(OUTCOME_FIELD, outcome),
            None => response,
        }
    }

    fn kind(result: &Result<Command, CallError>) -> &'static str {
        match classify(result) {
            Outcome::Acked => "acked",
            Outcome::Failed(_) => "failed",
            Outcome::Unknown(_) => "unknown",
        }
    }

    #[test]
    fn only_a_success_is_an_ack() {
        assert_eq!(kind(&Ok(response(ResponseCode::SUCCESS, None))), "acked");
        for code in [
            ResponseCode::FLUSH_DISK_TIMEOUT,
            ResponseCode::FLUSH_SLAVE_TIMEOUT,
            ResponseCode::SLAVE_NOT_AVAILABLE,
        ] {
            assert_eq!(
                kind(&Ok(response(code, None))),
                "unknown",
                "code {code} counts as sent for clients, not here"
            );
        }
    }

    #[test]
    fn only_what_was_never_proposed_has_failed() {
        let addr = || "127.0.0.1:1".to_owned();
        let not_sent = CallError::NotSent { addr: addr(), reason: NotSent::Closed };
        let timed_out = CallError::Unknown { addr: addr(), reason: Unknown::Timeout(Duration::from_secs(3)) };
        assert_eq!(kind(&Err(not_sent)), "failed");
        assert_eq!(kind(&Err(timed_out)), "unknown");
        for code in
            [ResponseCode::SYSTEM_ERROR, ResponseCode::SYSTEM_BUSY, ResponseCode::SERVICE_NOT_AVAILABLE, -77]
        {
            assert_eq!(kind(&Ok(response(code, None))), "unknown", "code {code} says nothing about the log");
            assert_eq!(kind(&Ok(response(code, Some("none")))), "failed", "code {code}");
            assert_eq!(kind(&Ok(response(code, Some("unknown")))), "unknown", "code {code}");
        }
        assert_eq!(kind(&Ok(response(ResponseCode::TOPIC_NOT_EXIST, None))), "failed");
    }
}
