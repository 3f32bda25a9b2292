//! Notices, with which a leader tells the other nodes why it leads or is about to stop leading. They are best effort.

use std::time::Duration;

use bytes::Bytes;
use raft::{ChangeError, NodeId};
use serde::{Deserialize, Serialize};
use store::codec;
use web::views::{Election, ElectionCause};

use crate::node::peer_call::{PeerRequest, PeerResponse};

/// An older build would log each notice as an error.
const NOTICES_SINCE: u16 = 10;
/// The most that a notice delays a transfer.
const RESPONSE_TIMEOUT: Duration = Duration::from_millis(200);

/// It travels as JSON, so later builds can add to it.
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Notice {
    /// The leader of `term` is about to transfer leadership to the called node.
    Handover {
        term: u64,
        cause: ElectionCause,
    },
    /// The winner of `term` asks how the previous leader was lost.
    Inquiry {
        term: u64,
    },
    Elected(Election),
}

/// Sends a notice, and waits briefly for the response.
pub async fn send(raft: &raft::Node, to: NodeId, notice: &Notice) -> Option<PeerResponse> {
    raft.view().peers.iter().find(|peer| peer.id == to && peer.feature_level >= NOTICES_SINCE)?;
    let request = codec::encode(&PeerRequest::Notice(serde_json::json!(notice).to_string())).ok()?;
    codec::decode(&raft.call_peer(to, Bytes::from(request), RESPONSE_TIMEOUT).await.ok()?).ok()
}

/// Tells `target` the cause, and transfers leadership to it.
///
/// # Errors
/// See [`ChangeError`].
pub async fn hand_over(
    raft: &raft::Node,
    target: NodeId,
    cause: ElectionCause,
    timeout: Duration,
) -> Result<(), ChangeError> {
    send(raft, target, &Notice::Handover { term: raft.view().term, cause }).await;
    raft.transfer_leader(target, timeout).await
}
