//! Linearizable leader queries, which confirm the leader with a quorum after the query arrives.

use std::time::Duration;

use bytes::Bytes;
use raft::{CallError, ReadIndexError, node_name};
use store::codec::{self, CodecError};
use web::views::Leader;

use crate::node::Node;
use crate::node::peer_call::{PeerRequest, PeerResponse};

/// Time limit for the quorum check. It comfortably covers a round of heartbeats.
const CONFIRM_TIMEOUT: Duration = Duration::from_secs(1);

/// The reason the leader could not be confirmed.
#[derive(Debug, thiserror::Error)]
pub enum ConfirmError {
    #[error(transparent)]
    NotConfirmed(#[from] ReadIndexError),
    #[error(transparent)]
    Call(#[from] CallError),
    /// The error that the remote leader reported.
    #[error("{0}")]
    Failed(String),
    #[error("unexpected response {0:?}")]
    Unexpected(PeerResponse),
    #[error(transparent)]
    Codec(#[from] CodecError),
    #[error(transparent)]
    Json(#[from] serde_json::Error),
}

/// Confirms this node's leadership with a quorum.
///
/// # Errors
/// Returns `NotConfirmed` if this node is not the leader or no quorum responds in time.
pub async fn confirm_local(node: &Node) -> Result<Leader, ConfirmError> {
    let confirmed = node.group.raft.read_index(CONFIRM_TIMEOUT).await?;
    Ok(Leader {
        term: confirmed.term,
        leader: Some(node_name(confirmed.leader)),
        addr: node.remoting_addr_of(confirmed.leader),
        read_index: Some(confirmed.log_index),
        linearizable: true,
        ..Leader::default()
    })
}

/// Asks `leader` to confirm its leadership with a quorum.
///
/// # Errors
/// See [`ConfirmError`].
pub async fn confirm_remote(node: &Node, leader: raft::NodeId) -> Result<Leader, ConfirmError> {
    let request = codec::encode(&PeerRequest::ConfirmLeader)?;
    let response = node.group.raft.call_peer(leader, Bytes::from(request), CONFIRM_TIMEOUT).await?;
    match codec::decode::<PeerResponse>(&response)? {
        PeerResponse::Confirmed(text) => Ok(serde_json::from_str(&text)?),
        PeerResponse::Failed(reason) => Err(ConfirmError::Failed(reason)),
        other => Err(ConfirmError::Unexpected(other)),
    }
}
