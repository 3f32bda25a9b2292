//! Where a request is done: here, or at the leader; and what is done where a leader is lost with it.
//!
//! While the lead changes hands it is looked again, for [`LEADER_WITHIN`] at most: nothing has been done then, so nothing is
//! doubled. With no leader in sight the client is told so, so that its own next attempt is not eaten by waiting. A change waits
//! longer, for [`FORWARD_WITHIN`]: it is mostly a tool that asks for one, and tools do not try again.

use std::sync::Arc;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use platform::mutants::is_planted;
use protocol::{Command, ResponseCode as code};
use raft::node_name;
use tracing::debug;

use crate::node::Node;
use crate::node::group::Group;
use crate::node::who_answers::{LEADER_WITHIN, Verdict, who_answers};
use crate::request::forward::{FORWARD_WITHIN, Forwarded, forward, is_not_leader, not_leader};
use crate::request::{
    Answer, Answered, Answers, Asked, Fate, Function, Lost, Made, Origin, Refused, Request, Route, Told,
    done, refuse, unknown,
};

use crate::state::{Found, OwnChanges};

/// How soon it is looked again who leads.
const LOOK_AGAIN: Duration = Duration::from_millis(5);

/// Has a request done, and answers it.
pub fn carry_out(node: &Arc<Node>, route: Route, request: Request, answer: Answer) {
    let (route, request) = numbered(node, route, request);
    let is_here = route.answers == Answers::Any || node.group.is_ready();
    if is_here && request.is_pinned && request.term != Some(node.group.views.borrow().term) {
        return tell_refused(route, &request, Refused::NotLeader, answer);
    }
    if !is_here {
        platform::spawn(elsewhere(Arc::clone(node), route, request, answer));
        return;
    }
    if !route.reads {
        return begin(node, route, request, answer);
    }
    let Some(place) = node.lookups.place() else {
        let remark = "too many requests that read old messages wait for the disk";
        return answer.send(refuse(&request, code::SYSTEM_BUSY, remark));
    };
    let node = Arc::clone(node);
    place.read(move || begin(&node, route, request, answer));
}

/// Gives the change that a client of this node asks for its number.
fn numbered(node: &Node, mut route: Route, mut request: Request) -> (Route, Request) {
    if let Lost::Numbered(_, otherwise) = route.lost
        && request.change.is_none()
    {
        if node.group.has_numbers() && matches!(request.origin, Origin::Client(_)) {
            request.change = Some(Arc::new(node.own::<Arc<OwnChanges>>().open()));
        } else {
            route.lost = *otherwise;
        }
    }
    (route, request)
}

/// Does it here, as far as that goes without waiting.
fn begin(node: &Arc<Node>, route: Route, request: Request, answer: Answer) {
    let (request, asked) = decided_now(node, route, request);
    match route.function {
        Function::Keeps(function) => function(node, request, answer),
        Function::Now(function) => {
            let answered = function(node, &request);
            end(node, route, &Arc::new(request), asked, answered, answer);
        }
        Function::Later(function) => {
            let request = Arc::new(request);
            let mut doing = function(Arc::clone(node), Arc::clone(&request));
            if let Poll::Ready(answered) = doing.as_mut().poll(&mut Context::from_waker(Waker::noop())) {
                return end(node, route, &request, asked, answered, answer);
            }
            let node = Arc::clone(node);
            platform::spawn(async move {
                let answered = doing.await;
                end(&node, route, &request, asked, answered, answer);
            });
        }
    }
}

/// A request that the leader answers is of the term in which it is done.
fn decided_now(node: &Node, route: Route, mut request: Request) -> (Request, Option<Asked>) {
    if route.answers == Answers::Any {
        return (request, None);
    }
    let (applied_index, serving_term) = {
        let view = node.group.views.borrow();
        (view.applied_index, view.serving_term())
    };
    request.term = request.term.or(serving_term);
    let deadline = node.monotonic() + FORWARD_WITHIN;
    let asked = request.term.map(|term| Asked { term, applied_index, deadline });
    (request, asked)
}

