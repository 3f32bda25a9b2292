//! The observer task, which turns openraft's metrics and this crate's own state into [`View`]s.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use openraft::async_runtime::watch::WatchReceiver;
use openraft::{RaftMetrics, ServerState};
use platform::mutants::is_active;
use platform::watch;
use store::{LogReader, codec};
use tokio::time::{Instant, sleep, sleep_until};
use tracing::info;

use crate::caught_up::Freshness;
use crate::election::dead_leader::DeadLeaderDetector;
use crate::log::blockers::Blockers;
use crate::membership::fence::Fence;
use crate::membership::identity::DirectoryState;
use crate::membership::level::FeatureLevel;
use crate::membership::member::Member;
use crate::network::{Alarm, Network};
use crate::state::state_machine::{Halted, RaftHandle};
use crate::timestamp::Timestamp;
use crate::types::TypeConfig;
use crate::view::{PeerView, Role, Serving, View};
use crate::view_changes::{PROGRESS_INTERVAL, STABLE_AFTER, ViewChanges};
use crate::warnings::Warnings;
use crate::{NodeId, node_name};

/// Minimum interval after a view that woke the subscribers. Changes within it are coalesced.
const MIN_INTERVAL: Duration = Duration::from_millis(1);

/// A peer is reported as unreachable once connections have failed for this long, which is longer than a
/// restart takes.
const UNREACHABLE_AFTER: Duration = Duration::from_secs(2);

/// Detects steady load, in which only the log indexes change. A view is then built only once per
/// [`PROGRESS_INTERVAL`].
#[derive(Default)]
struct SteadyLoadDetector {
    /// Term, leader and readiness.
    state: (u64, Option<NodeId>, bool),
    applied_index: u64,
    /// The monotonic time at which the applied index last changed.
    applied_at: Duration,
    steady_since: Duration,
}

impl SteadyLoadDetector {
    /// Records a view, and returns whether the load is steady.
    fn update(&mut self, view: &View, now: Duration) -> bool {
        if std::mem::replace(&mut self.applied_index, view.applied_index) != view.applied_index {
            self.applied_at = now;
        }
        let state = (view.term, view.leader, view.is_ready());
        let has_changed = std::mem::replace(&mut self.state, state) != state;
        if has_changed || now.saturating_sub(self.applied_at) >= PROGRESS_INTERVAL {
            self.steady_since = now;
        }
        now.saturating_sub(self.steady_since) >= STABLE_AFTER
    }
}

/// The task that publishes views.
pub(crate) struct Observer {
    pub(crate) node: NodeId,
    pub(crate) group: String,
    pub(crate) network: Arc<Network>,
    /// A leader is not ready if no majority has acknowledged it for this long.
    pub(crate) lease: Duration,
    /// A lease expires without any event, so the view is also refreshed at this interval.
    pub(crate) tick: Duration,
    pub(crate) views: watch::Sender<View>,
    /// The readiness that was last published. It can expire while the view stays the same.
    pub(crate) was_ready: bool,
    pub(crate) changes: ViewChanges,
    /// Where and why applying stopped, if it has.
    pub(crate) halted: watch::Receiver<Option<Halted>>,
    pub(crate) warnings: Warnings,
    pub(crate) level: FeatureLevel,
    pub(crate) blockers: Blockers,
    pub(crate) dead_leader_detector: Arc<DeadLeaderDetector>,
    pub(crate) log: LogReader,
}

impl Observer {
    /// Publishes views until openraft stops. The last view carries the reason.
    pub(crate) async fn run(mut self, raft: RaftHandle) {
        let (mut metrics, mut roles) = (raft.metrics(), raft.server_metrics());
        drop(raft);
        let mut steady_load = SteadyLoadDetector::default();
        loop {
            drop(roles.borrow_and_update());
            let view = self.view(&metrics.borrow_and_update());
            let now = self.network.platform.clock.monotonic();
            let is_steady = steady_load.update(&view, now);
            let stopped = view.fatal.is_some();
            let refresh_in = self.network.update_ticker(&view, self.tick).unwrap_or(self.tick);
            let throttled_until = self.publish(view).then(|| Instant::now() + MIN_INTERVAL);
            let refresh_in = self.changes.progress_due_in(now).map_or(refresh_in, |due| due.min(refresh_in));
            if stopped {
                return;
            }
            if is_steady {
                tokio::select! {
                    biased;
                    _ = roles.changed() => steady_load = SteadyLoadDetector::default(),
                    () = self.network.view_invalidated() => steady_load = SteadyLoadDetector::default(),
                    () = sleep(PROGRESS_INTERVAL.min(refresh_in)) => {}
                }
                continue;
            }
            tokio::select! {
                biased;
                changed = metrics.changed() => if changed.is_err() {
                    // A panic in openraft's core drops the sender without a final update.
                    let mut view = self.view(&metrics.borrow_and_update());
                    let reason = view.fatal.take().unwrap_or_else(|| "Raft stopped unexpectedly".into());
                    view.fail(reason);
                    self.publish(view);
                    return;
                },
                () = self.network.view_invalidated() => {}
                () = sleep(refresh_in) => {}
            }
            if let Some(until) = throttled_until.filter(|until| Instant::now() < *until) {
                sleep_until(until).await;
            }
        }
    }

