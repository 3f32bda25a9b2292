//! Records fork points in the log, so that they outlast failovers and restarts.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::Ordering::{Acquire, Release};
use std::time::Duration;

use platform::watch;
use protocol::command::route::RegisterBroker;
use tracing::{debug, info};

use crate::config::live::FORK_POINTS;
use crate::node::Node;
use crate::node::notice::{self, NOTICES_SINCE, Notice};
use crate::node::services::takeover::ForkPoint;
use crate::node::ticks::Ticks;
use crate::state::Change;

const POLL_INTERVAL: Duration = Duration::from_millis(200);
const PRUNE_INTERVAL: Duration = Duration::from_secs(60);
const RECORDED_MAX: usize = 8;
const VERIFICATIONS_PER_NOTICE: usize = 500;
const HOUR_MS: u64 = 3_600_000;
/// A topic may keep its messages for longer than the log does, so a short `fileReservedTime` does not shorten the guard.
const LIFETIME_HOURS_MIN: u64 = 72;

/// The recorded fork points that have not expired. A consumer that stays away for longer loses messages to retention too.
fn unexpired(node: &Node) -> Vec<ForkPoint> {
    let lifetime_ms = node.live().storage.file_reserved_hours.max(LIFETIME_HOURS_MIN) * HOUR_MS;
    let mut points = ForkPoint::recorded(node.group.tables().properties());
    points.retain(|point| node.now_ms() < point.recorded_ms.saturating_add(lifetime_ms));
    points
}

/// The fork points that apply now, including those that this node can neither rule out nor find in the log.
pub(super) fn current(node: &Node) -> Vec<ForkPoint> {
    assuming(node, is_takeover_unknown(node))
}

fn assuming(node: &Node, is_takeover: bool) -> Vec<ForkPoint> {
    let state = &node.services.takeover;
    // Each flag is cleared after the log has changed, so they are read first.
    let is_takeover = is_takeover || state.is_pending.load(Acquire);
    let opened_at = node.group.log.opened_at().0;
    let is_restart = !state.is_start_recorded.load(Acquire);
    let point = |commitlog_offset, is_takeover| ForkPoint {
        commitlog_offset,
        is_takeover,
        recorded_ms: node.now_ms(),
        served_groups: BTreeSet::new(),
    };
    let mut points = unexpired(node);
    let is_listed = points.iter().any(|point| !point.is_takeover && point.commitlog_offset == opened_at);
    points.extend((is_restart && !is_listed).then(|| point(opened_at, false)));
    points.extend(is_takeover.then(|| point(node.group.log.ends().appended.0, true)));
    points
}

/// Whether neither a name server nor a peer has said if another group has had the name.
pub(super) fn is_takeover_unknown(node: &Node) -> bool {
    !node.registrar.knows_predecessor() && !node.services.takeover.is_start_recorded.load(Acquire)
}

/// Handles a name server's report of a takeover, which it repeats for a while.
pub fn report_takeover(node: &Node) {
    if !is_takeover_recorded(node) {
        node.services.takeover.begin();
    }
}

fn is_takeover_recorded(node: &Node) -> bool {
    let since_ms = node.now_ms().saturating_sub(RegisterBroker::TAKEOVER_PERIOD.as_millis() as u64);
    node.services.takeover.is_start_recorded.load(Acquire)
        && unexpired(node).iter().any(|point| point.is_takeover && point.recorded_ms >= since_ms)
}

/// The response to [`Notice::ForkPoints`]: the recorded ones, if they account for this node's start. The peer then
/// also gets the verified consumers.
pub fn for_peer(node: &Node) -> Option<Vec<ForkPoint>> {
    let is_complete = node.services.takeover.is_start_recorded.load(Acquire);
    if is_complete {
        node.services.takeover.consumers.lock().announce_all();
        node.services.takeover.has_announcement.notify_one();
    }
    is_complete.then(|| ForkPoint::recorded(node.group.tables().properties()))
}