/// Answers what was done, or goes on where this node lost the lead.
fn end(
    node: &Arc<Node>,
    route: Route,
    request: &Arc<Request>,
    asked: Option<Asked>,
    answered: Answered,
    answer: Answer,
) {
    let is_forwarded = matches!(request.origin, Origin::Peer(_));
    let refused = match answered {
        Ok(told) => return answer.tell(told),
        // Whoever forwarded it goes on: two nodes that each take the other for the leader could loop.
        Err(refused) if is_forwarded || request.is_pinned => refused,
        Err(Refused::NotLeader)
            if !matches!(route.lost, Lost::Once) && node.monotonic() < request.since + patience(request) =>
        {
            let (node, request) = (Arc::clone(node), anew(request));
            platform::spawn(async move {
                // What is known of who leads may be a moment old.
                tokio::time::sleep(LOOK_AGAIN).await;
                elsewhere(node, route, request, answer).await;
            });
            return;
        }
        Err(Refused::Unknown(reason)) if !matches!(route.lost, Lost::Once | Lost::IfNotDone) => {
            let (node, request) = (Arc::clone(node), Arc::clone(request));
            platform::spawn(async move {
                match find_out(&node, &request, route.lost, asked).await {
                    Fate::Done(reply) => answer.send(reply),
                    Fate::NotDone => elsewhere(node, route, anew(&request), answer).await,
                    Fate::Unknown(_) => answer.send(unknown(&request, &reason)),
                }
            });
            return;
        }
        Err(refused) => refused,
    };
    tell_refused(route, request, refused, answer);
}

/// The same request, for another leader.
fn anew(request: &Request) -> Request {
    Request { term: request.term.filter(|_| request.is_pinned), ..request.clone() }
}

fn tell_refused(route: Route, request: &Request, refused: Refused, answer: Answer) {
    match refused {
        // The proxy asks the next leader for the outcome.
        Refused::NotLeader | Refused::Unknown(_) if request.is_pinned => {
            tell_refused(route, request, Refused::HangUp, answer);
        }
        // The proxy keeps every request until it is answered, also one that its client sent one-way.
        Refused::Silent if request.is_pinned => answer.send(done(request)),
        // Only of what the leader changes it is said that nothing came of it.
        Refused::No(refusal) if route.answers == Answers::Any || refusal.code == code::SUCCESS => {
            answer.send(refuse(request, refusal.code, refusal.remark));
        }
        Refused::No(refusal) => {
            answer.send(refuse(request, refusal.code, refusal.remark).with("outcome", "none"));
        }
        Refused::NotLeader => answer.send(not_leader(request)),
        Refused::Unknown(reason) => answer.send(unknown(request, &reason)),
        Refused::Silent => drop(answer),
        Refused::HangUp => {
            drop(answer);
            if let Origin::Client(connection) = &request.origin {
                connection.displace();
            }
        }
    }
}

/// What came of a request that a leader took and did not answer.
async fn find_out(node: &Arc<Node>, request: &Arc<Request>, lost: Lost, asked: Option<Asked>) -> Fate {
    match (lost, asked) {
        (Lost::Again, _) => Fate::NotDone,
        (Lost::FindOut(_) | Lost::Numbered(..), _) if is_planted("sent-again-unasked") => Fate::NotDone,
        (Lost::Numbered(made, _), Some(asked)) => find_change(node, request, made, asked).await,
        (Lost::FindOut(find_out), Some(asked)) => {
            find_out(Arc::clone(node), Arc::clone(request), asked).await
        }
        _ => Fate::Unknown(String::new()),
    }
}

/// What came of a change, by its number.
async fn find_change(node: &Node, request: &Request, made: Made, asked: Asked) -> Fate {
    let left = asked.deadline.saturating_sub(node.monotonic());
    if tokio::time::timeout(left, settled(&node.group, asked.term)).await.is_err() {
        return Fate::Unknown("no other leader in time".to_owned());
    }
    match request.change.as_ref().map_or(Found::Unseen, |change| change.find()) {
        Found::Made(values) => made(request, &values).map_or_else(
            || Fate::Unknown("it was made, and its outcome cannot be read".to_owned()),
            |answer| Fate::Done(answer.into()),
        ),
        Found::NotMade => Fate::NotDone,
        Found::Unseen => Fate::Unknown("this node was away when the lead changed hands".to_owned()),
    }
}

/// Has a request done that only the leader may answer, from a node that does not lead.
async fn elsewhere(node: Arc<Node>, route: Route, request: Request, answer: Answer) {
    let request = Arc::new(if route.names_client { with_client(&node, request) } else { request });
    match at_leader(&node, route, &request).await {
        Ok(Some(told)) => answer.tell(told),
        // This node leads after all.
        Ok(None) => carry_out(&node, route, anew(&request), answer),
        Err(refused) => tell_refused(route, &request, refused, answer),
    }
}

/// How long a leader is looked for.
fn patience(request: &Request) -> Duration {
    if request.change.is_some() { FORWARD_WITHIN } else { LEADER_WITHIN }
}

