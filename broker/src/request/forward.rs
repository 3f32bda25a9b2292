//! Requests that only the leader may answer, over the connections between the nodes, within the request's time-out.

use std::net::SocketAddr;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use protocol::{Command, FrameError, ResponseCode};
use raft::{CallError, NodeId, node_name};
use store::codec::{self, TERM_OF_FORWARD_SINCE};
use tracing::debug;

use crate::node::group::Group;
use crate::node::leader::Leader;
use crate::node::peer_call::{PeerRequest, PeerResponse};
use crate::node::submit::SubmitError;
use crate::request::{error_response, is_unknown_outcome};
use crate::state::ChangeId;

/// How long a forwarded request may take: below the 3 s that clients wait by default.
pub const FORWARD_TIMEOUT: Duration = Duration::from_millis(2_500);
/// How long a node that no longer leads may still answer: a handover takes a few milliseconds.
const DEPOSED_LEADER_TIMEOUT: Duration = Duration::from_millis(200);
/// What a client is told where nobody leads, and a node that forwarded its request.
const NO_LEADER_REMARK: &str = "no leader serves this broker group now";

/// What came of forwarding.
pub enum ForwardOutcome {
    /// The leader's reply.
    Reply(Command),
    /// The leader has taken a one-way request in.
    Accepted,
    /// Certainly nothing happened; the text says why.
    NotApplied(String),
    /// Nobody knows.
    Unknown {
        /// Why.
        reason: String,
        /// Whether it was for one term only.
        is_term_bound: bool,
    },
}

/// Whether requests are forwarded for one term only, which all members understand.
fn supports_term_binding(group: &Group) -> bool {
    group.views.borrow().group_feature_level >= TERM_OF_FORWARD_SINCE
}

/// Forwards a request to `leader`. `sequence`: of the change that it asks for, if it has one.
pub async fn forward(
    group: &Group,
    leader: Leader,
    client: SocketAddr,
    request: &Command,
    sequence: Option<ChangeId>,
) -> ForwardOutcome {
    let frame = match request.encode() {
        Ok(frame) => frame.to_vec(),
        Err(error) => return ForwardOutcome::NotApplied(error.to_string()),
    };
    let Leader { node: leader, term } = leader;
    let is_term_bound = supports_term_binding(group);
    let call = match sequence {
        Some(sequence) => PeerRequest::ForwardSequenced { term, sequence, client, frame },
        None if is_term_bound => PeerRequest::ForwardInTerm { term, client, frame },
        None => PeerRequest::Forward { client, frame },
    };
    let call = match codec::encode(&call) {
        Ok(call) => Bytes::from(call),
        Err(error) => return ForwardOutcome::NotApplied(error.to_string()),
    };
    let unknown = |reason| ForwardOutcome::Unknown { reason, is_term_bound };
    let result = tokio::select! {
        biased;
        result = group.raft.call_peer(leader, call, FORWARD_TIMEOUT) => result,
        () = wait_until_deposed(group, leader) => {
            let leader = node_name(leader);
            return unknown(format!("{leader} does not answer and no longer leads"));
        }
    };
    let response = match result {
        Err(error @ CallError::NoResponse { .. }) => return unknown(error.to_string()),
        Err(error) => return ForwardOutcome::NotApplied(error.to_string()),
        Ok(response) => response,
    };
    match codec::decode::<PeerResponse>(&response) {
        Ok(PeerResponse::Frame(frame)) => match decode_reply(&frame, request) {
            // It lost the lead meanwhile, and knows no more than this node.
            Ok(reply) if is_unknown_outcome(&reply) => unknown(reply.remark.unwrap_or_default()),
            Ok(reply) => ForwardOutcome::Reply(reply),
            Err(error) => unknown(error.to_string()),
        },
        Ok(PeerResponse::Accepted) => ForwardOutcome::Accepted,
        Ok(PeerResponse::NotLeader) => ForwardOutcome::NotApplied("the called node does not lead".into()),
        Ok(PeerResponse::Failed(reason)) => unknown(reason),
        Ok(other) => unknown(format!("unexpected answer {other:?}")),
        Err(error) => unknown(error.to_string()),
    }
}

