//! Retention: decides when old segments are deleted, either by age or because a disk is filling up.
//!
//! The group has one log start, which only the leader advances, through the log. Any node may ask it to, but it
//! deletes unexpired segments only while no majority has room. `log_start.rs` deletes everything below the start.
//! If any message may have to outlive its segment, the leader leaves the deletion to `archive/leader.rs`.
//!
//! A node deletes above the start in two cases. It is full while a majority has room; see `shortage.rs`. Or it has no
//! room to append, and the leader reports that it cannot commit: the new start could then be stuck behind entries that
//! a majority has no room for. A node that is cut off deletes nothing.

use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use platform::watch;
use raft::{ChangeError, NodeId, PeerView, View, node_name};
use serde_json::json;
use store::{CommitlogOffset, LogReader, SegmentInfo, codec};
use tracing::{info, warn};

use crate::housekeeping::backup_hold;
use crate::housekeeping::disk::{fullest_space, used_percent};
use crate::housekeeping::retention_pins::{RetentionPin, pins_below};
use crate::housekeeping::shortage::{self, SHORT_PERCENT};
use crate::housekeeping::{log_start, profiles};
use crate::node::Node;
use crate::node::leader::{LEADER_TIMEOUT, LeaderLocation, locate_leader};
use crate::node::local_time;
use crate::node::peer_call::{DeletionCause, DeletionRequest, DeletionResponse, PeerRequest, PeerResponse};
use crate::node::ticks::Ticks;
use crate::timer;

/// Segments that are always kept: the active one and the one before it.
pub const SEGMENTS_MIN: usize = 2;
/// How long a node waits for the leader's decision. Longer than the leader's own commit timeout.
const DECISION_TIMEOUT: Duration = Duration::from_secs(6);

const PACE_INTERVAL: Duration = Duration::from_millis(100);
/// How long an operator waits for the archive.
const ARCHIVE_TIMEOUT: Duration = Duration::from_secs(2);

/// Which segments to delete.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Expiry {
    /// No segments.
    Nothing,
    /// Those older than the retention time.
    Old,
    /// The oldest one regardless of age, because the disk is nearly full.
    Forced,
}

/// Why a round of retention failed.
#[derive(Debug, thiserror::Error)]
pub enum ExpireError {
    /// Reading the disk usage or a segment's age failed.
    #[error(transparent)]
    Io(#[from] io::Error),
    #[error(transparent)]
    Purge(#[from] ChangeError),
    #[error("no leader is available, and only the leader can advance the log start")]
    NoLeader,
    #[error("failed to advance the log start: {0}")]
    Advance(String),
    #[error(
        "the expired segments are still being archived, and are deleted after that; `health` reports any failure"
    )]
    Archiving,
}

/// Runs one round of retention for this node's disk. `by_operator` ignores the hour of the day.
///
/// # Errors
/// See [`ExpireError`].
pub async fn expire(node: &Node, by_operator: bool) -> Result<(), ExpireError> {
    let expiry = current_expiry(node, by_operator)?;
    let cause = match expiry {
        Expiry::Forced => DeletionCause::DiskPressure,
        _ if by_operator => DeletionCause::Operator,
        _ => DeletionCause::Age,
    };
    let wanted = match expiry {
        Expiry::Nothing => None,
        _ => expired_bound(node, cause).await?,
    };
    let wanted = wanted.unwrap_or_default();
    let (unpinned, pins) = unpinned_bound(node, wanted)?;
    report_pins(node, pins);
    // An operator's request applies to the whole group, regardless of this node's own copy of the log.
    let (before, cause) = match cause {
        _ if by_operator => (u64::MAX, DeletionCause::Operator),
        // What a partial copy lacks may have expired, and then it need not be copied again.
        _ => (wanted.max(node.group.log.ends().min).0, cause),
    };
    // A node with a full disk may be unable to append the entry with the latest start, so it always asks.
    let is_full = node.group.is_disk_full();
    if before <= node.group.log_start().0 && !is_full {
        return Ok(());
    }
    let response = request_deletion(node, DeletionRequest { before, cause }).await?;
    let start = if is_full { CommitlogOffset(response.log_start) } else { node.group.log_start() };
    log_start::purge(node, start).await?;
    match response.stalled {
        Some(reason)
            if node.group.log.remaining_capacity().is_some()
                && unpinned > node.group.log.ends().min
                && may_drop_ahead(node, unpinned).await =>
        {
            warn!(
                reason,
                "no room to append, and the group cannot commit; dropping segments ahead of the log start"
            );
            Ok(log_start::purge(node, unpinned).await?)
        }
        Some(reason) => Err(ExpireError::Advance(reason)),
        None if expiry == Expiry::Forced
            && unpinned > node.group.log.ends().min.max(start)
            && (node.group.is_own_disk_full() || is_partial_copy(node))
            && shortage::may_drop_alone(node).await =>
        {
            warn!("this disk is full, but others have room; dropping this node's copy of its oldest segment");
            Ok(log_start::purge(node, unpinned).await?)
        }
        None => Ok(()),
    }
}

