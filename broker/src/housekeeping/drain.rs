//! Draining: a shutdown that clients do not notice.
//!
//! The node transfers leadership, keeps forwarding for clients that still think it leads, and exits once
//! every client has refreshed its route. Behind a `groupAddress` it waits only for the load balancer.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use raft::node_name;
use tokio::time::sleep;
use tracing::info;

use crate::housekeeping::step_down;
use crate::housekeeping::watchdog::is_available;
use crate::node::Node;
use crate::pull;

const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// The drain ends early after this long without an available peer. A busy peer can go quiet for a moment, and
/// a transfer can fail once.
const NO_PEER_TIMEOUT: Duration = Duration::from_secs(3);

/// Starts or cancels draining. A leader steps down at the next check in `step_down.rs`.
pub fn set_draining(node: &Arc<Node>, is_draining: bool) {
    node.services.routes.set_draining(is_draining, node.monotonic());
    // Publish immediately, because another node that wants to drain may be about to ask.
    step_down::publish(node);
    if is_draining && node.pulls_from_followers() {
        pull::finish_all(node);
    }
}

/// Explains why the group would lose its quorum without this node. Returns `None` if it would not, or if this
/// node is the only member.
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
            None => Some(format!("{name} is not responding")),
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

/// Returns how long clients may still need this node, or `None` if it is not draining.
pub fn time_remaining(node: &Node) -> Option<Duration> {
    node.services.routes.remaining_drain_time(node.config.failover.pull_from_followers, node.monotonic())
}

/// Drains, and returns once no client needs this node or no peer is available to take over.
pub async fn drain(node: &Arc<Node>) {
    set_draining(node, true);
    info!(
        node = node_name(node.group.node_id()),
        "draining; this node stops once all clients have refreshed their routes"
    );
    let mut peer_seen_at = node.monotonic();
    while time_remaining(node).is_some_and(|remaining| !remaining.is_zero()) {
        let (view, now) = (node.group.raft.view(), node.monotonic());
        if view.peers.iter().any(|peer| is_available(&view, peer))
            && !node.services.keeps_leadership.load(Ordering::Relaxed)
        {
            peer_seen_at = now;
        }
        if now.saturating_sub(peer_seen_at) >= NO_PEER_TIMEOUT {
            return info!("no other node can take over this node's clients; stopping now");
        }
        sleep(POLL_INTERVAL).await;
    }
}
