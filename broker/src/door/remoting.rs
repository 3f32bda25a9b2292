//! The door for clients: connections come and go here, and every request is taken to its row in the table of requests.

use std::sync::Arc;

use protocol::{Command, ResponseCode};
use remoting::{Connection, Handler, Responder};
use tracing::debug;

use crate::access;
use crate::clients;
use crate::housekeeping::standstill::Standstill;
use crate::node::Node;
use crate::reply;
use crate::request::place::carry_out;
use crate::request::{Answer, Origin, Refusal, Request, Table, refuse};
use crate::send::pass;
use crate::send::unnumbered;
use crate::send::{ClientSend, is_send};

/// Sends of one read go together up to so many bytes, which leaves others a part of the entry.
pub(super) const BUNDLE_BYTES_MAX: usize = 128 << 10;
/// And up to so many.
pub(super) const BUNDLE_SENDS_MAX: usize = 1_024;

/// Takes requests from a remoting server into the node.
pub struct ClientDoor {
    pub node: Arc<Node>,
    pub table: Table,
}

impl ClientDoor {
    /// Whether nobody waits any more for what `connection` brings: it has ended, or ends now because this process stood still.
    pub fn is_over(&self, connection: &Connection) -> bool {
        // In this order: the standstill is over for others once its connections are closed.
        let is_over = self.node.own::<Standstill>().is_long(self.node.monotonic()) || connection.is_closed();
        if is_over {
            connection.close();
        }
        is_over
    }

    /// Whether the client may have this done, for what is answered without going through the table.
    ///
    /// # Errors
    /// If not.
    pub fn permit(&self, connection: &Arc<Connection>, command: &Command) -> Result<(), Refusal> {
        let Some(route) = (self.table)(command.code) else { return Ok(()) };
        let origin = Origin::Client(Arc::clone(connection));
        let request = Request::new(command.clone(), origin, self.node.monotonic());
        access::permit(&self.node, route.needs, &request).map(drop)
    }
}

impl Handler for ClientDoor {
    fn on_request(&self, connection: &Arc<Connection>, request: Command, responder: Responder) {
        self.on_requests(connection, vec![(request, responder)]);
    }

    fn on_requests(&self, connection: &Arc<Connection>, requests: Vec<(Command, Responder)>) {
        let node = &self.node;
        if self.is_over(connection) {
            return;
        }
        let (since, has_numbers) = (node.monotonic(), node.group.has_numbers());
        let mut sends = Bundle { node, sends: Vec::new(), bytes: 0, access: access::Sends::default() };
        for (command, responder) in requests {
            let running = node.rpc_times.begin(command.code, command.is_oneway());
            let answer = Answer::to_client(responder, running);
            let request = Request::new(command, Origin::Client(Arc::clone(connection)), since);
            if !is_send(request.code) {
                // It may rely on what was sent before it.
                sends.go();
                dispatch(node, self.table, request, answer);
                continue;
            }
            if let Err(refusal) = sends.access.permit(node, unnumbered::ROUTE.needs, &request) {
                answer.send(refuse(&request, refusal.code, refusal.remark));
                continue;
            }
            reply::note_requester(node, connection.id(), &request);
            if has_numbers {
                sends.add(request, answer);
            } else {
                pass::take_one(node, request, answer);
            }
        }
        sends.go();
    }

    fn on_open(&self, connection: &Arc<Connection>) {
        self.node.lock_connections().insert(connection.id(), Arc::clone(connection));
    }

    fn on_close(&self, connection: &Arc<Connection>) {
        self.node.lock_connections().remove(&connection.id());
        clients::heartbeat::closed(&self.node, connection);
    }
}

/// Consecutive sends of one read, which go into one entry of the log.
struct Bundle<'a> {
    node: &'a Arc<Node>,
    sends: Vec<ClientSend>,
    bytes: usize,
    access: access::Sends,
}

impl Bundle<'_> {
    fn add(&mut self, request: Request, answer: Answer) {
        let Some(send) = ClientSend::read(request, answer) else { return };
        if self.bytes + send.send.unit_bytes() > BUNDLE_BYTES_MAX || self.sends.len() >= BUNDLE_SENDS_MAX {
            self.go();
        }
        self.bytes += send.send.unit_bytes();
        self.sends.push(send);
    }

    fn go(&mut self) {
        self.bytes = 0;
        pass::take(self.node, std::mem::take(&mut self.sends));
    }
}

/// Takes one request to its row. Returns whether it was permitted.
pub fn dispatch(node: &Arc<Node>, table: Table, request: Request, answer: Answer) -> bool {
    let Some(route) = table(request.code) else {
        debug!(code = request.code, client = %request.origin.client(), "request code not supported");
        let remark = format!(" request type {} not supported", request.code);
        answer.send(refuse(&request, ResponseCode::REQUEST_CODE_NOT_SUPPORTED, remark));
        return false;
    };
    match access::permit(node, route.needs, &request) {
        Ok(guard) => {
            access::log_change(node, route.needs, &request);
            if let Some(connection) = request.origin.connection() {
                clients::heartbeat::note_activity(node, connection, &request);
            }
            carry_out(node, route, request, answer.with_guard(guard));
            true
        }
        Err(refusal) => {
            answer.send(refuse(&request, refusal.code, refusal.remark));
            false
        }
    }
}