/// A node that has just installed a snapshot only seems to be one.
fn is_partial_copy(node: &Node) -> bool {
    node.group.lacks_retained_messages() && node.group.is_caught_up()
}

/// Runs retention on a full follower or a partial copy whenever its log grows, until shutdown. The quorum may depend
/// on its disk.
pub async fn keep_pace(node: Arc<Node>, shutdown: watch::Receiver<bool>) {
    let (mut ticks, mut tried_at) = (Ticks::new(node.timer, PACE_INTERVAL, shutdown), CommitlogOffset(0));
    while ticks.next().await {
        let end = node.group.log.ends().appended;
        let is_full_follower = node.group.is_own_disk_full() && !node.group.views.borrow().is_leader();
        if end != tried_at
            && (is_full_follower || is_partial_copy(&node))
            && matches!(current_expiry(&node, false), Ok(Expiry::Forced))
        {
            tried_at = end;
            // The periodic round reports failures.
            let _ = expire(&node, false).await;
        }
    }
}

fn current_expiry(node: &Node, by_operator: bool) -> io::Result<Expiry> {
    let storage = &node.live().storage;
    let is_hour = by_operator
        || backup_hold::has_delayed_deletion(node)
        || storage.delete_when_hours.contains(&local_time::hour(node.now_ms()));
    Ok(expiry(
        used_percent(fullest_space(node)?),
        is_hour,
        storage.disk_used_percent_max,
        storage.clean_forcibly,
    ))
}

/// Whether expired segments are deleted at this moment.
///
/// # Errors
/// If the disk usage cannot be read.
pub fn is_due(node: &Node) -> io::Result<bool> {
    Ok(current_expiry(node, false)? != Expiry::Nothing)
}

/// Whether this node may drop its segments below `bound` while the group cannot commit. The leader keeps promised
/// messages, and the others may drop them only while it does.
async fn may_drop_ahead(node: &Node, bound: CommitlogOffset) -> bool {
    let tables = node.group.tables().clone();
    let keeps_all = node.wants_bucket();
    let promised = tables.topics().filter(|topic| keeps_all || tables.retention(&topic.name).is_promised());
    let queues: Vec<_> = promised.flat_map(|topic| node.group.queues_of(&topic.name)).collect();
    if queues.iter().all(|queue| queue.in_log_below(bound).is_ok_and(|offsets| offsets.is_empty())) {
        return true;
    }
    let profiles = profiles::survey(node).await;
    let leader = node.group.views.borrow().leader.filter(|id| *id != node.group.node_id());
    leader.and_then(|id| profiles.get(&id)).is_some_and(|leader| leader.log_min <= tables.log_start().0)
}

/// Sends `request` to the leader, which may be this node.
async fn request_deletion(node: &Node, request: DeletionRequest) -> Result<DeletionResponse, ExpireError> {
    let failed = |error: &dyn std::fmt::Display| ExpireError::Advance(error.to_string());
    let leader = match locate_leader(&node.group, LEADER_TIMEOUT).await {
        LeaderLocation::Local { .. } => return decide(node, node.group.node_id(), request).await,
        LeaderLocation::Remote(leader) => leader.node,
        LeaderLocation::Unknown => return Err(ExpireError::NoLeader),
    };
    let request = codec::encode(&PeerRequest::DeleteSegments(request)).map_err(|error| failed(&error))?;
    let response = node.group.raft.call_peer(leader, Bytes::from(request), DECISION_TIMEOUT).await;
    match codec::decode(&response.map_err(|error| failed(&error))?).map_err(|error| failed(&error))? {
        PeerResponse::SegmentsDeleted(response) => Ok(response),
        PeerResponse::NotLeader => Err(ExpireError::NoLeader),
        PeerResponse::Failed(reason) => Err(failed(&reason)),
        other => Err(failed(&format!("unexpected response {other:?}"))),
    }
}

/// Answers a follower's request to advance the log start.
pub async fn handle_peer_request(node: &Node, from: NodeId, request: DeletionRequest) -> PeerResponse {
    match decide(node, from, request).await {
        Ok(response) => PeerResponse::SegmentsDeleted(response),
        Err(ExpireError::NoLeader) => PeerResponse::NotLeader,
        Err(error) => PeerResponse::Failed(error.to_string()),
    }
}

