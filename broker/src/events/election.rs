//! The cause of a leader change. The winner works it out and tells the other nodes, so that the record outlives it.

use futures_util::future::join_all;
use raft::{NodeId, TermEnd, View, node_name};
use tracing::info;
use web::views::{Election, ElectionCause};

use crate::node::Node;
use crate::node::notice::{self, Notice};
use crate::node::peer_call::PeerResponse;

/// Reports the election that this node has just won. `previous` is the last leader that it saw, with its term.
pub(super) fn report(node: &Node, view: &View, previous: Option<(NodeId, u64)>) {
    let election = Election {
        term: view.term,
        leader: node_name(node.group.node_id()),
        from: previous.map(|(leader, _)| node_name(leader)),
        cause: previous.map_or(ElectionCause::Startup, |(leader, term)| cause(node, view, leader, term)),
        elected_ms: node.now_ms(),
    };
    info!(group = node.group.name(), "{election}");
    node.events.record_election(election.clone());
    let (raft, notice) = (node.group.raft.clone(), Notice::Elected(election));
    platform::spawn(async move {
        join_all(raft.view().peers.iter().map(|peer| notice::send(&raft, peer.id, &notice))).await
    });
}

fn cause(node: &Node, view: &View, leader: NodeId, term: u64) -> ElectionCause {
    // An announced transfer may never have begun, so it counts only with Raft's evidence.
    match (node.group.raft.end_of_term(term), *node.events.handover.lock()) {
        (Some(TermEnd::Transferred), Some((announced, cause))) if announced == term => cause,
        (Some(TermEnd::Exited), _) => ElectionCause::Crash,
        _ if view.is_leaving(leader) || !view.voters.contains(&leader) => ElectionCause::Members,
        (Some(TermEnd::Transferred), _) => ElectionCause::Transfer,
        (None, _) if leader != node.group.node_id() => ElectionCause::Silence,
        (Some(TermEnd::SteppedDown) | None, _) => ElectionCause::QuorumLost,
    }
}

/// Handles a leader's notice.
pub(crate) fn handle_notice(node: &Node, json: &str) -> PeerResponse {
    match serde_json::from_str(json) {
        Ok(Notice::Handover { term, cause }) => *node.events.handover.lock() = Some((term, cause)),
        Ok(Notice::Elected(election)) => node.events.record_election(election),
        Err(error) => return PeerResponse::Failed(error.to_string()),
    }
    PeerResponse::Accepted
}
