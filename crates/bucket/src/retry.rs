//! Retries for backups and restores, where one failed request ends the whole command.

use std::io;
use std::time::Duration;

use platform::BucketRequest;
use tokio::time::sleep;

/// The pauses before a request is repeated, in addition to the client's quick retries.
const RETRY_PAUSES_S: [u64; 3] = [1, 2, 4];

/// Repeats a request after transient errors. A timeout has taken long enough, and the other kinds of error are final.
///
/// # Errors
/// Returns the error of the last attempt.
pub async fn retry<T, F: Future<Output = io::Result<T>>>(request: impl Fn() -> F) -> io::Result<T> {
    for pause_s in RETRY_PAUSES_S {
        match request().await {
            Err(error) if error.kind() == io::ErrorKind::Other => sleep(Duration::from_secs(pause_s)).await,
            result => return result,
        }
    }
    request().await
}

/// Like [`retry`], but also repeats one timeout. A long restore must not fail because one connection has stalled.
///
/// # Errors
/// Returns the error of the last attempt.
pub async fn retry_patiently<T>(request: impl Fn() -> BucketRequest<T>) -> io::Result<T> {
    match retry(&request).await {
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
            let request = || -> BucketRequest<()> {
                attempts.set(attempts.get() + 1);
                Box::pin(async move { Err(kind.into()) })
            };
            assert_eq!(retry_patiently(request).await.unwrap_err().kind(), kind);
            assert_eq!(attempts.get(), expected);
        }
    }
}
