//! Answers calls from the brokers on the group's other nodes.

use std::net::SocketAddr;
use std::sync::{Arc, OnceLock, Weak};

use bytes::{Bytes, BytesMut};
use platform::Spawner;
use raft::{BoxFuture, NodeId, PeerHandler};
use store::codec::{self, Record};
use tokio::sync::oneshot;
use tracing::warn;

use crate::clients::{push, sync};
use crate::door::remoting;
use crate::housekeeping::standstill::Standstill;
use crate::housekeeping::{repair, retention, second_name};
use crate::node::Node;
use crate::node::confirm::confirm_here;
use crate::node::group::SUBMIT_WITHIN;
use crate::node::others::Others;
use crate::node::peer_call::{PeerRequest, PeerResponse};
use crate::node::routes::Routes;
use crate::node::second_name::SecondName;
use crate::node::submit::{self, SubmitError, SubmitHereError, Ticket};
use crate::request::{Answer, Origin, Request, Table};
use crate::send::for_others::ForOthers;
use crate::send::wire::Head;
use crate::state::{Change, OpenChange, Outcome};

/// The door for peers. It exists before the broker does, because the Raft node wants it at its start.
pub struct PeerDoor {
    node: OnceLock<(Weak<Node>, Table)>,
    /// Takes what other nodes bring for the log.
    sends: ForOthers,
    /// The broker's own runtime: calls come in on the Raft node's thread, which all but sends leave at once.
    spawner: Spawner,
}

impl PeerDoor {
    /// A door that answers "not yet" until [`PeerDoor::open`].
    pub fn new(spawner: Spawner) -> Self {
        Self { node: OnceLock::new(), sends: ForOthers::default(), spawner }
    }

    /// From now on calls are answered by `node`, requests as the table says.
    ///
    /// # Panics
    /// If it was opened before.
    pub fn open(&self, node: &Arc<Node>, table: Table) {
        assert!(self.node.set((Arc::downgrade(node), table)).is_ok(), "the door for peers is opened once");
    }
}

impl PeerHandler for PeerDoor {
    fn call(&self, from: NodeId, request: Bytes) -> BoxFuture<'static, Bytes> {
        let opened = self.node.get().and_then(|(node, table)| Some((node.upgrade()?, *table)));
        let Some((node, table)) = opened else {
            return Box::pin(std::future::ready(PeerResponse::NotLeader.to_bytes()));
        };
        if codec::kind_of(&request) == Some(Head::KIND) {
            return self.sends.take(&node, from, request);
        }
        let answering = self.spawner.spawn(answer(node, table, from, request));
        Box::pin(async move {
            let response = answering.await.unwrap_or_else(|error| PeerResponse::Failed(error.to_string()));
            response.to_bytes()
        })
    }
}

async fn answer(node: Arc<Node>, table: Table, from: NodeId, request: Bytes) -> PeerResponse {
    match codec::decode::<PeerRequest>(&request) {
        Ok(PeerRequest::Forward { client, frame }) => {
            forward(&node, table, client, Ticket::default(), &frame).await
        }
        // It may have lain in a socket while this node stood still, and has been given to another leader since.
        Ok(PeerRequest::ForwardInTerm { term, .. } | PeerRequest::ForwardNumbered { term, .. })
            if node.group.serving_term() != Some(term) =>
        {
            PeerResponse::NotLeader
        }
        Ok(PeerRequest::ForwardInTerm { term, client, frame }) => {
            forward(&node, table, client, Ticket::in_term(term), &frame).await
        }
        Ok(PeerRequest::ForwardNumbered { term, number, client, frame }) => {
            let ticket = Ticket { term: Some(term), number: Some(number) };
            forward(&node, table, client, ticket, &frame).await
        }
        Ok(PeerRequest::Propose(change)) => propose(&node, change).await,
        Ok(PeerRequest::ConfirmLeader) => confirm(&node).await,
        Ok(PeerRequest::Stretch(_)) => {
            PeerResponse::Failed("this build mends entry by entry, and gives no stretches".into())
        }
        Ok(PeerRequest::Entries { first_index, next_index }) => {
            repair::give(&node, first_index, next_index).await
        }
        Ok(PeerRequest::TakeSecondName { version }) => take_second_name(&node, version),
        Ok(PeerRequest::DeleteSegments(request)) => retention::answer_peer(&node, from, request).await,
        // The registry is stale until it has been reset.
        Ok(PeerRequest::SyncClients(_) | PeerRequest::PushToClient(_))
            if node.own::<Standstill>().is_long(node.monotonic()) =>
        {
            PeerResponse::Refused("the node has been paused".into())
        }
        Ok(PeerRequest::SyncClients(request)) => sync::answer_peer(&node, from, request).await,
        Ok(PeerRequest::PushToClient(request)) => push::answer_peer(&node, request).await,
        Ok(PeerRequest::Facts) => {
            let running = node.own::<Others>().uncorrected(node.monotonic());
            PeerResponse::Facts {
                running_ms: running.as_millis() as u64,
                log_min: node.group.log.ends().min.0,
            }
        }
        Err(error) => {
            warn!(from, %error, "call from a peer not understood");
            PeerResponse::Failed(format!("call not understood: {error}"))
        }
    }
}

