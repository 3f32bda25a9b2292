//! The members' conditions as a node sees them over the peer protocol, which needs no HTTP port.

use std::collections::BTreeMap;

use futures_util::future::{join, join_all};
use raft::{NodeId, PeerHealth, View};
use web::health::{Condition, Quorum};

use crate::housekeeping::{shortage, step_down};
use crate::node::Node;

/// The conditions of this node and its peers.
pub type Conditions = BTreeMap<NodeId, Condition>;

/// Asks the peers now, which takes up to a second.
pub async fn poll(node: &Node, view: &View) -> Conditions {
    let healths = view.peers.iter().map(|peer| async { (peer.id, node.group.raft.health_of(peer.id).await) });
    let (healths, partial) = join(join_all(healths), shortage::partial_copies(node)).await;
    classify(node, &node.group.raft.view(), healths, |id| partial.contains(&id))
}

/// Counts the voters by their last regular reports.
pub fn last_known(node: &Node, view: &View) -> Quorum {
    let profiles = node.services.profiles.lock().latest.clone();
    let is_partial = |id| profiles.get(&id).is_some_and(|profile| shortage::is_partial(node, profile));
    let healths = view.peers.iter().map(|peer| (peer.id, peer.health.clone())).collect();
    quorum(&classify(node, view, healths, is_partial), &view.voters)
}

/// Counts `voters`. One without a condition is unknown.
pub fn quorum(conditions: &Conditions, voters: &[NodeId]) -> Quorum {
    Quorum::of(voters.iter().map(|id| conditions.get(id).copied().unwrap_or(Condition::Unknown)))
}

fn classify(
    node: &Node,
    view: &View,
    mut healths: Vec<(NodeId, Option<PeerHealth>)>,
    is_partial: impl Fn(NodeId) -> bool,
) -> Conditions {
    let own_id = node.group.node_id();
    healths.push((
        own_id,
        Some(PeerHealth { is_caught_up: view.is_caught_up(), unfit: step_down::unfit_reason(node) }),
    ));
    let condition = |id, health| match health {
        None => Condition::Unresponsive,
        Some(PeerHealth { is_caught_up: false, .. }) => Condition::CatchingUp,
        Some(PeerHealth { unfit: Some(reason), .. }) if raft::Cause::DiskFull(id).explains(&reason) => {
            Condition::DiskFull
        }
        _ if view.is_leaving(id) => Condition::Leaving,
        Some(PeerHealth { unfit: Some(_), .. }) => Condition::Draining,
        _ if is_partial(id) || (id == own_id && !node.group.is_full_copy()) => Condition::PartialCopy,
        _ if view.leader == Some(id) => Condition::Leader,
        _ => Condition::Follower,
    };
    healths.into_iter().map(|(id, health)| (id, condition(id, health))).collect()
}
