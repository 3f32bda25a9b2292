//! The leader's loop, which makes every change to the archive table.

use std::sync::Arc;
use std::time::Duration;

use serde_json::json;
use tokio::time::sleep;
use tracing::{info, warn};

use super::arrivals::Arrivals;
use super::bucket::link::{self, CopyCheck, VerifiedCopy};
use super::bucket::{monitor, offload};
use super::change::{ArchiveError, PART_BYTES, Writer};
use super::pressure::Relief;
use super::{abandon, expire, merge, step};
use crate::housekeeping::backup_hold;
use crate::housekeeping::retention::{forced_bound, needed_by_learners, unpinned_bound};
use crate::housekeeping::scrub::pause_after;
use crate::node::Node;
use crate::node::services::archiver::LeaderStatus;

const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// How often topics are checked against their retention.
const REVIEW_INTERVAL: Duration = Duration::from_secs(5);
const RETRY_INTERVAL: Duration = Duration::from_secs(1);
/// Failures that are less than this apart are one episode, which raises an alarm once it has lasted as long.
const FAILURE_TIME: Duration = Duration::from_secs(15);
/// How fast parts are rewritten while there is no shortage.
const MERGE_BYTES_PER_SECOND: u64 = 32 << 20;

/// The state of one term.
struct Leader {
    writer: Writer,
    relief: Relief,
    review_at: Duration,
    merge_at: Duration,
    copy: VerifiedCopy,
    link_at: Duration,
    offload_at: Duration,
    /// The first and the last failure of the current episode.
    failed_at: Option<(Duration, Duration)>,
}

pub(super) async fn run(node: &Arc<Node>) {
    let (mut arrivals, mut leader) = (Arrivals::default(), None::<Leader>);
    let mut sample_at = Duration::ZERO;
    loop {
        node.timer.tick(POLL_INTERVAL).await;
        if node.monotonic() >= sample_at && node.group.is_caught_up() {
            arrivals.record(node.monotonic(), node.group.log.ends().committed);
            sample_at = node.monotonic() + RETRY_INTERVAL;
        }
        let term = node.group.serving_term();
        if leader.take_if(|leader| Some(leader.writer.term) != term).is_some() {
            *node.services.archiver.leader.lock() = LeaderStatus::default();
            node.services.headroom.set_blocks([].into());
        }
        if let Some(term) = term {
            let leader = leader.get_or_insert_with(|| Leader::new(node, term));
            abandon::serve(&mut leader.writer).await;
            // One job that keeps failing must not stop the others.
            let results = [
                leader.link().await,
                leader.relief.run(&mut leader.writer).await,
                leader.review(&arrivals).await,
                leader.delete_expired_segment().await,
                leader.offload().await,
                leader.merge().await,
            ];
            leader.report(results.into_iter().find_map(Result::err)).await;
        }
    }
}

impl Leader {
    fn new(node: &Arc<Node>, term: u64) -> Self {
        let (writer, now) = (Writer::new(node, term), node.monotonic());
        Self {
            writer,
            relief: Relief::default(),
            review_at: now + RETRY_INTERVAL,
            merge_at: now + REVIEW_INTERVAL,
            copy: VerifiedCopy::default(),
            link_at: now,
            offload_at: now,
            failed_at: None,
        }
    }

    async fn review(&mut self, arrivals: &Arrivals) -> Result<(), ArchiveError> {
        let node = Arc::clone(&self.writer.node);
        let is_requested = std::mem::take(&mut node.services.archiver.leader.lock().is_expiry_requested);
        if node.monotonic() < self.review_at && !is_requested {
            return Ok(());
        }
        let expired = expire::by_retention(&self.writer, arrivals, is_requested).await;
        let closed = expire::close_gaps(&mut self.writer).await;
        self.review_at = node.monotonic() + REVIEW_INTERVAL;
        self.relief.review(&node).await?;
        expired.and(closed)
    }

    async fn delete_expired_segment(&mut self) -> Result<(), ArchiveError> {
        let node = Arc::clone(&self.writer.node);
        let Some((bound, reason, log_ms)) = node.services.archiver.leader.lock().expired_below.clone() else {
            return Ok(());
        };

        // Messages may have been leased since the request.
        let next = node.group.log_start().plus(node.group.log.segment_bytes()).min(bound);
        let (to, _) = node.run_blocking(move |node| unpinned_bound(node, next)).await?;
        if to <= node.group.log_start() || node.log_retention_ms() > log_ms {
            node.services.archiver.leader.lock().expired_below.take_if(|(current, ..)| *current == bound);
            return Ok(());
        }
        let result =
            step::advance(&mut self.writer, to, &reason, |_, retention| retention.outlives(log_ms)).await;
        if result.is_err() {
            // The next round of retention asks again, if they still count as expired.
            node.services.archiver.leader.lock().expired_below = None;
        }
        result.map(drop)
    }

