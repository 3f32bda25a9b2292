//! Every node's care of its own files: it deletes obsolete parts, fetches lacking ones, scrubs, and keeps the spare file.

use std::io;
use std::ops::Bound;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use broker_tables::config::thresholds;
use broker_tables::config::thresholds::SHORT_PERCENT;
use futures_util::{StreamExt, stream};
use remoting::LogLimit;
use store::archive::{PartId, Spare};
use tokio::time::sleep;
use tracing::{info, warn};

use super::bucket::objects;
use super::transfer;
use crate::node::Node;
use crate::storage::log::log_start::wait_for_change;
use crate::storage::log::scrub::{PAUSE, pause_after};

const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// How often the work is done although nothing seems to have changed.
const RETRY_INTERVAL: Duration = Duration::from_secs(5);
const FOOTERS_IN_FLIGHT: usize = 32;

pub(super) async fn run(node: &Arc<Node>) {
    let (mut seen, mut due, log_limit) = (None, Duration::ZERO, LogLimit::default());
    let (mut views, mut version) = (node.group.raft.views(), 0);
    let read_version = || node.group.tables().archive().next_change().version;
    loop {
        tokio::select! {
            biased;
            () = node.timer.tick(POLL_INTERVAL) => {}
            // The leader admits sends into the space of an obsolete part.
            () = wait_for_change(&mut views, || read_version() != version), if is_short(node) => {}
        }
        version = read_version();
        let is_caught_up = node.group.is_caught_up();
        let current = (version, is_caught_up, node.group.archive.is_complete(), needs_spare(node));
        if (seen.replace(current) == Some(current) && node.monotonic() < due)
            || node.group.views.borrow().awaits_level()
        {
            continue;
        }
        if let Err(error) = tidy(node).await.and(repair_all(node).await).and(fetch_footers(node).await)
            && let Some(suppressed) = log_limit.admit()
        {
            warn!(%error, suppressed, "failed to update this node's archive files; retrying");
        }
        node.services.archiver.has_fetched.fetch_or(is_caught_up, Ordering::Relaxed);
        due = node.monotonic() + RETRY_INTERVAL;
    }
}

fn is_short(node: &Node) -> bool {
    node.group.reserve.is_short(node.group.log_start())
}

/// A group that has never had a segment to delete is spared the space.
fn needs_spare(node: &Node) -> bool {
    node.group.log.ends().appended.0 >= 2 * node.group.log.segment_bytes()
        && node.live().storage.clean_forcibly
        && !node.wants_bucket()
}

async fn tidy(node: &Arc<Node>) -> io::Result<()> {
    let _turn = transfer::take_turn(node).await?;
    transfer::remove_obsolete(node).await?;
    node.run_blocking(|node| {
        if !needs_spare(node) {
            return Ok(());
        }
        let (space, segment_bytes) =
            (node.platform.disk.space(&node.config.storage.commitlog)?, node.group.log.segment_bytes());
        let percent = space.total_bytes / 100;
        // The file must not be what makes the node short of space.
        let room_bytes = space
            .available_bytes
            .saturating_sub((101 - SHORT_PERCENT) * percent + node.group.log.granted_bytes());
        Spare(node.group.archive.dir())
            .grow(thresholds::spare_bytes(space.total_bytes, segment_bytes), room_bytes)
    })
    .await
}

/// A part that no node has does not hold up the others.
async fn repair_all(node: &Arc<Node>) -> io::Result<()> {
    let (mut result, mut parts) = (Ok(()), 0);
    for id in node.group.archive.lacking() {
        // A node that is behind lists parts that were merged long ago.
        let table = node.group.tables().archive().clone();
        if table.parts().contains(&id) && !table.is_object(&id) {
            match transfer::repair(node, id).await {
                Ok(()) => parts += 1,
                Err(error) => result = Err(io::Error::other(format!("{id}: {error}"))),
            }
        }
    }
    if parts > 0 {
        info!(parts, "copied missing or damaged archive files");
    }
    result
}

/// A node that is behind may still see the link of the group that its own was restored from, so it waits.
async fn fetch_footers(node: &Arc<Node>) -> io::Result<()> {
    let (is_caught_up, mut result) = (node.group.is_caught_up(), Ok(()));
    let (table, mut ids) = (node.group.tables().archive().clone(), node.group.archive.lacking());
    ids.retain(|id| is_caught_up && table.is_object(id));
    let mut results = stream::iter(ids).map(|id| objects::add(node, id)).buffer_unordered(FOOTERS_IN_FLIGHT);
    while let Some(next) = results.next().await {
        // A missing object does not hold up the others, but an unusable bucket would fail them all.
        if next.is_err() {
            objects::probe(node).await?;
        }
        result = result.and(next);
    }
    result
}

/// Reads all local parts over and over, at the pace of the log's scrubber.
pub(super) async fn scrub(node: &Node) {
    let (rate, mut last) = (node.config.storage.scrub_bytes_per_second, PartId::default());
    if rate == 0 {
        return;
    }
    loop {
        let next = {
            let table = node.group.tables().archive().clone();
            table
                .parts()
                .range((Bound::Excluded(last), Bound::Unbounded))
                .find(|id| !table.is_object(id))
                .copied()
        };
        last = next.unwrap_or_default();
        let mut at = 0;
        while at < last.bytes
            && let Ok(chunk) = transfer::read_chunk(node, last, at).await
        {
            at += chunk.len() as u64;
            sleep(pause_after(chunk.len() as u64, rate, node.busy_rate().is_some())).await;
        }
        if next.is_none() {
            node.timer.tick(PAUSE).await;
        }
    }
}
