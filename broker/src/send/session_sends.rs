//! The sends of one proxy session: proposed in order, under the proxy's sequence numbers, and in the session's term only.
//!
//! They are never forwarded or resubmitted. When the node cannot finish one, it closes the connection, and the proxy asks the next leader
//! for the outcome (`session/resolve.rs`).

use std::collections::VecDeque;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::time::Duration;

use raft::ProposeError;
use remoting::Connection;

use crate::node::Node;
use crate::request::{Answer, Refusal};
use crate::send::ClientSend;
use crate::send::for_others::ROOM_AGAIN;
use crate::send::once::{Seen, is_key_known};
use crate::send::outcome::{Sent, overtaken};
use crate::send::pass::ROOM_WITHIN;
use crate::send::propose::{self, Each, Proposed, Stores, refusal_of, too_much};
use crate::send::unit::Send;

/// Sends with consecutive sequence numbers, which go into one log entry.
pub struct SessionBundle {
    /// Sequence number of the first.
    pub first: u64,
    pub sends: VecDeque<ClientSend>,
    /// Held until the sends are proposed or refused, so that fencing the session waits for them.
    pub token: Arc<()>,
}

/// See the module.
pub struct SessionSends {
    id: u64,
    term: u64,
    connection: Weak<Connection>,
    /// Bundles behind one that has to wait, while a task works them off. Bounded by the connection's limit on requests in flight.
    backlog: Mutex<Option<VecDeque<SessionBundle>>>,
    /// A send was left to the next session, and no later one may overtake it.
    is_aborted: AtomicBool,
}

impl SessionSends {
    pub fn new(id: u64, term: u64, connection: &Arc<Connection>) -> Self {
        let connection = Arc::downgrade(connection);
        Self { id, term, connection, backlog: Mutex::default(), is_aborted: AtomicBool::new(false) }
    }

    fn lock(&self) -> MutexGuard<'_, Option<VecDeque<SessionBundle>>> {
        self.backlog.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Proposes a bundle, at once unless it or an earlier one has to wait. Only the connection's read task calls this.
    pub fn submit(self: &Arc<Self>, node: &Arc<Node>, mut bundle: SessionBundle) {
        if let Some(backlog) = &mut *self.lock() {
            return backlog.push_back(bundle);
        }
        if !bundle.sends.iter().any(|send| may_be_duplicate(node, send)) {
            let Err(sends) = self.propose(node, bundle.first, bundle.sends) else { return };
            bundle.sends = sends;
        }
        *self.lock() = Some(VecDeque::from([bundle]));
        platform::spawn(Arc::clone(self).drain(Arc::clone(node)));
    }

    /// Takes the oldest bundle off the backlog, which ends when it is empty.
    fn next_bundle(&self) -> Option<SessionBundle> {
        let mut backlog = self.lock();
        let next = backlog.as_mut()?.pop_front();
        backlog.take_if(|_| next.is_none());
        next
    }

    /// Works off the backlog. A possible duplicate is checked before anything behind it is proposed.
    async fn drain(self: Arc<Self>, node: Arc<Node>) {
        while let Some(SessionBundle { mut first, mut sends, token: _token }) = self.next_bundle() {
            while let Some(send) = sends.pop_front() {
                if may_be_duplicate(&node, &send)
                    && let Some(sent) = self.find_original(&node, &send.send).await
                {
                    send.stored(&node, &sent);
                    first += 1;
                    continue;
                }
                let others = sends.iter().take_while(|send| !may_be_duplicate(&node, send)).count();
                let deadline = send.came + ROOM_WITHIN;
                let part = std::iter::once(send).chain(sends.drain(..others)).collect();
                self.propose_until(&node, first, part, deadline).await;
                first += 1 + others as u64;
            }
        }
    }

    /// The earlier send of the same message, if there is one. Stores nothing.
    async fn find_original(&self, node: &Arc<Node>, send: &Send) -> Option<Sent> {
        let probe = Send { is_late: true, ..send.clone() };
        let plan = propose::build(node, self.term, std::iter::once(&probe)).each.pop();
        let Some(Each::Repeats(seen)) = plan else { return None };
        // Whatever else made the probe fail, the send meets it too and reports it.
        seen.settle(node, send).await.ok().flatten()
    }

