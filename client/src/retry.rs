//! The retry policy for sends. These functions are pure; the caller passes in the elapsed time.

use std::time::Duration;

use protocol::ResponseCode;
use protocol::reason::Reason;

use crate::error::{ClientError, Outcome};

/// The backoff before the second attempt. It doubles with each further attempt.
const BACKOFF_MIN: Duration = Duration::from_millis(10);
/// The longest backoff. It is short because an election takes at most a few hundred milliseconds, and waiting
/// longer would only prolong the outage.
const BACKOFF_MAX: Duration = Duration::from_millis(80);

/// Limits on the attempts and duration of a send.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RetryPolicy {
    /// The total time allowed for all attempts.
    pub deadline: Duration,
    /// The timeout for each attempt, so that one unresponsive node cannot use up the deadline.
    pub attempt_timeout: Duration,
    /// The number of attempts after the first. `None` retries until the deadline, and `Some(0)` disables
    /// retries.
    pub retries_max: Option<u32>,
}

impl Default for RetryPolicy {
    /// Retries for up to 3 s, with a timeout of 1.5 s per attempt.
    fn default() -> Self {
        Self {
            deadline: Duration::from_secs(3),
            attempt_timeout: Duration::from_millis(1_500),
            retries_max: None,
        }
    }
}

/// The action to take after a failed attempt.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum RetryDecision {
    /// Retry after a backoff.
    Retry { backoff: Duration },
    /// Report the error.
    GiveUp,
}

impl RetryPolicy {
    /// Decides whether to retry after attempt number `attempt` (starting at 1) has failed, `elapsed` into the
    /// send.
    pub(crate) fn after_failure(
        &self,
        error: &ClientError,
        attempt: u32,
        elapsed: Duration,
    ) -> RetryDecision {
        assert!(attempt >= 1, "attempts are counted from 1");
        if !is_retryable(error) || self.retries_max.is_some_and(|max| attempt > max) {
            return RetryDecision::GiveUp;
        }
        let backoff = backoff_after(attempt);
        // An attempt with no time for its response would turn a clear refusal into a timeout.
        let margin = if error.code().is_some() { self.deadline / 20 } else { Duration::ZERO };
        if elapsed + backoff + margin >= self.deadline {
            return RetryDecision::GiveUp;
        }
        RetryDecision::Retry { backoff }
    }

    /// The timeout for an attempt that starts `elapsed` into the send, or `None` if the deadline has passed.
    pub(crate) fn attempt_time(&self, elapsed: Duration) -> Option<Duration> {
        let remaining = self.deadline.checked_sub(elapsed).filter(|remaining| !remaining.is_zero())?;
        // A single attempt can use the whole deadline.
        Some(if self.retries_max == Some(0) { remaining } else { remaining.min(self.attempt_timeout) })
    }
}

fn backoff_after(attempt: u32) -> Duration {
    platform::backoff(attempt, BACKOFF_MIN, BACKOFF_MAX)
}

/// Whether an access rule denied the request. A topic that is not writable has the same code, so only the
/// remark tells them apart.
pub(crate) fn is_denial(error: &ClientError) -> bool {
    matches!(error, ClientError::Refused { code, remark, .. }
        if Reason::from_remark(*code, remark) == Some(Reason::DeniedByRules))
}

/// Whether another attempt may help. The codes are those of Java's `DefaultMQProducer.retryResponseCodes`.
pub(crate) fn is_retryable(error: &ClientError) -> bool {
    match error {
        ClientError::NotSent { .. }
        | ClientError::NoAnswer { .. }
        | ClientError::NoLeader { .. }
        | ClientError::NameServers { .. } => true,
        ClientError::Refused { code, .. } => is_retry_code(*code),
        _ => false,
    }
}

/// Whether a send's response code indicates a transient failure.
pub(crate) fn is_retry_code(code: i32) -> bool {
    matches!(
        code,
        ResponseCode::SYSTEM_ERROR
            | ResponseCode::SYSTEM_BUSY
            | ResponseCode::SERVICE_NOT_AVAILABLE
            | ResponseCode::NO_PERMISSION
            | ResponseCode::TOPIC_NOT_EXIST
            | ResponseCode::GO_AWAY
    )
}

/// Combines the outcomes of two attempts. The result is unknown if either is.
pub(crate) fn combine_outcomes(before: Outcome, this: Outcome) -> Outcome {
    if before == Outcome::Unknown { Outcome::Unknown } else { this }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn refused(code: i32) -> ClientError {
        ClientError::Refused {
            addr: "a:1".into(),
            request: "SEND_MESSAGE_V2",
            code,
            remark: String::new(),
            outcome: Outcome::Unknown,
        }
    }

    #[test]
    fn only_transient_rejections_are_retried() {
        for (code, is_retried) in
            [(1, true), (2, true), (14, true), (16, true), (17, true), (1500, true), (13, false)]
        {
            let next = RetryPolicy::default().after_failure(&refused(code), 1, Duration::ZERO);
            assert_eq!(matches!(next, RetryDecision::Retry { .. }), is_retried, "code {code}");
        }
    }

    #[test]
    fn without_retries_the_first_failure_is_the_last() {
        let policy = RetryPolicy { retries_max: Some(0), ..RetryPolicy::default() };
        assert_eq!(policy.after_failure(&refused(14), 1, Duration::ZERO), RetryDecision::GiveUp);
        assert_eq!(policy.attempt_time(Duration::ZERO), Some(policy.deadline));
    }

    #[test]
    fn retries_are_counted_from_the_second_attempt() {
        let policy = RetryPolicy { retries_max: Some(2), ..RetryPolicy::default() };
        assert!(matches!(policy.after_failure(&refused(1), 2, Duration::ZERO), RetryDecision::Retry { .. }));
        assert_eq!(policy.after_failure(&refused(1), 3, Duration::ZERO), RetryDecision::GiveUp);
    }

    #[test]
    fn no_attempt_begins_after_the_deadline() {
        let policy = RetryPolicy::default();
        assert_eq!(
            policy.after_failure(&refused(14), 7, Duration::from_millis(2_900)),
            RetryDecision::GiveUp
        );
        assert_eq!(policy.attempt_time(Duration::from_secs(3)), None);
        assert_eq!(policy.attempt_time(Duration::from_millis(2_600)), Some(Duration::from_millis(400)));
    }

    #[test]
    fn backoff_grows_to_its_limit() {
        let backoffs: Vec<_> = (1..=5).map(|attempt| backoff_after(attempt).as_millis()).collect();
        assert_eq!(backoffs, [10, 20, 40, 80, 80]);
        assert_eq!(backoff_after(u32::MAX), BACKOFF_MAX);
    }

    #[test]
    fn one_unknown_attempt_makes_the_whole_send_unknown() {
        assert_eq!(combine_outcomes(Outcome::Failed, Outcome::Unknown), Outcome::Unknown);
        assert_eq!(combine_outcomes(Outcome::Unknown, Outcome::Failed), Outcome::Unknown);
        assert_eq!(combine_outcomes(Outcome::Failed, Outcome::Failed), Outcome::Failed);
    }
}
