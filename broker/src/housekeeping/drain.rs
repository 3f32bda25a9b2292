//! A stop that no client notices: this node gives the lead away, goes on forwarding for those that still take it for the leader,
//! and ends when every client has looked at the route. Behind a `groupAddress` it waits only for the load balancer.

use std::sync::Arc;
use std::time::Duration;

use raft::node_name;
use tokio::time::sleep;
use tracing::info;

use crate::housekeeping::step_down::{self, KeepsLeadership};
use crate::housekeeping::watchdog::is_available;
use crate::node::Node;
use crate::node::routes::Routes;
use crate::pull;

/// How often it is looked whether anybody still needs this node.
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// Without another node for so long there is none: one that is busy falls silent for a moment, and a handover may fail once.
const NO_PEER_TIMEOUT: Duration = Duration::from_secs(3);

/// This node is about to be stopped, or is no longer. It gives the lead away at the next look at its fitness.
pub fn set_draining(node: &Arc<Node>, is_draining: bool) {
    node.own::<Routes>().set_draining(is_draining, node.monotonic());
    // At once: a drain of another node may be about to ask.
    step_down::publish(node);
    if is_draining && node.pulls_from_followers() {
        pull::finish_all(node);
    }
}

/// Why the group would have no quorum without this node; `None` if it would have one, or if this node is its only member.
pub async fn quorum_risk(node: &Node) -> Option<String> {
    let (local_id, view) = (node.group.node_id(), node.group.raft.view());
    let peers: Vec<_> = view
        .peers
        .iter()
        .map(|peer| peer.id)
        .filter(|id| view.voters.is_empty() || view.voters.contains(id))
        .collect();
    let query_health = |&id| {
        let raft = node.group.raft.clone();
        (node_name(id), platform::spawn(async move { raft.health_of(id).await }))
    };
    let mut unavailable = Vec::new();
    for (name, health) in peers.iter().map(query_health).collect::<Vec<_>>() {
        unavailable.extend(match health.await.ok().flatten() {
            None => Some(format!("{name} does not answer")),
            Some(health) if !health.is_caught_up => Some(format!("{name} is not caught up")),
            Some(health) => health.unfit,
        });
    }
    let has_quorum = peers.is_empty() || 2 * (peers.len() - unavailable.len()) > peers.len() + 1;
    (!has_quorum).then(|| {
        format!(
            "without {} the group would lose its majority: {}",
            node_name(local_id),
            unavailable.join("; ")
        )
    })
}

/// How long some client may still need this node; `None` if it is not about to be stopped.
pub fn time_remaining(node: &Node) -> Option<Duration> {
    node.own::<Routes>().remaining_drain_time(node.config.failover.pull_from_followers, node.monotonic())
}

/// Drains, and returns when no client needs this node any more, or none of the others is there to serve it.
pub async fn drain(node: &Arc<Node>) {
    set_draining(node, true);
    info!(node = node_name(node.group.node_id()), "draining: stops when every client knows who leads now");
    let mut peer_seen_at = node.monotonic();
    while time_remaining(node).is_some_and(|remaining| !remaining.is_zero()) {
        let (view, now) = (node.group.raft.view(), node.monotonic());
        if view.peers.iter().any(|peer| is_available(&view, peer)) && !node.own::<KeepsLeadership>().is_set()
        {
            peer_seen_at = now;
        }
        if now.saturating_sub(peer_seen_at) >= NO_PEER_TIMEOUT {
            return info!("no other node serves the clients of this one: stopping now");
        }
        sleep(POLL_INTERVAL).await;
    }
}
