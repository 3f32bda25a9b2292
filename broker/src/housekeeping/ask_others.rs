//! Asks the other nodes how long they have run, and sets this node's monotonic clock right if it stood
//! still: a machine that is stopped by its hypervisor, or sleeps, does not notice.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use raft::NodeId;
use store::codec;
use tracing::warn;

use crate::node::Node;
use crate::node::others::Others;
use crate::node::peer_call::{PeerRequest, PeerResponse};

/// An answer that takes longer than this does not tell well enough what a clock says.
const ANSWER_WITHIN: Duration = Duration::from_millis(250);

/// A node whose build does not know the question is asked again after this time: it logs each as a fault.
const AGAIN_AFTER: Duration = Duration::from_secs(600);

/// Asks all of them once.
pub async fn ask_others(node: &Node) {
    let view = node.group.raft.view();
    let mut ahead_ms: BTreeMap<NodeId, i64> = BTreeMap::new();
    for peer in &view.peers {
        ahead_ms.extend(ask(node, peer.id).await);
    }
    let others = node.own::<Others>();
    ahead_ms.insert(node.group.node_id(), ahead(node.now_ms(), others.uncorrected(node.monotonic())));
    let Some(stood) = others.compare_clocks(&ahead_ms, view.voters.len()) else { return };
    node.platform.clock.catch_up(stood);
    warn!(
        stood_ms = stood.as_millis() as u64,
        "this machine stood still, as the clocks of the others tell: what is to be done at a time is done by theirs"
    );
}

fn ahead(other_ms: u64, own: Duration) -> i64 {
    (other_ms as i64).saturating_sub(own.as_millis() as i64)
}

/// Asks one node, and returns how far its monotonic clock is ahead of this node's.
async fn ask(node: &Node, peer: NodeId) -> Option<(NodeId, i64)> {
    let request = Bytes::from(codec::encode(&PeerRequest::Facts).ok()?);
    let (others, began) = (node.own::<Others>(), node.monotonic());
    if !others.may_ask(peer, began) {
        return None;
    }
    let answer = node.group.raft.call_peer(peer, request, ANSWER_WITHIN).await.ok()?;
    let now = node.monotonic();
    let PeerResponse::Facts { running_ms, .. } = codec::decode::<PeerResponse>(&answer).ok()? else {
        others.ask_not_before(peer, now + AGAIN_AFTER);
        return None;
    };
    Some((peer, ahead(running_ms, others.uncorrected(began + now.saturating_sub(began) / 2))))
}
