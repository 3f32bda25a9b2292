//! A node that lacks space drops its own copy of the oldest segment, although the group retains it, in two cases.
//!
//! It is full while a majority has room; see `disk/shortage.rs`. Or it has no room to append, and the leader
//! reports that it cannot commit: a new log start could then be stuck behind entries that a majority has no room for.
//! Either way another voter has the segment. A node that is cut off drops nothing.

use std::sync::Arc;
use std::time::Duration;

use broker_tables::config::thresholds;
use broker_tables::config::thresholds::SEGMENTS_MIN;
use remoting::LogLimit;
use store::CommitlogOffset;
use tracing::warn;

use super::expiry;
use super::requests::{self, RequestError};
use crate::node::Node;
use crate::node::peer_call::{DeletionCause, DeletionRequest};
use crate::peers::profiles;
use crate::storage::disk::{fullest_space, retention_pins, shortage};
use crate::storage::log::log_start;

const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// The time between attempts while the log does not grow.
const RETRY_INTERVAL: Duration = Duration::from_secs(5);

/// A follower tries whenever its log grows, because the quorum may depend on its disk.
pub(super) async fn run(node: &Arc<Node>) {
    let (mut tried_end, mut retry_at, log_limit) = (CommitlogOffset(0), Duration::ZERO, LogLimit::default());
    loop {
        node.timer.tick(POLL_INTERVAL).await;
        if !node.group.is_own_disk_full() && !is_partial_copy(node) {
            retry_at = node.monotonic() + RETRY_INTERVAL;
            continue;
        }
        let end = node.group.log.ends().appended;
        let must_keep_pace = !node.group.views.borrow().is_leader() || is_partial_copy(node);
        if node.monotonic() >= retry_at || (end != tried_end && must_keep_pace) {
            if let Err(error) = make_room(node).await
                && let Some(suppressed) = log_limit.admit()
            {
                warn!(%error, suppressed, "failed to delete old segments; retrying");
            }
            (tried_end, retry_at) = (end, node.monotonic() + RETRY_INTERVAL);
        }
    }
}

/// A node that has just installed a snapshot only seems to be one.
fn is_partial_copy(node: &Node) -> bool {
    node.group.lacks_retained_messages() && node.group.is_caught_up()
}

async fn make_room(node: &Arc<Node>) -> Result<(), RequestError> {
    let (log, is_full) = (&node.group.log, node.group.is_own_disk_full());
    let is_forced =
        node.live().storage.clean_forcibly && thresholds::is_short(fullest_space(node)?, log.segment_bytes());
    let before = if is_forced {
        let segments = log.segments();
        segments.get(1).filter(|_| segments.len() > SEGMENTS_MIN).map(|second| second.base)
    } else if is_full {
        expiry::segments(node, node.now_ms(), None).await?.map(|expired| expired.end)
    } else {
        return Ok(());
    };
    let before = before.unwrap_or_default();
    // A full node may be unable to append the entry with the latest start, so it takes the leader's word for it.
    let request = DeletionRequest { before: before.0, cause: DeletionCause::DiskPressure };
    let response = requests::send(node, request).await?;
    if is_full {
        log_start::purge(node, CommitlogOffset(response.log_start)).await?;
    }
    let bound = node.run_blocking(move |node| retention_pins::unpinned_bound(node, before)).await?;
    if bound <= log.ends().min.max(CommitlogOffset(response.log_start)) {
        return Ok(());
    }
    let cause = match response.stalled {
        Some(reason)
            if log.remaining_capacity().is_some()
                && has_leader_a_full_copy(node, response.log_start).await =>
        {
            format!("there is no room to append, and the group cannot commit: {reason}")
        }
        Some(reason) => return Err(RequestError::Advance(reason)),
        None if is_forced && shortage::may_drop_alone(node).await => {
            "this disk is full, but others have room".to_owned()
        }
        None => return Ok(()),
    };
    let min = log.ends().min;
    log_start::purge(node, bound).await?;
    if log.ends().min > min {
        warn!(cause, "dropped this node's copy of its oldest segment");
    }
    Ok(())
}

/// Whether another node leads, and has the log from `start` on. This node's own idea of the start may be out of date.
async fn has_leader_a_full_copy(node: &Node, start: u64) -> bool {
    let profiles = profiles::survey(node).await;
    let leader = node.group.views.borrow().leader.filter(|id| *id != node.group.node_id());
    leader.and_then(|id| profiles.get(&id)).is_some_and(|leader| leader.log_min <= start)
}