    /// Links the archive to `archiveUrl`. A leader whose file lacks that property leaves the link as it is.
    async fn link(&mut self) -> Result<(), ArchiveError> {
        let node = Arc::clone(&self.writer.node);
        let is_new =
            |url: &String| node.group.tables().archive().bucket().is_none_or(|link| link.url != *url);
        let url = node.live().storage.archive_url.clone();
        let Some(url) = url.filter(|url| node.monotonic() >= self.link_at && is_new(url)) else {
            return Ok(());
        };
        let mut failed = |error| {
            self.link_at = node.monotonic() + REVIEW_INTERVAL;
            ArchiveError::Link(url.clone(), error)
        };
        let check = self.copy.advance(&node, self.writer.term, &url).await.map_err(&mut failed)?;
        let caveat = match check {
            CopyCheck::Unfinished => return Ok(()),
            CopyCheck::Intact => "",
            CopyCheck::Skipped => "; its objects were not verified, because the move was forced",
        };
        let mut change = self.writer.begin().await?;
        let link = change.bucket.insert(link::prepare(&node, &url, check).await.map_err(failed)?);
        let text = format!("the archive now uses {link}{caveat}");
        self.copy = VerifiedCopy::default();
        self.writer.commit(&change).await?;
        *node.services.object_storage.forced_move.lock() = None;
        info!("{text}");
        node.events.record("retention", text, json!({"archiveUrl": url}));
        Ok(())
    }

    /// Moves the oldest segment to the bucket, if it is due.
    async fn offload(&mut self) -> Result<(), ArchiveError> {
        let node = Arc::clone(&self.writer.node);
        if node.monotonic() < self.offload_at || !node.group.has_bucket() {
            return Ok(());
        }
        self.offload_at = node.monotonic() + RETRY_INTERVAL;
        let is_urgent = offload::is_urgent(&node);
        let find = move |node: &Node| {
            if is_urgent {
                return Ok(forced_bound(node)?.unwrap_or_default());
            }
            let next =
                node.group.log_start().plus(node.group.log.segment_bytes()).min(offload::due_end(node));
            if next <= node.group.log_start() {
                return Ok(next);
            }
            Ok(unpinned_bound(node, needed_by_learners(node).map_or(next, |needed| needed.min(next)))?.0)
        };
        let to = backup_hold::group_limit(&node, node.run_blocking(find).await?).await;
        if to > node.group.log_start() {
            step::advance(&mut self.writer, to, "their messages are in the bucket", |_, _| true).await?;
            // More may be due, and verifying a new bucket must not hold that up.
            (self.offload_at, self.link_at) =
                (Duration::ZERO, self.link_at.max(node.monotonic() + 2 * POLL_INTERVAL));
        }
        Ok(())
    }

    async fn merge(&mut self) -> Result<(), ArchiveError> {
        let node = Arc::clone(&self.writer.node);
        if node.monotonic() < self.merge_at || node.services.archiver.leader.lock().stalled.is_some() {
            return Ok(());
        }
        self.merge_at = node.monotonic() + 2 * REVIEW_INTERVAL;
        match merge::compact(&mut self.writer, false).await {
            Ok(Some(_)) => {
                self.merge_at = node.monotonic()
                    + pause_after(PART_BYTES, MERGE_BYTES_PER_SECOND, node.busy_rate().is_some());
                Ok(())
            }
            // It can wait until there is room.
            Ok(None) | Err(ArchiveError::NoRoom) => Ok(()),
            Err(error) => Err(error),
        }
    }

    async fn report(&mut self, error: Option<ArchiveError>) {
        let (status, now) = (&self.writer.node.services.archiver.leader, self.writer.node.monotonic());
        let Some(error) = error else {
            if self.failed_at.take_if(|(_, last)| now >= *last + FAILURE_TIME).is_some() {
                let mut status = status.lock();
                (status.failure, status.stalled) = (None, None);
            }
            return;
        };
        if self.failed_at.is_none() {
            warn!(%error, "failed to archive or delete old messages; retrying");
        }
        let since = self.failed_at.map_or(now, |(first, _)| first);
        self.failed_at = Some((since, now));
        let node = &self.writer.node;
        let outlook = if matches!(error, ArchiveError::Bucket(_) | ArchiveError::Link(..)) {
            format!("; {}", monitor::outlook(node))
        } else {
            String::new()
        };
        status.lock().failure = (now >= since + FAILURE_TIME)
            .then(|| format!("failed to archive or delete old messages: {error}{outlook}"));
        sleep(RETRY_INTERVAL).await;
    }
}
