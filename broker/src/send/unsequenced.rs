//! The send path for groups whose feature level is below [`NUMBERED_SINCE`](store::codec::NUMBERED_SINCE).
//!
//! Without sequence numbers, each send is forwarded on its own like any other request. If the leader fails,
//! `send_search.rs` searches the log for the message.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use protocol::command::send::SendRequest;
use raft::ProposeError;
use store::codec::EFFECTS_SINCE;

use crate::node::Node;
use crate::node::services::send::pending::SendPayload;
use crate::request::permissions::{Permission, Resource};
use crate::request::{
    HandlerFn, HandlerResult, HandlerSpec, Request, RequestError, RetryPolicy, ServedBy, error_response,
};
use crate::send::out_of_order;
use crate::send::outcome::{SendAck, SendError};
use crate::send::propose::{self, InFlightProposal, SendPlan};
use crate::send::{check, response, send_search};
use crate::state::Action;
use crate::topics::create;

/// The handler table row for an unsequenced send.
pub const SPEC: HandlerSpec = HandlerSpec {
    served_by: ServedBy::Leader,
    permissions: &[Permission(Resource::Topic, &[Action::Pub])],
    reads_disk: false,
    forwards_client_id: false,
    is_replayable: false,
    retry: RetryPolicy::SearchLog(send_search::resolve),
    handler: HandlerFn::Async(|node, request| Box::pin(send(node, request))),
};

/// Handles one send. Its position in the log is fixed when the future is first polled.
pub async fn send(node: Arc<Node>, request: Arc<Request>) -> HandlerResult {
    let header = SendRequest::read(&request)?;
    let client = request.origin.client();
    let send = SendPayload { header, body: request.body.clone(), client, is_probe: false };
    match start(&node, request.term.ok_or(RequestError::NotLeader)?, send).await {
        Ok(ack) => Ok(response::ack_response(&node, &request, &ack).into()),
        Err(error) => match RequestError::from(error) {
            RequestError::Rejected(rejection) => {
                let response =
                    error_response(&request, rejection.code, rejection.remark).with("outcome", "none");
                Ok(response::with_region(&node, response).into())
            }
            other => Err(other),
        },
    }
}

/// Proposes the send immediately. If the group's feature level predates effects, any missing topic or group
/// is created first.
fn start(node: &Arc<Node>, term: u64, send: SendPayload) -> BoxFuture<'static, Result<SendAck, SendError>> {
    let node = Arc::clone(node);
    if node.group.views.borrow().group_feature_level < EFFECTS_SINCE {
        return Box::pin(async move {
            let destination =
                check::validate(&send.header, &node.live(), &node.group.tables(), || node.lock_ms())?;
            let (topics, groups) = (destination.new_topics, destination.new_groups);
            create::create(&node, topics, groups).await.map_err(SendError::NotCreated)?;
            let started = propose(&node, term, &send);
            finish(&node, send, started).await
        });
    }
    let started = propose(&node, term, &send);
    Box::pin(async move { finish(&node, send, started).await })
}

type Started = Result<(Option<SendPlan>, Option<InFlightProposal>), ProposeError>;

fn propose(node: &Node, term: u64, send: &SendPayload) -> Started {
    let mut builder = propose::build(node, term, std::iter::once(send));
    let proposed = builder.propose(node, term, None)?;
    Ok((builder.plan.pop(), proposed))
}

async fn finish(node: &Arc<Node>, send: SendPayload, started: Started) -> Result<SendAck, SendError> {
    let timeout = Duration::from_millis(node.live().storage.sync_flush_timeout_ms);
    match started.map_err(propose::to_send_error)? {
        (Some(SendPlan::Store(staged)), Some(proposed)) => {
            let committed = tokio::time::timeout(timeout, proposed.committed(node)).await;
            let timed_out =
                |_| SendError::Unknown(format!("the message did not reach a quorum within {timeout:?}"));
            Ok(staged.commit(node, &mut committed.map_err(timed_out)?.map_err(propose::to_send_error)?))
        }
        (Some(SendPlan::Reject(rejection)), _) => Err(rejection.into()),
        (Some(SendPlan::Duplicate(duplicate)), _) => {
            // It was not a duplicate after all, and will be treated as new when the client retries.
            let out_of_order_error = || SendError::Rejected(out_of_order());
            duplicate.resolve(node, &send).await?.ok_or_else(out_of_order_error)
        }
        _ => Err(SendError::NotLeader),
    }
}
