//! Polling for a condition with a timeout.

use std::fmt;
use std::future::Future;
use std::path::PathBuf;
use std::time::Duration;

use tokio::time::{Instant, sleep_until};

const POLL_INTERVAL_MIN: Duration = Duration::from_millis(20);
const POLL_INTERVAL_MAX: Duration = Duration::from_millis(200);

/// A condition was not met in time.
#[derive(Debug)]
pub struct WaitError {
    /// A description of the condition.
    pub what: String,
    /// How long the wait lasted.
    pub waited: Duration,
    /// The last sample.
    pub last: String,
    /// The location of the logs.
    pub logs: PathBuf,
}

impl fmt::Display for WaitError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "waited {:.1} s for {}; last seen:\n{}logs: {}",
            self.waited.as_secs_f64(),
            self.what,
            self.last,
            self.logs.display()
        )
    }
}

impl std::error::Error for WaitError {}

/// Takes samples until `condition` returns a value.
///
/// # Errors
/// If the timeout expires. The error includes the last sample.
pub async fn poll_until<V: fmt::Display, T, F: Future<Output = V>>(
    what: &str,
    timeout: Duration,
    logs: PathBuf,
    mut sample: impl FnMut() -> F,
    mut condition: impl FnMut(&V) -> Option<T>,
) -> Result<T, WaitError> {
    let start = Instant::now();
    loop {
        let sampled_at = Instant::now();
        let view = sample().await;
        if let Some(found) = condition(&view) {
            return Ok(found);
        }
        if start.elapsed() >= timeout {
            let (what, last) = (what.to_owned(), view.to_string());
            return Err(WaitError { what, waited: start.elapsed(), last, logs });
        }
        pause(sampled_at).await;
    }
}

/// Calls `probe` until it returns a value.
///
/// # Panics
/// If the timeout expires, with `what` in the message.
pub async fn eventually<T>(what: &str, timeout: Duration, mut probe: impl AsyncFnMut() -> Option<T>) -> T {
    let start = Instant::now();
    loop {
        let sampled_at = Instant::now();
        if let Some(value) = probe().await {
            return value;
        }
        assert!(start.elapsed() < timeout, "waited {timeout:?} for {what}");
        pause(sampled_at).await;
    }
}

/// Waits until the next sample is due. Slow samples are spaced further apart, so that on a busy machine
/// polling does not starve the nodes that it waits for.
async fn pause(sampled_at: Instant) {
    sleep_until(sampled_at + (sampled_at.elapsed() * 8).clamp(POLL_INTERVAL_MIN, POLL_INTERVAL_MAX)).await;
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_timeout_reports_the_condition_and_the_logs() {
        let mut views = 0;
        let error = poll_until(
            "seven",
            Duration::from_millis(70),
            "there".into(),
            || {
                views += 1;
                std::future::ready(format!("view {views}\n"))
            },
            |view| view.contains("seven").then_some(()),
        )
        .await
        .unwrap_err();
        let text = error.to_string();
        assert!(error.waited >= Duration::from_millis(70));
        let seconds = error.waited.as_secs_f64();
        assert!(text.starts_with(&format!("waited {seconds:.1} s for seven; last seen:\nview ")), "{text}");
        assert!(text.ends_with("logs: there"), "{text}");
    }
}
