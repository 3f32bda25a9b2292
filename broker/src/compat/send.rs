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

use crate::access::networks::Need;
use crate::compat::send_search;
use crate::node::Node;
use crate::request::execute::execute;
use crate::request::{
    HandlerFn, HandlerResult, HandlerSpec, Request, RequestError, ResponseSink, RetryPolicy, ServedBy,
};
use crate::send::leader::check;
use crate::send::leader::propose::{self, InFlightProposal, SendPlan};
use crate::send::outcome::{SendAck, SendError};
use crate::send::{SendPayload, out_of_order, response};
use crate::topics::create;

/// Treats a send as an ordinary leader-only request. It has already been authorized under its own row.
const SPEC: HandlerSpec = HandlerSpec {
    served_by: ServedBy::Leader,
    need: Need::Client,
    permissions: &[],
    reads_disk: false,
    needs_whole_log: false,
    forwards_client_id: false,
    is_replayable: false,
    retry: RetryPolicy::SearchLog(send_search::resolve),
    handler: HandlerFn::Async(|node, request| Box::pin(send(node, request))),
};

/// Accepts one send from a client, or from a peer that forwarded it.
pub fn accept(node: &Arc<Node>, request: Request, mut sink: ResponseSink) {
    if request.origin.connection().is_some() {
        // The feature level may rise at any moment. The token keeps sequenced sends from overtaking this one.
        sink = sink.with_token(Arc::clone(&node.services.sequencer.legacy_sends));
    }
    execute(node, SPEC, request, sink);
}

/// Handles one send on the leader. Its position in the log is fixed when the future is first polled.
async fn send(node: Arc<Node>, request: Arc<Request>) -> HandlerResult {
    let header = SendRequest::read(&request)?;
    let client = request.origin.client();
    let send = SendPayload { header, body: request.body.clone(), client, is_probe: false, user: None };
    match start(&node, request.term.ok_or(RequestError::NotLeader)?, send).await {
        Ok(ack) => Ok(response::ack_response(&node, &request, &ack).into()),
        Err(error) => match RequestError::from(error) {
            RequestError::Rejected(rejection) => {
                let response = rejection.into_response(&request).with("outcome", "none");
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
    Ok((builder.plans.pop(), proposed))
}

async fn finish(node: &Arc<Node>, send: SendPayload, started: Started) -> Result<SendAck, SendError> {
    let timeout = Duration::from_millis(node.live().storage.sync_flush_timeout_ms);
    match started.map_err(|error| propose::to_send_error(node, error))? {
        (Some(SendPlan::Store(staged)), Some(proposed)) => {
            let committed = tokio::time::timeout(timeout, proposed.committed(node)).await;
            let timed_out =
                |_| SendError::Unknown(format!("the message did not reach a quorum within {timeout:?}"));
            let mut committed =
                committed.map_err(timed_out)?.map_err(|error| propose::to_send_error(node, error))?;
            Ok(staged.commit(node, &mut committed))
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
