//! Sends pass the gate: to this node's own log where it leads, to the leader else, and nowhere while it is not known who leads.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use protocol::ResponseCode as code;
use raft::ProposeError;

use crate::node::Node;
use crate::node::group::Group;
use crate::node::who_answers::{LEADER_WITHIN, Leader};
use crate::request::forward::FORWARD_WITHIN;
use crate::request::place::carry_out;
use crate::request::{Answer, Refusal, Request};
use crate::send::ClientSend;
use crate::send::gate::Gate;
use crate::send::gate::{Encoded, Held, Waiting};
use crate::send::once::Seen;
use crate::send::outcome::overtaken;
use crate::send::probe::{self, Next};
use crate::send::propose::{self, Each, Proposed, Stores, refusal_of};
use crate::send::{unnumbered, wire};

/// So long a send waits for room at the leader before it is refused.
pub const ROOM_WITHIN: Duration = Duration::from_secs(1);

/// Where sends go now.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Way {
    /// Into the log of this node, which leads that term.
    Here(u64),
    /// To another node.
    There(Leader),
    /// Nobody is known who takes them.
    Nowhere,
}

/// Where sends go now.
pub fn way(group: &Group) -> Way {
    let view = group.views.borrow();
    if let Some(term) = view.serving_term() {
        return Way::Here(term);
    }
    let other = view.leader.filter(|leader| *leader != group.node_id());
    other.map_or(Way::Nowhere, |node| Way::There(Leader { node, term: view.term }))
}

/// Takes one send by itself.
pub fn take_one(node: &Arc<Node>, request: Request, answer: Answer) {
    if node.group.has_numbers() {
        take(node, ClientSend::read(request, answer).into_iter().collect());
    } else {
        let token = Arc::clone(&node.own::<Gate>().unnumbered);
        carry_out(node, unnumbered::ROUTE, request, answer.with_token(token));
    }
}

/// Takes sends that came one after the other over one connection, in this order. They are answered when it is known what became of each.
pub fn take(node: &Arc<Node>, sends: Vec<ClientSend>) {
    let Some(client) = sends.first().map(|send| send.send.client) else { return };
    proceed(node, client, node.own::<Gate>().lanes.enter(node, client, sends));
}

/// Handles a send that looked like a duplicate to the leader and is not one, which happens if this node had not yet applied its key. It is
/// submitted again unless that could store it behind a later send of its connection.
pub fn resubmit(node: &Arc<Node>, send: ClientSend) {
    let client = send.send.client;
    match node.own::<Gate>().lanes.reenter(send) {
        Ok(next) => proceed(node, client, next),
        Err(send) => send.refused(node, overtaken()),
    }
}

fn proceed(node: &Arc<Node>, client: SocketAddr, next: Next) {
    match next {
        Next::Submit(sends) => submit(node, sends),
        Next::Drain => {
            let node = Arc::clone(node);
            platform::spawn(async move {
                while let Some(round) = node.own::<Gate>().lanes.next_round(client) {
                    probe::run_round(&node, round, |sends| submit(&node, sends)).await;
                }
            });
        }
        Next::Wait => {}
    }
}

/// Passes sends through the gate, or queues them until it opens.
fn submit(node: &Arc<Node>, sends: Vec<ClientSend>) {
    let Some(came) = sends.first().map(|send| send.came) else { return };
    let Err((sends, held)) = pass(node, sends, false) else { return };
    let within = match held {
        Held::Shut => LEADER_WITHIN,
        Held::Full => ROOM_WITHIN,
    };
    node.own::<Gate>().lock().wait(Waiting { sends, held, deadline: came + within });
    node.own::<Gate>().unsettled.notify_one();
}

/// Lets sends pass if they may. `has_waited`: their turn has come.
///
/// # Errors
/// With the sends, and why they may not.
pub fn pass(
    node: &Arc<Node>,
    sends: Vec<ClientSend>,
    has_waited: bool,
) -> Result<(), (Vec<ClientSend>, Held)> {
    match way(&node.group) {
        Way::Here(term) => pass_here(node, term, sends, has_waited),
        Way::There(leader) => pass_there(node, leader.term, sends, has_waited),
        Way::Nowhere => Err((sends, Held::Shut)),
    }
}

