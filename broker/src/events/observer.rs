//! Turns changes of the node's state into events, each reported once with its cause, and computes the current
//! alarms.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use platform::watch;
use raft::{NodeId, View};
use serde_json::{Value, json};
use tracing::{error, info, warn};
use web::views::Change;

use super::failover::{self, FailoverTimer};
use crate::archive;
use crate::housekeeping::{drain, own_file, profiles, shortage};
use crate::node::Node;
use crate::node::events::peers::{self, Outage};
use crate::node::leader::role_name;
use crate::node::standing::{self, Standing};
use raft::node_name;

/// How often to check conditions that have no change notification.
const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// A leader has lost its quorum after this long without a response from a majority.
const QUORUM_SILENT_MS: u64 = 1_000;

/// An event's kind, message and structured fields.
type EventDraft = (&'static str, String, Value);

/// Observes the node until shutdown.
pub(crate) async fn run(node: Arc<Node>, mut shutdown: watch::Receiver<bool>) {
    let mut views = node.group.raft.views();
    let (mut before, mut was_ready) = (View::default(), false);
    let mut failover_timer = FailoverTimer::default();
    let (mut conditions, mut was_caught_up) = (Conditions::default(), false);
    loop {
        let view = views.borrow_and_update().clone();
        let is_ready = view.is_ready();
        for (kind, text, fields) in changes(&before, &view) {
            node.events.record(kind, text, fields);
        }
        if was_ready != is_ready {
            let text = if is_ready { "ready to serve as leader" } else { "no longer serving as leader" };
            node.events.record("ready", text, json!({"term": view.term, "ready": is_ready}));
        }
        if view.is_leader() && !(before.is_leader() && before.term == view.term) {
            node.stats.elections_won.fetch_add(1, Ordering::Relaxed);
        }
        let ready = [was_ready, is_ready];
        if let Some(takeover) =
            failover_timer.observe(node.group.node_id(), &before, &view, ready, node.monotonic())
        {
            platform::spawn(failover::report(Arc::clone(&node), view.term, takeover));
        }
        check_peers(&node, &view);
        was_caught_up = report_catch_up(&node, &view, was_caught_up);
        conditions.check(&node, &view);
        (before, was_ready) = (view, is_ready);
        tokio::select! {
            biased;
            changed = views.changed() => if changed.is_err() { return },
            () = node.timer.tick(POLL_INTERVAL) => {}
            _ = shutdown.wait_for(|stop| *stop) => return,
        }
    }
}

/// Reports that the node has caught up or fallen behind, and returns whether it is caught up.
fn report_catch_up(node: &Node, view: &View, was_caught_up: bool) -> bool {
    let behind = view.behind_reason();
    let text = match &behind {
        Some(reason) if was_caught_up => {
            warn!(group = node.group.name(), reason, "not caught up; rejecting clients");
            format!("not caught up, so not serving clients: {reason}")
        }
        None if !was_caught_up => {
            info!(group = node.group.name(), "caught up; serving clients");
            "caught up".to_owned()
        }
        _ => return was_caught_up,
    };
    node.events.record("catch-up", text, json!({"caughtUp": behind.is_none()}));
    behind.is_none()
}

/// Returns an event for each difference between two views.
fn changes(before: &View, after: &View) -> Vec<EventDraft> {
    let mut events: Vec<EventDraft> = Vec::new();
    let mut emit = |kind, text: String, fields| events.push((kind, text, fields));
    if before.term != after.term {
        emit("term", format!("term {}", after.term), json!({"term": after.term}));
    }
    if before.role != after.role {
        let role = role_name(after.role);
        emit(
            "role",
            format!("became {role} in term {}", after.term),
            json!({"term": after.term, "role": role}),
        );
    }
    if before.leader != after.leader {
        let leader = after.leader.map(node_name);
        let text = match &leader {
            Some(leader) => format!("{leader} leads in term {}", after.term),
            None => no_leader(after),
        };
        emit("leader", text, json!({"term": after.term, "leader": leader}));
    }
    if before.fenced != after.fenced {
        let text = if after.fenced {
            "fenced: may have lost entries, and cannot vote until it has caught up"
        } else {
            "no longer fenced: caught up and voting"
        };
        emit("fence", text.to_owned(), json!({"fenced": after.fenced}));
    }
    if after.last_log_index < before.last_log_index {
        let (from, to) = (before.last_log_index, after.last_log_index);
        emit(
            "truncation",
            format!("truncated log entries {} to {from}", to + 1),
            json!({"from": to + 1, "upto": from}),
        );
    }
    if after.purged_index > before.purged_index && before.last_log_index > 0 {
        let purged = after.purged_index;
        emit("purge", format!("purged log entries up to {purged}"), json!({"purgedIndex": purged}));
    }
    if before.voters != after.voters && !before.voters.is_empty() {
        let voters: Vec<_> = after.voters.iter().copied().map(node_name).collect();
        emit("members", format!("the members are {}", voters.join(", ")), json!({"voters": voters}));
    }
    if before.roster.change != after.roster.change {
        let (text, change) = match standing::pending_change(after) {
            Some(change) => (change.to_string(), Some(Change { waits_for: None, ..change })),
            None => ("the change of members has ended".to_owned(), None),
        };
        emit("member-change", text, json!({"change": change}));
    }
    if let (None, Some(reason)) = (&before.halted, &after.halted) {
        emit("halted", format!("stopped applying entries: {reason}"), json!({}));
    }
    if let (None, Some(reason)) = (&before.fatal, &after.fatal) {
        emit("fatal", reason.clone(), json!({}));
    }
    events
}

/// Describes the absence of a leader, with the evidence that the last one is gone if there is any.
fn no_leader(view: &View) -> String {
    let reason = view
        .leader_gone
        .as_ref()
        .map_or_else(String::new, |reason| format!("; the previous leader is gone: {reason}"));
    format!("no leader is known in term {}{reason}", view.term)
}

/// Reports peers that have stopped or resumed responding.
fn check_peers(node: &Arc<Node>, view: &View) {
    let troubles = &node.events.peers;
    // Only the leader tracks peers, and only voters.
    for peer in troubles.all().into_keys().filter(|peer| !view.is_leader() || !view.voters.contains(peer)) {
        troubles.remove(peer);
    }
    for peer in view.peers.iter().map(|peer| peer.id) {
        match (peers::is_responsive(view, peer), troubles.get(peer)) {
            (Some(false), None) => report_unresponsive(node, view, peer),
            (Some(true), Some(trouble)) => {
                troubles.remove(peer);
                let down_ms = node.now_ms().saturating_sub(trouble.since_ms);
                let name = node_name(peer);
                info!(group = node.group.name(), peer = name, down_ms, "peer is responding again");
                let text = format!("{name} is responding again after {:.1} s", down_ms as f64 / 1_000.0);
                node.events.record("peer", text, json!({"peer": name, "up": true, "downMs": down_ms}));
            }
            _ => {}
        }
    }
}

fn report_unresponsive(node: &Arc<Node>, view: &View, peer: NodeId) {
    let Some(peer_view) = view.peers.iter().find(|peer_view| peer_view.id == peer) else { return };
    let since_ms = node.now_ms().saturating_sub(peer_view.last_contact_ms.unwrap_or(0));
    // Record it now so that only one probe is started. Finding the cause takes a second, so that runs in its
    // own task.
    node.events.peers.put(peer, Outage { since_ms, cause: "no response".to_owned() });
    let (node, peer_view) = (Arc::clone(node), peer_view.clone());
    platform::spawn(async move {
        let cause = peers::diagnose(&*node.platform.net, &peer_view).await;
        if node.events.peers.get(peer).is_none() {
            return; // it has already recovered
        }
        node.events.peers.put(peer, Outage { since_ms, cause: cause.clone() });
        let name = node_name(peer);
        warn!(group = node.group.name(), peer = name, cause, "peer is not responding");
        node.events.record(
            "peer",
            format!("{name} is not responding: {cause}"),
            json!({"peer": name, "up": false}),
        );
    });
}

/// Lasting conditions, each reported when it starts and when it ends.
#[derive(Default)]
struct Conditions {
    disk_full: bool,
    quorum_lost: bool,
    members_mismatch: bool,
    outsider_reason: Option<String>,
    outdated_peers: Option<String>,
}

impl Conditions {
    fn check(&mut self, node: &Node, view: &View) {
        let is_full = node.group.is_disk_full();
        if std::mem::replace(&mut self.disk_full, is_full) != is_full {
            let text =
                if is_full { "the disk is full; rejecting sends" } else { "the disk has free space again" };
            node.events.record("disk", text, json!({"full": is_full}));
        }
        let is_silent = view.quorum_ack_age_ms().is_some_and(|ms| ms > QUORUM_SILENT_MS);
        let is_lost = view.is_leader() && (is_silent || (self.quorum_lost && !view.is_ready()));
        if std::mem::replace(&mut self.quorum_lost, is_lost) != is_lost && view.is_leader() {
            self.report_quorum(node, view);
        }
        let mismatch = members_mismatch(node, view);
        if std::mem::replace(&mut self.members_mismatch, mismatch.is_some()) != mismatch.is_some()
            && let Some(mismatch) = mismatch
        {
            warn!(group = node.group.name(), "{mismatch}");
            node.events.record("configuration", mismatch, json!({}));
        }
        self.check_standing(node, view);
    }

    fn check_standing(&mut self, node: &Node, view: &View) {
        let update = |known: &mut Option<String>, now: Option<String>| {
            let is_new = *known != now;
            known.clone_from(&now);
            now.filter(|_| is_new)
        };
        let config = &node.config.quorum;
        if let Some(reason) = update(&mut self.outsider_reason, standing::outsider_reason(config, view)) {
            warn!(group = node.group.name(), "{reason}");
            node.events.record("standing", reason, json!({"removed": view.removed.is_some()}));
        }
        if let Some(advice) = update(&mut self.outdated_peers, standing::outdated_peers(config, view)) {
            info!(group = node.group.name(), "{advice}");
        }
    }

    fn report_quorum(&self, node: &Node, view: &View) {
        if !self.quorum_lost {
            info!(group = node.group.name(), term = view.term, "regained quorum");
            return node.events.record("quorum", "regained quorum", json!({"lost": false}));
        }
        let voters = view.voters.len();
        let silent: Vec<_> = view
            .peers
            .iter()
            .filter(|peer| view.voters.contains(&peer.id))
            // The quorum's age counts from a request, and a peer's from its later response.
            .filter(|peer| peer.last_contact_ms.is_none_or(|ms| ms > QUORUM_SILENT_MS / 2))
            .map(|peer| node_name(peer.id))
            .collect();
        let cause = if silent.is_empty() {
            String::new()
        } else {
            format!(": no response from {}", silent.join(", "))
        };
        let text = format!("lost quorum among {voters} voters{cause}; sends cannot be acknowledged");
        error!(group = node.group.name(), term = view.term, "{text}");
        node.events.record("quorum", text, json!({"lost": true, "silent": silent}));
    }
}

/// Describes the mismatch if this node's `dLegerPeers` differs from the group's membership, unless the members
/// were changed on purpose.
fn members_mismatch(node: &Node, view: &View) -> Option<String> {
    // A fenced node may be replaying a membership of the past.
    if !view.roster.is_empty() || view.fenced {
        return None;
    }
    let names = |ids: &BTreeSet<NodeId>| ids.iter().copied().map(node_name).collect::<Vec<_>>().join(", ");
    let configured: BTreeSet<_> = node.config.quorum.members.keys().copied().collect();
    let members: BTreeSet<_> = view.voters.iter().copied().collect();
    (!members.is_empty() && configured != members).then(|| {
        format!(
            "dLegerPeers lists {}, but the group's members are {}; the group's membership takes precedence",
            names(&configured),
            names(&members)
        )
    })
}

/// Returns the alarms that follow from the Raft view.
fn raft_alarms(view: &View, standing: Standing) -> Vec<String> {
    // A learner is expected to be fenced and behind.
    let is_voter = standing != Standing::Learner;
    let mut alarms: Vec<String> = view.fatal.iter().cloned().collect();
    alarms.extend(view.alarms.iter().cloned());
    if view.fenced && is_voter {
        alarms.push("fenced: may have lost entries, and cannot vote until it has caught up".to_owned());
    }
    if view.fatal.is_none() && view.leader.is_none() {
        alarms.push(no_leader(view));
    }
    alarms.extend(view.halted.iter().map(|reason| format!("halted: stopped applying entries: {reason}")));
    alarms.extend(view.blocked_reason.clone());
    if view.is_leader() && !view.is_ready() {
        alarms.push("elected leader, but not confirmed by a majority".to_owned());
    }
    let is_new =
        |reason: &String| is_voter && !view.is_leader() && !alarms.iter().any(|alarm| alarm.contains(reason));
    let behind = view.behind_reason().filter(is_new);
    alarms.extend(behind.map(|reason| format!("not caught up, so not serving clients: {reason}")));
    // The leader reports its own links in more detail.
    let peers = view.peers.iter().filter(|peer| !view.is_leader() && view.voters.contains(&peer.id));
    alarms.extend(peers.filter_map(peers::link_alarm));
    alarms
}

/// Returns the current problems of the node and its group, one sentence each, for `/status`, `/readyz` and
/// the metrics.
pub fn alarms(node: &Node, view: &View) -> Vec<String> {
    let config = &node.config.quorum;
    if let Some(reason) = standing::outsider_reason(config, view) {
        return view.fatal.iter().cloned().chain([reason]).collect();
    }
    let mut alarms = raft_alarms(view, Standing::of(config, view));
    for (peer, trouble) in node.events.peers.all() {
        alarms.push(format!("{} is not responding: {}", node_name(peer), trouble.cause));
    }
    let damage = node.group.log.damage();
    let everywhere = damage.iter().filter(|damage| damage.is_lost).count();
    if everywhere < damage.len() {
        let damaged = damage.len() - everywhere;
        alarms.push(format!(
            "{damaged} log ranges are damaged on this node and not yet repaired; see `damaged` in /status"
        ));
    }
    if everywhere > 0 {
        alarms.push(format!(
            "{everywhere} log ranges are damaged on every node and cannot be served; see `damaged` in /status"
        ));
    }
    alarms.extend(node.services.tls_server.alarm());
    alarms.extend(node.services.tls_client.as_ref().and_then(|client| client.alarm()));
    // Otherwise, the server has reported on the same files.
    if node.config.tls.mode == tls::Mode::Disabled {
        alarms.extend(node.group.raft.certificate_alarm());
    }
    alarms.extend(node.live.conflicts());
    if node.group.is_own_disk_full() {
        let root = &node.config.storage.root;
        let free = node.platform.disk.space(root).map_or_else(
            |error| error.to_string(),
            |space| format!("{} MiB free", space.available_bytes >> 20),
        );
        alarms.push(format!("the disk that holds {} is full ({free}); rejecting sends", root.display()));
    } else if node.group.is_disk_full() {
        alarms.push("the quorum depends on a follower whose disk is full; rejecting sends".to_owned());
    }
    alarms.extend(shortage::alarm(node, view));
    alarms.extend(archive::alarms(node));
    alarms.extend(profiles::clock_alarm(node));
    alarms.extend(profiles::safety_alarms(node));
    let kept_for = node.group.retention_pins.lock().clone();
    alarms.extend(kept_for.iter().map(|description| format!("old segments are kept for {description}")));
    let backlog = node.group.backlog();
    if let Some(error) = backlog.error {
        alarms.push(format!(
            "failed to write consume queues and key index ({} bytes are buffered in memory): {error}",
            backlog.bytes
        ));
    }
    let jumped_ms = node.clock_jumped_ms.load(Ordering::Relaxed);
    if jumped_ms != 0 {
        let jumped = jumped_ms / 1_000;
        alarms.push(format!("the wall clock has jumped by {jumped} s; age-based retention is suspended"));
    }
    alarms.extend(node.services.deleted_unread.alarms());
    alarms.extend(node.registrar.alarms(node.monotonic()));
    if let Some(address) = &node.live().network.group_address {
        alarms.extend(node.registrar.ignoring_address().iter().map(|namesrv| {
            format!(
                "groupAddress={address} has no effect at name server {namesrv}, which is RocketMQ's or an older Trireme: \
                 replace it, or clear groupAddress and use trireme proxy"
            )
        }));
    }
    alarms.extend(members_mismatch(node, view));
    alarms.extend(node.events.member_alarm.lock().clone());
    alarms.extend(drain::alarm(node));
    alarms.extend(warnings(node, view));
    alarms
}

/// The alarms that only ask for an edit of this node's file. They are expected in the middle of a rolling change.
pub fn warnings(node: &Node, view: &View) -> Vec<String> {
    let mut warnings = node.live.safety_differences(node.group.tables().properties());
    warnings.extend(own_file::members_alarm(node, view));
    warnings.extend(node.services.profiles.lock().stray_reason.clone());
    warnings
}

#[cfg(test)]
mod tests {
    use super::*;
    use raft::Role;

    /// The broker's alarms once overwrote Raft's, which hid them.
    #[test]
    fn includes_raft_alarms_and_the_halt_reason() {
        let mut view = View::default();
        view.leader = Some(2);
        view.alarms = vec!["waits for n1, n2".to_owned()];
        view.halted = Some("cannot apply entry 7".to_owned());
        assert_eq!(
            raft_alarms(&view, Standing::Voter),
            ["waits for n1, n2", "halted: stopped applying entries: cannot apply entry 7"]
        );
    }

    #[test]
    fn reports_each_change_once() {
        let mut first = View::default();
        (first.term, first.role, first.leader) = (3, Role::Follower, Some(2));
        (first.last_log_index, first.voters) = (9, vec![1, 2]);
        let describe = |before: &View, after: &View| {
            changes(before, after)
                .into_iter()
                .map(|(kind, text, _)| format!("{kind}: {text}"))
                .collect::<Vec<_>>()
        };
        assert_eq!(
            describe(&View::default(), &first),
            ["term: term 3", "role: became follower in term 3", "leader: n1 leads in term 3"]
        );
        assert_eq!(describe(&first, &first), [""; 0]);
        let mut next = first.clone();
        (next.leader, next.fenced, next.voters) = (None, true, vec![1, 2, 3]);
        (next.last_log_index, next.purged_index) = (7, 2);
        assert_eq!(
            describe(&first, &next),
            [
                "leader: no leader is known in term 3",
                "fence: fenced: may have lost entries, and cannot vote until it has caught up",
                "truncation: truncated log entries 8 to 9",
                "purge: purged log entries up to 2",
                "members: the members are n0, n1, n2",
            ]
        );
        let mut gone = first.clone();
        (gone.leader, gone.leader_gone) = (None, Some("connection refused at 10.0.0.2:30915".to_owned()));
        assert_eq!(
            describe(&first, &gone),
            [
                "leader: no leader is known in term 3; the previous leader is gone: connection refused at 10.0.0.2:30915"
            ]
        );
    }
}