    /// Publishes the current state immediately.
    pub(crate) fn publish_now(&mut self, raft: &RaftHandle) {
        self.publish(self.view(&raft.metrics().borrow_watched()));
    }

    /// Replaces the view, and returns whether that woke the subscribers.
    fn publish(&mut self, view: View) -> bool {
        let is_ready = view.is_ready();
        let flipped = std::mem::replace(&mut self.was_ready, is_ready) != is_ready;
        if flipped {
            info!(group = %self.group, node = node_name(self.node), term = view.term, ready = is_ready, "readiness changed");
        }
        self.log_changes(&self.views.borrow(), &view);
        let now = self.network.platform.clock.monotonic();
        self.views.send_if_modified(|current| {
            let mut before = std::mem::replace(current, view);
            // Keep the first fatal error.
            if let Some(fatal) = before.fatal.take() {
                current.fail(fatal);
            }
            self.changes.should_wake(before, current, self.tick, now) || flipped
        })
    }

    fn log_changes(&self, before: &View, after: &View) {
        let (group, node) = (&self.group, node_name(self.node));
        if before.role != after.role || (before.term != after.term && after.role == Role::Leader) {
            info!(%group, node, term = after.term, role = ?after.role, leader = after.leader.map(node_name), "role changed");
        } else if before.leader != after.leader {
            info!(%group, node, term = after.term, leader = after.leader.map(node_name), "leader changed");
        }
    }

    fn view(&self, metrics: &RaftMetrics<TypeConfig>) -> View {
        let index = |id: &Option<crate::types::LogId>| id.map_or(0, |id| id.index);
        let role = match metrics.state {
            ServerState::Leader => Role::Leader,
            ServerState::Candidate => Role::Candidate,
            ServerState::Follower => Role::Follower,
            ServerState::Learner | ServerState::Shutdown => Role::Learner,
        };
        let voters: Vec<NodeId> = metrics.membership_config.voter_ids().collect();
        let applied_own_term =
            metrics.last_applied.is_some_and(|applied| applied.leader_id.term == metrics.current_term);
        // openraft reports the leader from its stored vote, even if that leader is long gone.
        let silence_max = 2 * self.lease;
        let leader_gone = match role {
            Role::Leader => None,
            _ => self.dead_leader_detector.death_reason(metrics.current_term),
        };
        let leader = metrics.current_leader.filter(|leader| match role {
            Role::Leader => *leader == self.node,
            _ => {
                leader_gone.is_none()
                    && self.network.heard_from_leader_within(*leader, metrics.current_term, silence_max)
            }
        });
        let warnings = self.warnings.get();
        let stopped = metrics.running_state.as_ref().err().map(ToString::to_string);
        let fatal = stopped.or_else(|| self.log.failure());
        let halted = self.halted.borrow().clone();
        let is_leader = role == Role::Leader && metrics.current_leader == Some(self.node);
        let blocked_reason = self.blockers.describe();
        let is_closed = self.network.fence() == Fence::Closed;
        let configs = metrics.membership_config.membership().get_joint_config();
        let acked_at = self.network.quorum_acked_at(metrics.current_term, configs);
        // openraft may count a request that got no response; see `quorum_acked_at`.
        let quorum_acked = acked_at.zip(metrics.last_quorum_acked).map(|(acked_at, acked)| {
            let instant = acked.into_inner().min(acked_at.instant);
            Timestamp { instant, ..acked_at }
        });
        let is_connected = || configs.iter().all(|voters| self.network.is_connected_to_majority(voters));
        let serving = match quorum_acked {
            _ if !is_leader
                || !(applied_own_term || is_active("serves-too-early"))
                || is_closed
                || blocked_reason.is_some()
                || halted.is_some()
                || fatal.is_some() =>
            {
                Serving::No
            }
            _ if voters == [self.node] => Serving::Alone,
            Some(quorum_acked) if !is_connected() => {
                Serving::Disconnected { quorum_acked, clocks: self.network.clocks() }
            }
            Some(quorum_acked) => Serving::Since {
                quorum_acked,
                lease: self.lease,
                transfer_offer: self.network.transfer_offer.clone(),
                clocks: self.network.clocks(),
            },
            None => Serving::No,
        };
        // openraft counts the entries that a halted node skipped as applied.
        let applied_index =
            halted.as_ref().map_or_else(|| index(&metrics.last_applied), |halted| halted.applied_index);
        let group_feature_level = self.level.group();
        let awaits_level = group_feature_level < codec::LEVEL_MIN;
        let lease_start = quorum_acked.filter(|_| matches!(serving, Serving::Since { .. }) && !awaits_level);
        let freshness = self.network.catch_up().advance(applied_index, lease_start);
        let mut view = View {
            removed: self.exclusion(freshness.as_ref()),
            roster: self.network.roster(),
            change_waits_for: warnings.change_waits_for.filter(|_| is_leader),
            is_waiting_to_be_added: self.network.is_waiting_to_be_added(),
            freshness,
            applied_index,
            term: metrics.current_term,
            role,
            leader,
            leader_gone,
            serving,
            last_log_index: metrics.last_log_index.unwrap_or(0),
            commit_index: index(&metrics.local_committed),
            known_commit_index: index(&metrics.local_committed.max(metrics.cluster_committed)),
            purged_index: index(&metrics.purged),
            peers: self.peers(metrics),
            voters,
            fenced: self.network.is_fenced(),
            forced_joins: self.network.forced_joins(),
            halted: halted.map(|halted| halted.reason),
            blocked_reason,
            checkpoint_error: warnings.checkpoint,
            group_id: self.network.group_id(),
            alarms: self.network.alarms(),
            configuration_differs: warnings.configuration,
            feature_level: codec::feature_level(),
            group_feature_level,
            is_level_held: self.level.is_held(),
            members: self.members(metrics),
            fatal,
        };
        // Only a leader of an older build confirms a state below that level.
        if awaits_level && view.is_fresh() {
            view.alarms.push(format!(
                "this node serves no clients, because the leader keeps the group at feature level {group_feature_level} and \
                 this build needs {}. Run `trireme admin transferLeader --to {}`, which keeps any hold. Or remove \
                 holdFeatureLevel from the leader's file, and run `trireme admin upgrade finalize`",
                codec::LEVEL_MIN,
                node_name(self.node)
            ));
        }
        view
    }