/// What the leader answers; `None` if that is this node.
async fn at_leader(node: &Arc<Node>, route: Route, request: &Arc<Request>) -> Result<Option<Told>, Refused> {
    let mut deadline = request.since + patience(request);
    loop {
        let left = deadline.saturating_sub(node.monotonic());
        let applied_index = node.group.views.borrow().applied_index;
        match who_answers(&node.group, left).await {
            Verdict::Here => return Ok(None),
            Verdict::There(_) if request.is_pinned || matches!(request.origin, Origin::Peer(_)) => {
                return Err(Refused::NotLeader);
            }
            Verdict::There(leader) => {
                match forward(&node.group, leader, request.origin.client(), request, request.ticket().number)
                    .await
                {
                    Forwarded::Reply(reply) if !is_not_leader(&reply) => return Ok(Some(reply.into())),
                    Forwarded::Reply(_) => {}
                    Forwarded::Taken => return Err(Refused::Silent),
                    Forwarded::NotDone(reason) => {
                        debug!(code = request.code, leader = node_name(leader.node), reason, "not forwarded");
                    }
                    Forwarded::Unknown { reason, in_term } => {
                        // The client waits, and its request is not lost yet.
                        deadline = request.since + FORWARD_WITHIN;
                        let asked = in_term.then_some(Asked { term: leader.term, applied_index, deadline });
                        match find_out(node, request, route.lost, asked).await {
                            Fate::Done(reply) => return Ok(Some(reply.into())),
                            Fate::NotDone => {}
                            Fate::Unknown(why) if why.is_empty() => return Err(Refused::Unknown(reason)),
                            Fate::Unknown(why) => return Err(Refused::Unknown(format!("{reason}; {why}"))),
                        }
                    }
                }
            }
            Verdict::Nobody => {}
        }
        if node.monotonic() >= deadline {
            return Err(Refused::NotLeader);
        }
        tokio::time::sleep(LOOK_AGAIN).await;
    }
}

/// What a node hears that asks the leader for a word which only that may give.
pub enum Heard {
    /// This node leads itself.
    Here,
    /// The leader's answer.
    Leader(Command),
    /// Nobody gives it in time.
    Nobody,
}

/// Asks the leader, and the next one if it does not answer, for `within` at most. `command` changes nothing. `is_answer`: any other reply is
/// none.
pub async fn ask_leader(
    node: &Node,
    origin: &Origin,
    command: &Command,
    within: Duration,
    is_answer: impl Fn(&Command) -> bool,
) -> Heard {
    let deadline = node.monotonic() + within;
    loop {
        let left = deadline.saturating_sub(node.monotonic());
        match (who_answers(&node.group, left).await, origin) {
            (Verdict::Here, _) => return Heard::Here,
            // Forwarded once already.
            (_, Origin::Peer(_)) => return Heard::Nobody,
            (Verdict::There(leader), Origin::Client(connection)) => {
                let forwarded = forward(&node.group, leader, connection.peer(), command, None).await;
                if let Forwarded::Reply(reply) = forwarded
                    && is_answer(&reply)
                {
                    return Heard::Leader(reply);
                }
            }
            (Verdict::Nobody, _) => {}
        }
        if node.monotonic() >= deadline {
            return Heard::Nobody;
        }
        tokio::time::sleep(LOOK_AGAIN).await;
    }
}

/// Field by which a node that does not lead tells the leader which client a request is from.
const CLIENT_ID: &str = "clientId";

fn with_client(node: &Node, request: Request) -> Request {
    let Some(client_id) = client_of(node, &request) else { return request };
    Request { command: request.command.with(CLIENT_ID, client_id), ..request }
}

/// The member of its consumer group that a request is from, if it is known.
pub fn client_of(node: &Node, request: &Request) -> Option<String> {
    let group = request.ext.get("consumerGroup").unwrap_or_default();
    match &request.origin {
        Origin::Client(connection) => node.clients().consumers.client_id(group, connection.id()),
        Origin::Peer(_) => request.ext.get(CLIENT_ID).map(str::to_owned),
    }
}

/// Returns the log index of the first entry of a term after `term`, once it is committed and applied here.
pub async fn settled(group: &Group, term: u64) -> u64 {
    let mut views = group.raft.views();
    loop {
        let applied = views.borrow_and_update().applied_index;
        let starts = group.log.term_starts();
        let later = starts.iter().find(|start| start.term > term && start.log_index <= applied);
        if let Some(later) = later {
            return later.log_index;
        }
        if views.changed().await.is_err() {
            std::future::pending::<()>().await; // this node is stopped, and nobody waits for long
        }
    }
}