/// A node that is about to be stopped takes it no more: then it is given to another one.
fn take_second_name(node: &Node, version: i64) -> PeerResponse {
    if !node.config.failover.second_name || node.own::<Routes>().drains() || !node.group.is_caught_up() {
        return PeerResponse::Refused("this node does not take the second name".into());
    }
    let now = node.monotonic();
    node.own::<SecondName>().take(version, now + second_name::HELD_FOR);
    node.own::<Routes>().is_named(now);
    PeerResponse::Taken
}

async fn confirm(node: &Node) -> PeerResponse {
    match confirm_here(node).await {
        Ok(leader) => serde_json::to_string(&leader)
            .map_or_else(|error| PeerResponse::Failed(error.to_string()), PeerResponse::Confirmed),
        Err(error) => PeerResponse::Failed(error.to_string()),
    }
}

async fn forward(
    node: &Arc<Node>,
    table: Table,
    client: SocketAddr,
    ticket: Ticket,
    frame: &[u8],
) -> PeerResponse {
    let request = match protocol::frame::decode(&mut BytesMut::from(frame)) {
        Ok(Some(request)) => request,
        Ok(None) => return PeerResponse::Failed("forwarded frame is cut short".into()),
        Err(error) => return PeerResponse::Failed(error.to_string()),
    };
    let oneway = request.is_oneway();
    let (sender, reply) = oneshot::channel();
    let request = Request {
        term: ticket.term,
        change: ticket.number.map(|number| Arc::new(OpenChange::of_peer(number))),
        ..Request::new(request, Origin::Peer(client), node.monotonic())
    };
    remoting::dispatch(node, table, request, Answer::to_task(sender));
    if oneway {
        return PeerResponse::Taken;
    }
    let Ok(reply) = reply.await else {
        return PeerResponse::Failed("the leader gave no reply".into());
    };
    let mut command = reply.head;
    if !reply.chunks.is_empty() {
        let mut body = BytesMut::from(&command.body[..]);
        for chunk in &reply.chunks {
            body.extend_from_slice(chunk);
        }
        command.body = body.freeze();
    }
    match command.encode() {
        Ok(frame) => PeerResponse::Frame(frame.to_vec()),
        Err(error) => PeerResponse::Failed(error.to_string()),
    }
}

async fn propose(node: &Node, change: Change) -> PeerResponse {
    // Who does not lead says so, whatever room there is.
    if node.group.is_ready()
        && let Err(error) = node.group.check_room(&change)
    {
        return response(Err(SubmitHereError::Other(error)));
    }
    response(submit::submit_here(&node.group.raft, &change, SUBMIT_WITHIN).await)
}

/// What the calling node is told, which tells its client the same as this node would.
fn response(submitted: Result<Outcome, SubmitHereError>) -> PeerResponse {
    match submitted {
        Ok(outcome) => PeerResponse::Outcome(outcome),
        Err(SubmitHereError::NotLeader { .. } | SubmitHereError::Other(SubmitError::NoLeader)) => {
            PeerResponse::NotLeader
        }
        Err(SubmitHereError::Other(SubmitError::Refused(reason))) => PeerResponse::Refused(reason),
        Err(SubmitHereError::Other(SubmitError::Unknown(reason))) => PeerResponse::Failed(reason),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// What a leader refuses for want of room was told as "outcome unknown" at every other node.
    #[test]
    fn a_refusal_reaches_the_client_of_another_node_in_the_same_words() {
        let room = || SubmitError::Refused("no room: 9 bytes".into());
        let there = codec::decode(&response(Err(SubmitHereError::Other(room()))).to_bytes());
        let told = submit::outcome_at_leader(there).unwrap_err();
        assert!(told.is_none());
        assert_eq!(told.to_string(), room().to_string());
        let unknown = SubmitHereError::Other(SubmitError::Unknown("not applied".into()));
        let told = submit::outcome_at_leader(codec::decode(&response(Err(unknown)).to_bytes())).unwrap_err();
        assert_eq!((told.is_none(), told.to_string()), (false, "outcome unknown: not applied".into()));
    }
}