/// Advances the log start as far as `request` asks, within the limits of the leader's own clock,
/// configuration and pins.
async fn decide(
    node: &Node,
    from: NodeId,
    request: DeletionRequest,
) -> Result<DeletionResponse, ExpireError> {
    let respond = |stalled| DeletionResponse { log_start: node.group.log_start().0, stalled };
    locate_leader(&node.group, LEADER_TIMEOUT).await;
    let Some(term) = node.group.serving_term() else {
        if !node.group.views.borrow().is_leader() {
            return Err(ExpireError::NoLeader);
        }
        return Ok(respond(Some("a majority has not confirmed the leader".to_owned())));
    };
    let before = CommitlogOffset(request.before);
    let short = match request.cause {
        DeletionCause::DiskPressure => short_majority(node, from, before).await,
        _ => None,
    };
    node.services.archiver.leader.lock().is_expiry_requested |= request.cause == DeletionCause::Operator;
    if short.is_some() {
        return Ok(respond(node.services.archiver.leader.lock().stalled.clone()));
    }
    let (cause, allowed) = match request.cause {
        // One segment at a time, since a partial copy asks for more than the group needs to delete.
        _ if short.is_some() => (request.cause, next_forced_start(node)),
        DeletionCause::Operator => (request.cause, expired_bound(node, request.cause).await?),
        _ => {
            let expired = expired_bound(node, DeletionCause::Age).await?;
            let needed = needed_by_learners(node).filter(|_| !node.group.is_disk_full());
            (DeletionCause::Age, expired.map(|expired| needed.map_or(expired, |needed| needed.min(expired))))
        }
    };
    let wanted = allowed.unwrap_or_default().min(before);
    let start = match unpinned_bound(node, wanted)? {
        (start, _) if cause == DeletionCause::DiskPressure => start,
        (start, _) => backup_hold::group_limit(node, start).await,
    };
    if start <= node.group.log_start() {
        return Ok(respond(None));
    }
    let reason = match cause {
        DeletionCause::Age => "they are older than fileReservedTime".to_owned(),
        DeletionCause::Operator => format!("deleteExpiredCommitLog was run at {}", node_name(from)),
        DeletionCause::DiskPressure => shortage::describe_short(short.unwrap_or_default()),
    };
    let (tables, log_ms) = (node.group.tables().clone(), node.log_retention_ms());
    if tables.topics().any(|topic| tables.retention(&topic.name).outlives(log_ms)) {
        node.services.archiver.leader.lock().expired_below = Some((start, reason, log_ms));
        if cause == DeletionCause::Operator {
            let mut views = node.group.raft.views();
            let deleted = async { while node.group.log_start() < start && views.changed().await.is_ok() {} };
            tokio::time::timeout(ARCHIVE_TIMEOUT, deleted).await.map_err(|_| ExpireError::Archiving)?;
        }
        return Ok(respond(node.services.archiver.leader.lock().stalled.clone()));
    }
    if let Err(error) = log_start::commit(node, term, start).await {
        return Ok(respond(Some(error.to_string())));
    }
    record_deletion(node, from, start, &reason, 0);
    Ok(respond(None))
}

/// Reports that the log now starts at `start`, as `from` requested.
pub fn record_deletion(node: &Node, from: NodeId, start: CommitlogOffset, reason: &str, archived_bytes: u64) {
    info!(log_start = start.0, archived_bytes, reason, "advanced the log start");
    let text = format!("deleted the segments below commitlog offset {} on all nodes: {reason}", start.0);
    let fields =
        json!({"logStart": start.0, "requestedBy": node_name(from), "archivedBytes": archived_bytes});
    node.events.record("retention", text, fields);
}

/// The end of the group's oldest segment, unless that is one of the last [`SEGMENTS_MIN`].
fn next_forced_start(node: &Node) -> Option<CommitlogOffset> {
    let (segment_bytes, appended) = (node.group.log.segment_bytes(), node.group.log.ends().appended.0);
    let next = (node.group.log_start().0 / segment_bytes + 1) * segment_bytes;
    (next + (SEGMENTS_MIN as u64 - 1) * segment_bytes < appended).then_some(CommitlogOffset(next))
}

pub fn has_deletable_segment(node: &Node) -> bool {
    next_forced_start(node).is_some()
}