/// Keeps the log and the peers up to date until shutdown.
pub async fn run(node: Arc<Node>, shutdown: watch::Receiver<bool>) {
    let (mut ticks, state) = (Ticks::new(node.timer, POLL_INTERVAL, shutdown), &node.services.takeover);
    let (mut views, mut prune_at) = (node.group.raft.views(), node.monotonic() + PRUNE_INTERVAL);
    loop {
        // The first leader may not last, and only its log shows where the group's ended.
        let standing = |view: &raft::View| (view.is_caught_up(), view.is_ready());
        let (before, is_starting) = (standing(&views.borrow()), !state.is_start_recorded.load(Acquire));
        tokio::select! {
            biased;
            is_running = ticks.next() => if !is_running { return },
            true = async { views.wait_for(|view| standing(view) != before).await.is_ok() }, if is_starting => {}
            () = state.has_announcement.notified() => {}
        }
        if !node.group.is_caught_up() {
            continue;
        }
        update_log(&node).await;
        if !state.is_active() {
            state.forget();
        } else if node.monotonic() >= prune_at {
            prune_at = node.monotonic() + PRUNE_INTERVAL;
            let tables = node.group.tables().clone();
            state
                .consumers
                .lock()
                .retain(|group, topic| tables.group(group).is_some() && tables.topic(topic).is_some());
        }
        let verified = state.consumers.lock().take_announcement();
        for part in verified.chunks(VERIFICATIONS_PER_NOTICE) {
            notice::broadcast(&node.group.raft, &Notice::Verified(part.to_vec())).await;
        }
    }
}

/// Records what the log lacks if this node leads, and notes what it has.
async fn update_log(node: &Node) {
    let state = &node.services.takeover;
    let is_full_restart = !state.is_start_recorded.load(Acquire) && ask_peers(node).await;
    if is_takeover_recorded(node) {
        state.is_idle.store(false, Release);
        state.is_pending.store(false, Release);
    }
    let is_late_takeover = state.is_start_recorded.load(Acquire) && state.is_pending.load(Acquire);
    if (is_full_restart || is_late_takeover) && node.group.is_ready() {
        record(node).await;
    }
    let mut points = unexpired(node);
    state.is_idle.store(state.is_start_recorded.load(Acquire) && points.is_empty(), Release);
    let add_served = |latest: &mut ForkPoint| latest.add_served(&state.consumers.lock().served_groups);
    if node.group.is_ready() && points.last_mut().is_some_and(add_served) {
        store(node, &points).await;
    }
}

/// Accounts for this node's start if a peer can. Returns whether a majority, and everyone who responds, has just started.
async fn ask_peers(node: &Node) -> bool {
    let view = node.group.raft.view();
    let responses: Vec<Option<Vec<ForkPoint>>> = notice::ask_all(&node.group.raft, &Notice::ForkPoints).await;
    let applied = Some(ForkPoint::recorded(node.group.tables().properties()));
    // An older build serves consumers without verifying them.
    let has_older_peer = view
        .peers
        .iter()
        .any(|peer| peer.last_contact_ms.is_some() && (1..NOTICES_SINCE).contains(&peer.feature_level));
    if has_older_peer || responses.contains(&applied) {
        node.services.takeover.is_start_recorded.store(true, Release);
        return false;
    }
    responses.len() >= view.voters.len() / 2 && responses.iter().all(Option::is_none)
}

async fn record(node: &Node) {
    // A restart must be recorded even while the name servers are down.
    let is_final = !is_takeover_unknown(node) || node.services.takeover.is_pending.load(Acquire);
    let mut points = assuming(node, false);
    while points.len() > RECORDED_MAX {
        // The oldest one covers the consumers that have been away longest.
        let dropped = points.iter().skip(1).position(|point| !point.is_takeover).unwrap_or(0);
        points.remove(1 + dropped);
    }
    if let Some(latest) = points.last().filter(|_| points != unexpired(node)) {
        if !store(node, &points).await {
            return;
        }
        if latest.is_takeover {
            let text = "this group was restored or has replaced another; running consumers go back to their stored offsets";
            info!("{text}");
            node.events.record("takeover", text.to_owned(), serde_json::json!({}));
        }
    }
    node.services.takeover.is_start_recorded.fetch_or(is_final, Release);
}

/// Returns whether the points were committed.
async fn store(node: &Node, points: &[ForkPoint]) -> bool {
    let properties = [(FORK_POINTS.to_owned(), serde_json::json!(points).to_string())].into();
    let result = node.group.submit(Change::SetProperties { properties, now_ms: node.now_ms() }).await;
    result.inspect_err(|error| debug!(%error, "failed to record the fork points; retrying")).is_ok()
}