    /// Why the group refuses this node. A peer's word counts only if no leader has contradicted it lately.
    fn exclusion(&self, freshness: Option<&Freshness>) -> Option<String> {
        let is_served = freshness.is_some_and(Freshness::is_recent);
        self.network.own_exclusion().or_else(|| self.network.reported_exclusion().filter(|_| !is_served))
    }

    /// A directory that is being filled replays addresses of the past, which may even be another group's. They
    /// are left out, so that no tool follows them.
    fn members(&self, metrics: &RaftMetrics<TypeConfig>) -> BTreeMap<NodeId, Member> {
        let is_current = self.network.directory_state() != DirectoryState::New;
        let members = metrics.membership_config.nodes();
        members
            .map(|(id, member)| (*id, if is_current { member.clone() } else { Member::default() }))
            .collect()
    }

    fn peers(&self, metrics: &RaftMetrics<TypeConfig>) -> Vec<PeerView> {
        let matched = |id| metrics.replication.as_ref()?.get(&id)?.as_ref().map(|id| id.index);
        let now = self.network.platform.clock.monotonic();
        let peers = self.network.peers().into_iter().map(|peer| PeerView {
            id: peer.id,
            addr: peer.addr(),
            unreachable: peer.unreachable(now, UNREACHABLE_AFTER),
            matched_index: matched(peer.id),
            last_contact_ms: self.network.contact_age_ms(&peer),
            health: peer.health.lock().clone(),
            has_group: peer.has_group.load(Ordering::Relaxed),
            has_lost_log: peer.has_lost_log.load(Ordering::Relaxed),
            is_mismatched: self.network.has_alarm(Alarm::Peer(peer.id)),
            metadata: peer.metadata().unwrap_or_default(),
            feature_level: peer.feature_level(),
        });
        peers.collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn views_wait_only_under_steady_load() {
        let mut steady_load = SteadyLoadDetector::default();
        let mut update = |term, applied_index, ms| {
            steady_load.update(&View { term, applied_index, ..View::default() }, Duration::from_millis(ms))
        };
        assert_eq!((0..1_000).find(|ms| update(1, *ms, *ms)), Some(500));
        assert!(!update(1, 500, 520), "the load has ended");
        assert_eq!((521..2_000).find(|ms| update(1, *ms, *ms)), Some(1_020));
        assert!(!update(2, 1_021, 1_021), "a new term");
    }
}