/// The start that deletes the oldest segment, if there is one to delete. It is lower while pending messages pin that
/// segment, and they are then relocated.
///
/// # Errors
/// If a queue cannot be read.
pub fn forced_bound(node: &Node) -> io::Result<Option<CommitlogOffset>> {
    let Some(next) = next_forced_start(node) else { return Ok(None) };
    node.group.reserve.need_start(next);
    Ok(Some(unpinned_bound(node, next)?.0))
}

/// Records that `from` needs the segments below `before` dropped. Returns the voters that are short of space, if the
/// whole group must delete for them.
async fn short_majority(node: &Node, from: NodeId, before: CommitlogOffset) -> Option<Vec<NodeId>> {
    // A new machine whose disk is too small must not cost the group its messages.
    let is_voter = node.group.views.borrow().voters.contains(&from);
    if !is_voter || !node.live().storage.clean_forcibly {
        return None;
    }
    node.services.profiles.lock().short_at.insert(from, node.monotonic());
    // Pending messages must be relocated even if only that node drops the segments.
    let before = before.min(node.group.applied_end());
    node.group.reserve.need_start(before);
    node.group.reserve.want_start(before);
    shortage::short_majority(node, &profiles::survey(node).await)
}

/// The first offset that a learner has yet to copy. Deleting it would force that learner to start over.
pub fn needed_by_learners(node: &Node) -> Option<CommitlogOffset> {
    let index = copied_by_learners(&node.group.views.borrow())?;
    Some(node.group.log.position(index).ok().flatten().map(|position| position.offset).unwrap_or_default())
}

/// The last log index that all learners have. One that is down or unfit is ignored.
fn copied_by_learners(view: &View) -> Option<u64> {
    let is_copying = |peer: &&PeerView| {
        !view.voters.contains(&peer.id)
            && view.members.contains_key(&peer.id)
            && peer.health.as_ref().is_some_and(|health| health.unfit.is_none())
    };
    view.peers.iter().filter(is_copying).map(|peer| peer.matched_index.unwrap_or(0)).min()
}

/// The offset below which this node's segments may be deleted for `cause`, ignoring pins.
async fn expired_bound(node: &Node, cause: DeletionCause) -> io::Result<Option<CommitlogOffset>> {
    let expiry = match cause {
        DeletionCause::DiskPressure => Expiry::Forced,
        // An operator who requests deletion is assumed to have checked the clock.
        DeletionCause::Age if node.clock_jumped_ms.load(Ordering::Relaxed) != 0 => return Ok(None),
        DeletionCause::Age | DeletionCause::Operator => Expiry::Old,
    };
    let (log, now_ms) = (node.group.log.clone(), node.now_ms());
    let old_before_ms = now_ms.saturating_sub(node.log_retention_ms());
    // This may read a lot of data from disk.
    let bound =
        move || Ok(purge_bound(expiry, &log.segments(), |segment| age(&log, segment, old_before_ms, now_ms)));
    node.platform.tasks.spawn_blocking(bound).await
}

/// Lowers `wanted` to the last segment boundary below which nothing is pinned. Also returns the pins.
///
/// # Errors
/// If a queue cannot be read.
pub fn unpinned_bound(
    node: &Node,
    wanted: CommitlogOffset,
) -> io::Result<(CommitlogOffset, Vec<RetentionPin>)> {
    // The pins of unapplied entries are not known yet.
    let wanted = wanted.min(node.group.applied_end());
    if wanted.0 == 0 {
        return Ok((wanted, Vec::new()));
    }
    let pins = pins_below(node, wanted)?;
    let bound = pins.iter().map(|pin| pin.from).fold(wanted, CommitlogOffset::min);
    let bound = timer::relocate::purge_bound(node, bound)?;
    Ok((CommitlogOffset(bound.0 - bound.0 % node.group.log.segment_bytes()), pins))
}

/// Records the pins for the alarms, and logs when pinning starts or ends.
fn report_pins(node: &Node, pins: Vec<RetentionPin>) {
    let current: Vec<String> = pins.into_iter().map(|pin| pin.description).collect();
    let mut before = node.group.retention_pins.lock();
    match (before.is_empty(), current.is_empty()) {
        (true, false) => warn!("old segments are kept for {}", current.join("; ")),
        (false, true) => info!("pending messages no longer pin any old segment"),
        _ => {}
    }
    *before = current;
}

fn expiry(used_percent: u64, is_hour: bool, used_percent_max: u64, clean_forcibly: bool) -> Expiry {
    if used_percent > SHORT_PERCENT && clean_forcibly {
        Expiry::Forced
    } else if is_hour || used_percent > used_percent_max {
        Expiry::Old
    } else {
        Expiry::Nothing
    }
}

