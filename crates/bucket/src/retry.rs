//! How long requests are repeated.

use std::io;
use std::time::Duration;

use object_store::{BackoffConfig, RetryConfig};

/// How often the S3 client repeats a request after a transient error.
#[derive(Clone, Copy)]
pub enum Retries {
    /// For under a second, so that a node's caller sees the cause instead of a timeout.
    Few,
    /// For about seven seconds, because one failed request ends a whole backup or restore.
    Many,
}

impl From<Retries> for RetryConfig {
    fn from(retries: Retries) -> Self {
        match retries {
            Retries::Few => Self { max_retries: 3, ..Self::default() },
            Retries::Many => Self {
                backoff: BackoffConfig {
                    max_backoff: Duration::from_secs(2),
                    base: 4.0,
                    ..BackoffConfig::default()
                },
                max_retries: usize::MAX,
                retry_timeout: Duration::from_secs(7),
            },
        }
    }
}

/// Repeats a request once if it misses its deadline. A long restore must not fail because one connection has stalled.
///
/// # Errors
/// Returns the error of the last attempt.
pub async fn retry_if_stalled<T>(request: impl Fn() -> platform::BucketRequest<T>) -> io::Result<T> {
    match request().await {
        Err(error) if error.kind() == io::ErrorKind::TimedOut => request().await,
        result => result,
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use super::*;

    #[tokio::test]
    async fn a_denial_is_final_and_a_timeout_is_repeated_once() {
        for (kind, expected) in [(io::ErrorKind::PermissionDenied, 1), (io::ErrorKind::TimedOut, 2)] {
            let attempts = Cell::new(0);
            let request = || -> platform::BucketRequest<()> {
                attempts.set(attempts.get() + 1);
                Box::pin(async move { Err(kind.into()) })
            };
            assert_eq!(retry_if_stalled(request).await.unwrap_err().kind(), kind);
            assert_eq!(attempts.get(), expected);
        }
    }
}