fn pass_there(
    node: &Arc<Node>,
    term: u64,
    sends: Vec<ClientSend>,
    has_waited: bool,
) -> Result<(), (Vec<ClientSend>, Held)> {
    let bytes = match wire::bundle(sends.iter().map(|send| &send.send)) {
        Ok(bytes) => bytes,
        // Larger than any entry may be.
        Err(error) => {
            let refusal = Refusal::new(code::MESSAGE_ILLEGAL, error.to_string());
            for send in sends {
                send.refused(node, refusal.clone());
            }
            return Ok(());
        }
    };
    let stored_bytes = sends.iter().map(|send| send.send.unit_bytes()).sum();
    let gate = &node.own::<Gate>();
    let mut state = gate.lock();
    if !gate.lets_pass(&mut state, term, has_waited) {
        return Err((sends, Held::Shut));
    }
    let deadline = sends.first().map_or(Duration::ZERO, |send| send.came) + FORWARD_WITHIN;
    state.open(sends, Some(Encoded { bytes, stored_bytes }), deadline);
    drop(state);
    gate.to_leader.notify_one();
    Ok(())
}

fn pass_here(
    node: &Arc<Node>,
    term: u64,
    sends: Vec<ClientSend>,
    has_waited: bool,
) -> Result<(), (Vec<ClientSend>, Held)> {
    let mut built = propose::build(node, term, sends.iter().map(|send| &send.send));
    let open = answer_others(node, sends, &mut built.each);
    let gate = &node.own::<Gate>();
    let mut state = gate.lock();
    if !open.is_empty() && !gate.lets_pass(&mut state, term, has_waited) {
        return Err((open, Held::Shut));
    }
    let proposed = match built.propose(node, term, Some((gate.own.run(), state.next()))) {
        Ok(Some(proposed)) => proposed,
        Ok(None) => return Ok(()),
        Err(ProposeError::Overloaded) => return Err((open, Held::Full)),
        Err(error) => {
            let Some(refusal) = refusal_of(&error) else { return Err((open, Held::Shut)) };
            drop(state);
            for send in open {
                send.refused(node, refusal.clone());
            }
            return Ok(());
        }
    };
    let within = Duration::from_millis(node.live().storage.sync_flush_timeout_ms);
    let first = state.open(open, None, node.monotonic() + within);
    drop(state);
    let node = Arc::clone(node);
    platform::spawn(async move { end(&node, term, first, proposed, built.each).await });
    Ok(())
}

/// Answers those that are not stored, and takes them out of both.
fn answer_others(node: &Arc<Node>, sends: Vec<ClientSend>, each: &mut Vec<Each>) -> Vec<ClientSend> {
    if each.iter().all(|each| matches!(each, Each::Stores(_))) {
        return sends;
    }
    let mut open = Vec::with_capacity(sends.len());
    for (send, one) in sends.into_iter().zip(std::mem::take(each)) {
        match one {
            Each::Stores(_) => {
                open.push(send);
                each.push(one);
            }
            Each::Refused(refusal) => send.refused(node, refusal),
            Each::Repeats(seen) => drop(platform::spawn(repeat(Arc::clone(node), send, seen))),
        }
    }
    open
}

/// Answers sends that this node proposed in `term`, if it can be said what became of them: else `settle.rs` does, after the term.
async fn end(node: &Arc<Node>, term: u64, first: u64, proposed: Proposed, each: Vec<Each>) {
    let gate = &node.own::<Gate>();
    match proposed.committed(node).await {
        Ok(mut committed) => {
            let last = first + each.len() as u64 - 1;
            let mut sends = gate.close(first, Some(last)).unwrap_or_default().into_iter();
            // Each of them, also where nobody waits for the answer any more.
            let answers = stores(each).filter_map(|stores| {
                let sent = stores.stored(node, &mut committed);
                Some(sends.next()?.stored_as(node, &sent))
            });
            Answer::send_all(answers);
        }
        Err(error) => {
            let refusal = propose::refusal_after(node, term, &error).await;
            let Some(refusal) = refusal else { return gate.unsettled.notify_one() };
            stores(each).for_each(|stores| stores.refused(&refusal));
            let sends = gate.close(first, None).unwrap_or_default();
            for send in sends {
                send.refused(node, refusal.clone());
            }
        }
    }
}

fn stores(each: Vec<Each>) -> impl Iterator<Item = Box<Stores>> {
    each.into_iter().filter_map(|each| if let Each::Stores(stores) = each { Some(stores) } else { None })
}

/// Answers a message that was sent before.
async fn repeat(node: Arc<Node>, send: ClientSend, seen: Seen) {
    match seen.settle(&node, &send.send).await {
        Ok(Some(sent)) => send.stored(&node, &sent),
        Ok(None) => resubmit(&node, send),
        Err(error) => send.failed(&node, error),
    }
}
