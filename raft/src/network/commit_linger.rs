//! Piggybacking the commit index on the next append.
//!
//! openraft sends an empty request whenever the commit index advances, which costs a round trip and a wakeup
//! on both nodes. Every later request carries the commit index too, so an empty one is held briefly if more
//! entries are expected, and dropped if they come. This delays only the follower's apply, never a commit.

use std::time::Duration;

use futures_util::{Stream, StreamExt};
use tokio::time::{Instant, timeout_at};

use crate::types::AppendRequest;

/// The longest delay for a follower without readers. It applies while appends are at most this far apart.
const LINGER: Duration = Duration::from_millis(5);
/// After a request of this size the leader counts as busy, and the next entries are imminent.
const BUSY_BYTES: usize = 8 << 10;
/// The longest delay for the other followers of a busy leader.
const BUSY_LINGER: Duration = Duration::from_millis(1);

/// Predicts from the latest requests to a follower whether more entries are about to follow.
#[derive(Default)]
pub(super) struct CommitLinger {
    last_append: Option<Instant>,
    is_streaming: bool,
    is_busy: bool,
}

impl CommitLinger {
    /// Records a request of `bytes` bytes that is being sent.
    pub(super) fn record(&mut self, request: &AppendRequest, bytes: usize) {
        self.is_busy = bytes >= BUSY_BYTES;
        if !request.entries.is_empty() {
            let now = Instant::now();
            self.is_streaming = self.last_append.replace(now).is_some_and(|last| now - last <= LINGER);
        }
    }

    /// Returns the request to send: `request` itself, or a later one from `input` that supersedes it.
    pub(super) async fn coalesce(
        &self,
        mut request: AppendRequest,
        input: &mut (impl Stream<Item = AppendRequest> + Unpin),
        has_readers: bool,
    ) -> AppendRequest {
        let linger = match self {
            Self { is_streaming: true, .. } if !has_readers => LINGER,
            Self { is_busy: true, .. } => BUSY_LINGER,
            _ => return request,
        };
        let deadline = Instant::now() + linger;
        while request.entries.is_empty()
            && let Ok(Some(later)) = timeout_at(deadline, input.next()).await
        {
            request = later;
        }
        request
    }
}

#[cfg(test)]
mod tests {
    use futures_util::{FutureExt, stream};
    use store::LogPoint;

    use super::*;
    use crate::types::{Entry, Vote, log_id};

    fn request(commit_index: u64, entries: usize) -> AppendRequest {
        let point = LogPoint { term: 1, log_index: commit_index };
        let entries = vec![Entry::damaged(point); entries];
        AppendRequest {
            vote: Vote::new_committed(1, 1),
            prev_log_id: None,
            entries,
            leader_commit: Some(log_id(point)),
        }
    }

    /// Sends two appends of `bytes`, `gap_ms` apart, and then commit index 1, with the `later` requests following
    /// every 2 ms. Returns the commit index that is sent, and its delay in milliseconds.
    async fn send(gap_ms: u64, bytes: usize, has_readers: bool, later: Vec<AppendRequest>) -> (u64, u128) {
        let mut linger = CommitLinger::default();
        linger.record(&request(0, 1), bytes);
        tokio::time::advance(Duration::from_millis(gap_ms)).await;
        linger.record(&request(0, 1), bytes);
        let timer = platform::AlignedTimer::start();
        let later =
            stream::iter(later).then(|request| timer.tick(Duration::from_millis(2)).map(|()| request));
        let started = Instant::now();
        let sent =
            linger.coalesce(request(1, 0), &mut Box::pin(later.chain(stream::pending())), has_readers).await;
        (sent.leader_commit.unwrap().index, started.elapsed().as_millis())
    }

    #[tokio::test(start_paused = true)]
    async fn the_next_entries_carry_the_commit_index() {
        assert_eq!(send(1, 100, false, vec![request(2, 1), request(3, 1)]).await, (2, 2));
    }

    #[tokio::test(start_paused = true)]
    async fn the_delay_is_bounded() {
        assert_eq!(send(1, 100, false, Vec::new()).await, (1, 5));
        assert_eq!(send(1, 100, false, (2..9).map(|index| request(index, 0)).collect()).await, (3, 5));
        assert_eq!(send(1, BUSY_BYTES, true, Vec::new()).await, (1, 1));
    }

    #[tokio::test(start_paused = true)]
    async fn readers_and_sparse_appends_do_not_wait() {
        assert_eq!(send(1, 100, true, vec![request(2, 1)]).await, (1, 0));
        assert_eq!(send(50, 100, false, vec![request(2, 1)]).await, (1, 0));
    }
}