/// A segment's age relative to the retention time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Age {
    /// Its last message has expired, by both the store time and this node's file time.
    Old,
    /// It has a recent message, or its age cannot be read.
    Young,
    /// It has no messages, and counts as being as old as the next segment.
    Empty,
}

/// Returns the offset below which segments may be deleted. The last [`SEGMENTS_MIN`] are always kept, and an
/// empty segment is deleted only along with an expired one after it.
fn purge_bound(
    expiry: Expiry,
    segments: &[SegmentInfo],
    age: impl Fn(&SegmentInfo) -> Age,
) -> Option<CommitlogOffset> {
    let removable = segments.get(..segments.len().saturating_sub(SEGMENTS_MIN))?;
    let count = match expiry {
        Expiry::Nothing => 0,
        Expiry::Old => {
            let ages = removable.iter().map(age).take_while(|age| *age != Age::Young);
            ages.enumerate().filter(|(_, age)| *age == Age::Old).last().map_or(0, |(index, _)| index + 1)
        }
        Expiry::Forced => removable.len().min(1),
    };
    if count == 0 { None } else { Some(segments[count].base) }
}

fn age(log: &LogReader, segment: &SegmentInfo, old_before_ms: u64, now_ms: u64) -> Age {
    // Check the file time too: a leader whose clock is behind stores messages that look old immediately.
    let is_recently_written = log.modified_ms(segment).is_none_or(|ms| ms >= old_before_ms || ms > now_ms);
    match log.last_stored_ms(segment) {
        Ok(Some(_)) if is_recently_written => Age::Young,
        Ok(Some(stored_ms)) if stored_ms < old_before_ms && stored_ms <= now_ms => Age::Old,
        Ok(Some(_)) => Age::Young,
        Ok(None) => Age::Empty,
        Err(error) => {
            warn!(segment = segment.base.0, %error, "failed to read a segment's age; keeping it");
            Age::Young
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn segments_expire_at_the_configured_hour_or_under_disk_pressure() {
        assert_eq!(expiry(10, false, 75, true), Expiry::Nothing);
        assert_eq!(expiry(10, true, 75, true), Expiry::Old);
        assert_eq!(expiry(76, false, 75, true), Expiry::Old);
        assert_eq!(expiry(86, false, 75, true), Expiry::Forced);
        assert_eq!(expiry(86, false, 75, false), Expiry::Old);
    }

    #[test]
    fn only_a_learner_that_can_copy_holds_segments_back() {
        let copied = |id, unfit: Option<Option<&str>>| {
            let health =
                unfit.map(|unfit| raft::PeerHealth { is_caught_up: false, unfit: unfit.map(Into::into) });
            let mut view = View::default();
            view.peers = vec![PeerView { id, health, matched_index: Some(7), ..PeerView::default() }];
            (view.voters, view.members) =
                (vec![1, 2], [1, 2, 8].map(|id| (id, raft::Member::default())).into());
            copied_by_learners(&view)
        };
        assert_eq!(copied(8, Some(None)), Some(7));
        assert_eq!([copied(2, Some(None)), copied(8, None), copied(8, Some(Some("disk full")))], [None; 3]);
    }

    #[test]
    fn segment_expires_only_if_known_to_be_old() {
        use Age::{Empty, Old, Young};
        let segment = |n: usize| {
            let point = store::LogPoint { term: 1, log_index: n as u64 };
            let base = CommitlogOffset(n as u64 * 100);
            SegmentInfo { base, first: point, last: point, end: base.plus(100), is_sealed: true }
        };
        let kept_from = |expiry, ages: &[Age]| {
            let segments: Vec<_> = (0..ages.len() + SEGMENTS_MIN).map(segment).collect();
            purge_bound(expiry, &segments, |segment| ages[(segment.base.0 / 100) as usize])
                .map_or(0, |bound| bound.0 / 100)
        };
        assert_eq!(kept_from(Expiry::Old, &[Old, Old, Young, Old]), 2);
        assert_eq!(kept_from(Expiry::Old, &[Young, Old]), 0);
        assert_eq!(kept_from(Expiry::Old, &[Empty, Empty]), 0, "recent messages may follow them");
        assert_eq!(kept_from(Expiry::Old, &[Empty, Old, Empty, Young]), 2);
        assert_eq!(kept_from(Expiry::Old, &[]), 0);
        assert_eq!(kept_from(Expiry::Forced, &[Young, Young]), 1);
        assert_eq!(kept_from(Expiry::Nothing, &[Old]), 0);
    }
}
