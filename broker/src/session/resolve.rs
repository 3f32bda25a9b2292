//! The outcome of the requests that were open when a proxy session ended.
//!
//! Each gets one of three verdicts. *Applied*: the proxy receives the response that was lost. *Repeat*: it had no effect, or may safely have
//! it twice, and the proxy receives nothing. Otherwise the proxy receives an error for the client.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::BytesMut;
use platform::mutants::is_planted;
use protocol::command::send::SendRequest;
use protocol::command::session::ResolveRequest;
use protocol::{Command, ResponseCode as code, frame};
use raft::{Priority, Proposal};
use store::codec;

use super::{Session, Sessions, not_leader, unreadable};
use crate::node::Node;
use crate::request::{Lost, Origin, Refusal, Request, Table, done, refuse, unknown};
use crate::send::stored::sent_at;
use crate::send::{Send, is_send, late, stored_original, told};
use crate::state::{SessionJournal, SessionWrites, Taken};

const BARRIER_TIMEOUT: Duration = Duration::from_secs(2);
const NOT_IN_JOURNAL: &str = "the leader changed, and the new one has no record of that time";

/// Answers a `RESOLVE_REQUESTS` that arrived in `session`.
///
/// # Errors
/// If the outcomes cannot be known now; the proxy then opens another session and asks again.
pub async fn resolve(
    node: &Arc<Node>,
    table: Table,
    session: &Session,
    request: Request,
) -> Result<Command, Refusal> {
    let previous = ResolveRequest::read(&request).map_err(unreadable)?;
    let mut frames = BytesMut::from(&request.body[..]);
    let open = std::iter::from_fn(|| frame::decode(&mut frames).transpose());
    let open: Vec<Command> = open.collect::<Result<_, _>>().map_err(unreadable)?;
    // A leader serves only after it has applied everything of earlier terms. In the same term, proposals may still be in flight.
    if previous.term as u64 == session.term && open.iter().any(|command| is_numbered(table, command)) {
        barrier(node, session.term).await?;
    }
    let mut writes =
        node.own::<Arc<SessionJournal>>().writes(previous.session as u64, previous.applied_index as u64);
    // Terms never go back, so this is another group under the same name.
    writes.is_complete &= previous.term as u64 <= session.term;
    if is_planted("sent-again-unasked") {
        writes = SessionWrites { is_complete: true, ..SessionWrites::default() };
    }
    let has_stored_sends = !writes.sends.is_empty();
    let (reader, origin) = (Arc::clone(node), request.origin.clone());
    let responses = move || {
        let mut body = Vec::new();
        for response in
            open.into_iter().filter_map(|command| response_to(&reader, table, &writes, &origin, command))
        {
            response.encode_to(&mut body).map_err(unreadable)?;
        }
        Ok(body)
    };
    // The response to a stored send is built from the message in the log, which may be cold.
    let body = if has_stored_sends { node.lookups.run(responses).await } else { Some(responses()) };
    let body: Result<_, Refusal> =
        body.ok_or_else(|| Refusal::new(code::SYSTEM_BUSY, "too many reads wait for the disk"))?;
    Ok(done(&request).with_body(body?))
}

/// Whether the log records the request's sequence number.
fn is_numbered(table: Table, command: &Command) -> bool {
    is_send(command.code) || table(command.code).is_some_and(|route| matches!(route.lost, Lost::Numbered(..)))
}

/// Returns once everything that fenced sessions have proposed in `term` is applied or can no longer be. Resolving needs no permission, so
/// this writes to the log only on behalf of a session that was permitted to write.
async fn barrier(node: &Node, term: u64) -> Result<(), Refusal> {
    let sessions = node.own::<Sessions>();
    let fenced = sessions.fenced_writers.load(Ordering::Acquire);
    if sessions.settled_writers.load(Ordering::Acquire) >= fenced {
        return Ok(());
    }
    let nothing = codec::encode(&Taken::new(0, 0, Vec::new())).map_err(unreadable)?;
    // On a full disk it may use the reserve, but not the part that is kept for freeing the disk.
    let proposal = Proposal::default().with_effect(nothing).with_priority(Priority::Release);
    match tokio::time::timeout(BARRIER_TIMEOUT, node.group.raft.propose_in_term(term, proposal)).await {
        Ok(Ok(_)) => {
            sessions.settled_writers.fetch_max(fenced, Ordering::AcqRel);
            Ok(())
        }
        Ok(Err(_)) | Err(_) => Err(not_leader()),
    }
}

/// The response to an open request; `None` if the proxy is to repeat it.
fn response_to(
    node: &Node,
    table: Table,
    writes: &SessionWrites,
    origin: &Origin,
    command: Command,
) -> Option<Command> {
    if is_send(command.code) {
        return response_to_send(node, writes, origin, &command);
    }
    let route = table(command.code)?;
    let Lost::Numbered(made, _) = route.lost else {
        let may_repeat = route.is_replayable || matches!(route.lost, Lost::Again);
        return (!may_repeat).then(|| unknown(&command, "the leader changed before it answered"));
    };
    let Some(values) = writes.changes.get(&sequence_of(&command)) else {
        return (!writes.is_complete).then(|| unknown(&command, NOT_IN_JOURNAL));
    };
    let request = Request::new(command, origin.clone(), node.monotonic());
    made(&request, values)
        .or_else(|| Some(unknown(&request, "it was applied, but its result cannot be read")))
}

fn response_to_send(
    node: &Node,
    writes: &SessionWrites,
    origin: &Origin,
    command: &Command,
) -> Option<Command> {
    let (sequence, header) = (sequence_of(command), SendRequest::read(command).ok()?);
    let send = Send { header, body: command.body.clone(), client: origin.client(), is_late: false };
    if let Some(receipt) = writes.sends.get(&sequence) {
        return Some(match sent_at(node, &send, receipt.clone()) {
            Some(sent) => told::stored(node, command, &sent),
            None => unknown(command, "it is stored, but cannot be read now"),
        });
    }
    if !writes.is_complete {
        return Some(unknown(command, NOT_IN_JOURNAL));
    }
    // Repeating it now would store it behind a later send of the same connection.
    writes.sends.range(sequence..).next()?;
    if node.group.tables().sent_keys().window_s(&send.header.topic).is_some() {
        // The log has no record of a send that was answered as a duplicate.
        return Some(match stored_original(node, &send) {
            Some(sent) => told::stored(node, command, &sent),
            None => unknown(command, "the previous leader may have recognized it as a duplicate"),
        });
    }
    let Refusal { code, remark } = late();
    Some(refuse(command, code, remark).with("outcome", "none"))
}

/// A relayed request's sequence number in its session.
pub fn sequence_of(command: &Command) -> u64 {
    u64::from(command.opaque as u32)
}