/// Has one node answer a request of `client` from what it holds itself, whether it leads or not. `None` if there is no answer.
pub async fn query_node(
    group: &Group,
    node: NodeId,
    client: SocketAddr,
    request: &Command,
    timeout: Duration,
) -> Option<Command> {
    let frame = request.encode().ok()?.to_vec();
    let call = codec::encode(&PeerRequest::Forward { client, frame }).ok()?;
    let response = group.raft.call_peer(node, Bytes::from(call), timeout).await;
    let response = response.inspect_err(|error| debug!(node = node_name(node), %error, "no answer")).ok()?;
    match codec::decode::<PeerResponse>(&response) {
        Ok(PeerResponse::Frame(frame)) => decode_reply(&frame, request).ok(),
        _ => None,
    }
}

/// Returns [`DEPOSED_LEADER_TIMEOUT`] after another node than `leader` was seen to lead: what hangs, or cannot be
/// reached, is not waited for any longer.
async fn wait_until_deposed(group: &Group, leader: NodeId) {
    let mut views = group.raft.views();
    let has_other_leader = |view: &raft::View| view.leader.is_some_and(|other| other != leader);
    if views.wait_for(has_other_leader).await.is_err() {
        // This node is stopped, which the call is told as well.
        std::future::pending::<()>().await;
    }
    tokio::time::sleep(DEPOSED_LEADER_TIMEOUT).await;
}

/// Why a leader's reply cannot be handed on.
#[derive(Debug, thiserror::Error)]
enum ReplyError {
    #[error("the leader's reply is cut short")]
    Truncated,
    #[error(transparent)]
    Malformed(#[from] FrameError),
}

/// The leader's reply numbered and encoded as the client expects it.
fn decode_reply(frame: &[u8], request: &Command) -> Result<Command, ReplyError> {
    let reply = protocol::frame::decode(&mut BytesMut::from(frame))?;
    let mut reply = reply.ok_or(ReplyError::Truncated)?;
    reply.opaque = request.opaque;
    reply.encoding = request.encoding;
    Ok(reply)
}

/// "I do not lead, and know nobody who does": clients try again.
pub fn not_leader(request: &Command) -> Command {
    error_response(request, ResponseCode::SERVICE_NOT_AVAILABLE, NO_LEADER_REMARK).with("outcome", "none")
}

/// Whether a reply says that whoever gave it does not lead. A leader's own refusals (no room, a disk that is full) have the
/// same code, and are the answer.
pub fn is_not_leader(reply: &Command) -> bool {
    let no_leader = SubmitError::NoLeader.to_string();
    reply.code == ResponseCode::SERVICE_NOT_AVAILABLE
        && reply.remark.as_deref().is_some_and(|remark| remark == NO_LEADER_REMARK || remark == no_leader)
}

#[cfg(test)]
mod tests {
    use protocol::RequestCode;

    use super::*;

    /// The refusal of a leader that has no room reached the client of a follower as "no leader serves".
    #[test]
    fn a_leaders_rejection_is_not_mistaken_for_a_missing_leader() {
        let request = Command::request(RequestCode::SEND_MESSAGE_V2);
        let code = ResponseCode::SERVICE_NOT_AVAILABLE;
        let rejected = |remark: String| error_response(&request, code, remark).with("outcome", "none");
        assert!(is_not_leader(&not_leader(&request)));
        assert!(is_not_leader(&rejected(SubmitError::NoLeader.to_string())));
        let no_room = "topics, groups and offsets take 9 bytes, 1 more would exceed the limit of 9 bytes";
        assert!(!is_not_leader(&rejected(SubmitError::Refused(no_room.into()).to_string())));
        assert!(!is_not_leader(&rejected("the disk is full: service not available now".into())));
    }
}
