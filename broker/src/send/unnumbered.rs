//! Sends in a group with a member that knows no numbers of them: each goes its own way to the leader, and where that dies, `fate.rs` searches
//! the log for the message. Goes with the feature levels below [`NUMBERED_SINCE`](store::codec::NUMBERED_SINCE).

use std::sync::Arc;
use std::time::Duration;

use protocol::command::send::SendRequest;
use raft::{BoxFuture, ProposeError};
use store::codec::EFFECTS_SINCE;

use crate::node::Node;
use crate::request::needs::{Need, Resource};
use crate::request::{Answered, Answers, Function, Lost, Refused, Request, Route, refuse};
use crate::send::outcome::{SendError, Sent, late};
use crate::send::propose::{self, Each, Proposed};
use crate::send::unit::Send;
use crate::send::{check, fate, told};
use crate::state::Action;
use crate::topics::create;

/// The row of such a send in the table of requests.
pub const ROUTE: Route = Route {
    answers: Answers::Leader,
    needs: &[Need(Resource::Topic, &[Action::Pub])],
    reads: false,
    names_client: false,
    is_replayable: false,
    lost: Lost::FindOut(fate::find_out),
    function: Function::Later(|node, request| Box::pin(send(node, request))),
};

/// Takes one send. Its place in the log's order is taken when this is first polled.
pub async fn send(node: Arc<Node>, request: Arc<Request>) -> Answered {
    let header = SendRequest::read(&request)?;
    let client = request.origin.client();
    let send = Send { header, body: request.body.clone(), client, is_late: false };
    match start(&node, request.term.ok_or(Refused::NotLeader)?, send).await {
        Ok(sent) => Ok(told::stored(&node, &request, &sent).into()),
        Err(error) => match Refused::from(error) {
            Refused::No(refusal) => {
                let refused = refuse(&request, refusal.code, refusal.remark).with("outcome", "none");
                Ok(told::with_region(&node, refused).into())
            }
            lost => Err(lost),
        },
    }
}

/// Proposes a send here and now, unless something has to be created first in a group whose log has no effects.
fn start(node: &Arc<Node>, term: u64, send: Send) -> BoxFuture<'static, Result<Sent, SendError>> {
    let node = Arc::clone(node);
    if node.group.views.borrow().group_feature_level < EFFECTS_SINCE {
        return Box::pin(async move {
            let admission =
                check::admit(&send.header, &node.live(), &node.group.tables(), || node.lock_ms())?;
            let (topics, groups) = (admission.new_topics, admission.new_groups);
            create::create(&node, topics, groups).await.map_err(SendError::NotCreated)?;
            let started = propose(&node, term, &send);
            end(&node, send, started).await
        });
    }
    let started = propose(&node, term, &send);
    Box::pin(async move { end(&node, send, started).await })
}

type Started = Result<(Option<Each>, Option<Proposed>), ProposeError>;

fn propose(node: &Node, term: u64, send: &Send) -> Started {
    let mut built = propose::build(node, term, std::iter::once(send));
    let proposed = built.propose(node, term, None)?;
    Ok((built.each.pop(), proposed))
}

async fn end(node: &Arc<Node>, send: Send, started: Started) -> Result<Sent, SendError> {
    let within = Duration::from_millis(node.live().storage.sync_flush_timeout_ms);
    match started.map_err(propose::failed)? {
        (Some(Each::Stores(stores)), Some(proposed)) => {
            let committed = tokio::time::timeout(within, proposed.committed(node)).await;
            let late = |_| SendError::Unknown(format!("no majority has the message after {within:?}"));
            Ok(stores.stored(node, &mut committed.map_err(late)?.map_err(propose::failed)?))
        }
        (Some(Each::Refused(refusal)), _) => Err(refusal.into()),
        (Some(Each::Repeats(seen)), _) => {
            // One that only looked like a repeat is new from now on.
            let again = || SendError::Refused(late());
            seen.settle(node, &send).await?.ok_or_else(again)
        }
        _ => Err(SendError::NotLeader),
    }
}
