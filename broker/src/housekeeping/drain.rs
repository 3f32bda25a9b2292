//! A stop that no client notices: this node gives the lead away, goes on forwarding for those that still take it for the leader,
//! and ends when every client has looked at the route.

use std::sync::Arc;
use std::time::Duration;

use raft::node_name;
use tokio::time::sleep;
use tracing::info;

use crate::housekeeping::fitness::KeepsLeadership;
use crate::housekeeping::watchdog::is_there;
use crate::node::Node;
use crate::node::routes::Routes;
use crate::pull;
use crate::pull::held::HeldPulls;

/// How often it is looked whether anybody still needs this node.
const LOOK: Duration = Duration::from_millis(100);
/// Without another node for so long there is none: one that is busy falls silent for a moment, and a handover may fail once.
const ALONE_FOR: Duration = Duration::from_secs(3);

/// This node is about to be stopped, or is no longer. It gives the lead away at the next look at its fitness.
pub fn set(node: &Arc<Node>, drains: bool) {
    node.own::<Routes>().drain(drains, node.monotonic());
    if drains && node.config.failover.pull_from_followers {
        for held in node.own::<Arc<HeldPulls>>().drain() {
            pull::end(node, held); // its answer says where to go
        }
    }
}

/// How long some client may still need this node; `None` if it is not about to be stopped.
pub fn needed_for(node: &Node) -> Option<Duration> {
    node.own::<Routes>().needed_for(node.config.failover.pull_from_followers, node.monotonic())
}

/// Drains, and returns when no client needs this node any more, or none of the others is there to serve it.
pub async fn drain(node: &Arc<Node>) {
    set(node, true);
    info!(node = node_name(node.group.node_id()), "draining: stops when every client knows who leads now");
    let mut served = node.monotonic();
    while needed_for(node).is_some_and(|left| !left.is_zero()) {
        let (view, now) = (node.group.raft.view(), node.monotonic());
        if view.peers.iter().any(|peer| is_there(&view, peer)) && !node.own::<KeepsLeadership>().is_set() {
            served = now;
        }
        if now.saturating_sub(served) >= ALONE_FOR {
            return info!("no other node serves the clients of this one: stopping now");
        }
        sleep(LOOK).await;
    }
}