    async fn propose_until(
        self: &Arc<Self>,
        node: &Arc<Node>,
        first: u64,
        mut sends: VecDeque<ClientSend>,
        deadline: Duration,
    ) {
        while let Err(waiting) = self.propose(node, first, sends) {
            if node.monotonic() >= deadline {
                return refuse_all(node, waiting, &too_much());
            }
            sends = waiting;
            tokio::time::sleep(ROOM_AGAIN).await;
        }
    }

    /// # Errors
    /// Returns the sends if too much is in flight.
    fn propose(
        self: &Arc<Self>,
        node: &Arc<Node>,
        first: u64,
        sends: VecDeque<ClientSend>,
    ) -> Result<(), VecDeque<ClientSend>> {
        if self.is_aborted.load(Ordering::Acquire) {
            return Ok(());
        }
        let mut built = propose::build(node, self.term, sends.iter().map(|send| &send.send));
        let proposed = match built.propose(node, self.term, Some((self.id, first))) {
            Ok(proposed) => proposed,
            Err(ProposeError::Overloaded) => return Err(sends),
            Err(error) => {
                match refusal_of(&error).filter(|_| !is_out_of_service(&error)) {
                    Some(refusal) => refuse_all(node, sends, &refusal),
                    None => self.abort(),
                }
                return Ok(());
            }
        };
        let mut proposed_sends = Vec::with_capacity(sends.len());
        for (send, plan) in sends.into_iter().zip(built.each) {
            match plan {
                Each::Stores(stores) => proposed_sends.push((send, *stores)),
                Each::Refused(refusal) => send.refused(node, refusal),
                Each::Repeats(seen) => drop(platform::spawn(answer_duplicate(Arc::clone(node), send, seen))),
            }
        }
        if let Some(proposed) = proposed {
            platform::spawn(Arc::clone(self).answer(Arc::clone(node), proposed, proposed_sends));
        }
        Ok(())
    }

    async fn answer(self: Arc<Self>, node: Arc<Node>, proposed: Proposed, sends: Vec<(ClientSend, Stores)>) {
        let timeout = Duration::from_millis(node.live().storage.sync_flush_timeout_ms);
        match tokio::time::timeout(timeout, proposed.committed(&node)).await {
            Ok(Ok(mut committed)) => Answer::send_all(
                sends
                    .into_iter()
                    .map(|(send, stores)| send.stored_as(&node, &stores.stored(&node, &mut committed))),
            ),
            Ok(Err(error)) => {
                let Some(refusal) = refusal_of(&error).filter(|_| !is_out_of_service(&error)) else {
                    return self.abort();
                };
                for (send, stores) in sends {
                    stores.refused(&refusal);
                    send.refused(&node, refusal.clone());
                }
            }
            Err(_) => {
                for (send, _) in sends {
                    send.lost(&node, "no majority has the message in time");
                }
            }
        }
    }

    /// Leaves all unanswered sends to the session's successor.
    fn abort(&self) {
        self.is_aborted.store(true, Ordering::Release);
        if let Some(connection) = self.connection.upgrade() {
            connection.displace();
        }
    }
}

/// Whether the proposal failed for a reason that another leader will not have.
fn is_out_of_service(error: &ProposeError) -> bool {
    matches!(error, ProposeError::Stopped | ProposeError::Halted(_))
}

fn may_be_duplicate(node: &Node, send: &ClientSend) -> bool {
    is_key_known(&node.group.tables(), &send.send)
}

fn refuse_all(node: &Node, sends: VecDeque<ClientSend>, refusal: &Refusal) {
    for send in sends {
        send.refused(node, refusal.clone());
    }
}

/// Answers a send whose original was still in flight when it arrived.
async fn answer_duplicate(node: Arc<Node>, send: ClientSend, seen: Seen) {
    match seen.settle(&node, &send.send).await {
        Ok(Some(sent)) => send.stored(&node, &sent),
        Ok(None) => send.refused(&node, overtaken()),
        Err(error) => send.failed(&node, error),
    }
}
