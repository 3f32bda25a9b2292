//! The frontend for `trireme proxy`: session requests, and everything that arrives within a session. Other connections pass through.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use protocol::Command;
use protocol::command::session::{CLOSE_SESSION, OPEN_SESSION, RESOLVE_REQUESTS, WATCH_LEADER};
use remoting::{Connection, Handler, Responder};

use crate::access;
use crate::door::admission::Admission;
use crate::door::remoting::{BUNDLE_BYTES_MAX, BUNDLE_SENDS_MAX, ClientDoor, dispatch};
use crate::node::Node;
use crate::reply;
use crate::request::{Answer, Answers, Lost, Origin, Refusal, Request, refuse};
use crate::send::session_sends::SessionBundle;
use crate::send::{ClientSend, is_send, unnumbered};
use crate::session::resolve::{resolve, sequence_of};
use crate::session::{self, Session, Sessions};
use crate::state::{ChangeNumber, OpenChange};

/// The handler of a client port.
pub struct SessionFrontend {
    pub door: ClientDoor,
    /// Takes the requests of connections that are not sessions. A session needs no admission, since it lives at the leader.
    pub direct: Admission,
}

impl Handler for SessionFrontend {
    fn on_request(&self, connection: &Arc<Connection>, request: Command, responder: Responder) {
        self.on_requests(connection, vec![(request, responder)]);
    }

    fn on_requests(&self, connection: &Arc<Connection>, mut requests: Vec<(Command, Responder)>) {
        if let Some(session) = Session::of(connection) {
            return self.on_session_requests(session, connection, requests);
        }
        let of_proxy =
            requests.extract_if(.., |(request, _)| matches!(request.code, WATCH_LEADER | OPEN_SESSION));
        for (request, responder) in of_proxy {
            let (node, connection) = (Arc::clone(&self.door.node), Arc::clone(connection));
            platform::spawn(async move {
                let response = if request.code == WATCH_LEADER {
                    session::watch(&node, &connection, &request).await
                } else {
                    session::open(&node, &connection, &request).await
                };
                respond(responder, &request, response);
            });
        }
        if !requests.is_empty() {
            self.direct.on_requests(connection, requests);
        }
    }

    fn on_open(&self, connection: &Arc<Connection>) {
        self.direct.on_open(connection);
    }

    fn on_close(&self, connection: &Arc<Connection>) {
        if let Some(session) = Session::of(connection) {
            // Unless the proxy said otherwise, its client is still there and about to reappear on another connection.
            if !session.has_client_left.load(Ordering::Acquire) {
                connection.displace();
            }
            platform::spawn(Arc::clone(session).retire(Arc::clone(&self.door.node)));
        }
        self.direct.on_close(connection);
    }
}

impl SessionFrontend {
    fn on_session_requests(
        &self,
        session: &Arc<Session>,
        connection: &Arc<Connection>,
        requests: Vec<(Command, Responder)>,
    ) {
        let ClientDoor { node, table } = &self.door;
        let is_serving =
            !self.door.is_over(connection) && node.own::<Sessions>().is_current(node, session.term);
        let Some(token) = session.enter().filter(|_| is_serving) else { return connection.displace() };
        let mut bundler = Bundler { node, session, token: &token, bundle: None, bytes: 0 };
        let (mut send_access, now) = (access::Sends::default(), node.monotonic());
        for (command, responder) in requests {
            let sequence = sequence_of(&command);
            let mut request = Request::new(command, Origin::Client(Arc::clone(connection)), now);
            if !is_send(request.code) {
                // It may rely on what was sent before it.
                bundler.flush();
            }
            if request.code == CLOSE_SESSION {
                session.has_client_left.store(true, Ordering::Release);
                return connection.close();
            }
            if request.code == RESOLVE_REQUESTS {
                let (node, table, session) = (Arc::clone(node), *table, Arc::clone(session));
                platform::spawn(async move {
                    let command = request.command.clone();
                    respond(responder, &command, resolve(&node, table, &session, request).await);
                });
                continue;
            }
            let mut answer =
                Answer::to_client(responder, node.rpc_times.begin(request.code, request.is_oneway()));
            if is_send(request.code) {
                if let Err(refusal) = send_access.permit(node, unnumbered::ROUTE.needs, &request) {
                    answer.send(refuse(&request, refusal.code, refusal.remark));
                    continue;
                }
                session.has_written.store(true, Ordering::Release);
                reply::note_requester(node, connection.id(), &request);
                if let Some(send) = ClientSend::read(request, answer) {
                    bundler.add(sequence, send);
                }
                continue;
            }
            if let Some(route) = table(request.code).filter(|route| route.answers == Answers::Leader) {
                (request.term, request.is_pinned) = (Some(session.term), true);
                if matches!(route.lost, Lost::Numbered(..)) {
                    let number = ChangeNumber { run: session.id, number: sequence };
                    request.change = Some(Arc::new(OpenChange::of_peer(number)));
                }
                // Long polls are idempotent, so fencing never waits for one.
                if !matches!(route.lost, Lost::Again) {
                    answer = answer.with_token(Arc::clone(&token));
                }
            }
            let is_change = request.change.is_some();
            if dispatch(node, *table, request, answer) && is_change {
                session.has_written.store(true, Ordering::Release);
            }
        }
        bundler.flush();
    }
}

fn respond(responder: Responder, request: &Command, response: Result<Command, Refusal>) {
    responder.send(response.unwrap_or_else(|refusal| refuse(request, refusal.code, refusal.remark)));
}

/// Groups the sends of one read into bundles.
struct Bundler<'a> {
    node: &'a Arc<Node>,
    session: &'a Session,
    token: &'a Arc<()>,
    bundle: Option<SessionBundle>,
    bytes: usize,
}

impl Bundler<'_> {
    fn add(&mut self, sequence: u64, send: ClientSend) {
        let bytes = send.send.unit_bytes();
        let fits = |bundle: &SessionBundle| {
            bundle.first + bundle.sends.len() as u64 == sequence
                && bundle.sends.len() < BUNDLE_SENDS_MAX
                && self.bytes + bytes <= BUNDLE_BYTES_MAX
        };
        if !self.bundle.as_ref().is_some_and(fits) {
            self.flush();
        }
        self.bytes += bytes;
        let empty =
            || SessionBundle { first: sequence, sends: VecDeque::new(), token: Arc::clone(self.token) };
        self.bundle.get_or_insert_with(empty).sends.push_back(send);
    }

    fn flush(&mut self) {
        self.bytes = 0;
        if let Some(bundle) = self.bundle.take() {
            self.session.sends.submit(self.node, bundle);
        }
    }
}
