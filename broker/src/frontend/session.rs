//! The frontend for `trireme proxy`. It handles session control requests and all traffic within a session;
//! other connections pass through.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use protocol::Command;
use protocol::command::session::{CLOSE_SESSION, OPEN_SESSION, RESOLVE_REQUESTS, WATCH_LEADER};
use remoting::{Connection, Handler, Responder};

use crate::access;
use crate::frontend::admission::Admission;
use crate::frontend::remoting::{BUNDLE_BYTES_MAX, BUNDLE_SENDS_MAX, RemotingService, dispatch};
use crate::node::Node;
use crate::reply;
use crate::request::{Origin, Rejection, Request, ResponseSink, RetryPolicy, ServedBy, error_response};
use crate::send::session_sends::SessionBundle;
use crate::send::{PendingSend, is_send, unsequenced};
use crate::session::resolve::{resolve, sequence_of};
use crate::session::{self, Session, Sessions};
use crate::state::{ChangeId, PendingChange};

/// The outermost handler on a client port.
pub struct SessionService {
    pub remoting: RemotingService,
    /// Shared by all client ports of the node.
    pub sessions: Arc<Sessions>,
    /// Handles connections that are not sessions. Sessions skip admission control, because they only exist on
    /// the leader.
    pub direct: Admission,
}

impl Handler for SessionService {
    fn on_request(&self, connection: &Arc<Connection>, request: Command, responder: Responder) {
        self.on_requests(connection, vec![(request, responder)]);
    }

    fn on_requests(&self, connection: &Arc<Connection>, mut requests: Vec<(Command, Responder)>) {
        if let Some(session) = Session::of(connection) {
            return self.on_session_requests(session, connection, requests);
        }
        let proxy_requests =
            requests.extract_if(.., |(request, _)| matches!(request.code, WATCH_LEADER | OPEN_SESSION));
        for (request, responder) in proxy_requests {
            let (node, connection) = (Arc::clone(&self.remoting.node), Arc::clone(connection));
            let sessions = Arc::clone(&self.sessions);
            platform::spawn(async move {
                let response = if request.code == WATCH_LEADER {
                    session::watch(&node, &sessions, &connection, &request).await
                } else {
                    session::open(&node, &sessions, &connection, &request).await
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
            // Unless the proxy reported a disconnect, its client is about to reappear on another connection.
            if !session.has_client_left.load(Ordering::Acquire) {
                connection.displace();
            }
            platform::spawn(Arc::clone(session).retire(Arc::clone(&self.sessions)));
        }
        self.direct.on_close(connection);
    }
}

impl SessionService {
    fn on_session_requests(
        &self,
        session: &Arc<Session>,
        connection: &Arc<Connection>,
        requests: Vec<(Command, Responder)>,
    ) {
        let RemotingService { node, table } = &self.remoting;
        let is_serving =
            !self.remoting.close_if_stale(connection) && self.sessions.is_current(node, session.term);
        let Some(token) = session.enter().filter(|_| is_serving) else { return connection.displace() };
        let mut bundler = Bundler { node, session, token: &token, bundle: None, bytes: 0 };
        let (mut send_access, now) = (access::SendAuthCache::default(), node.monotonic());
        for (command, responder) in requests {
            let sequence = sequence_of(&command);
            let mut request = Request::new(command, Origin::Client(Arc::clone(connection)), now);
            if !is_send(request.code) {
                // The request may depend on the sends before it.
                bundler.flush();
            }
            if request.code == CLOSE_SESSION {
                session.has_client_left.store(true, Ordering::Release);
                return connection.close();
            }
            if request.code == RESOLVE_REQUESTS {
                let (node, table, session) = (Arc::clone(node), *table, Arc::clone(session));
                let sessions = Arc::clone(&self.sessions);
                platform::spawn(async move {
                    let command = request.command.clone();
                    respond(responder, &command, resolve(&node, table, &sessions, &session, request).await);
                });
                continue;
            }
            let mut sink =
                ResponseSink::to_client(responder, node.rpc_times.start(request.code, request.is_oneway()));
            if is_send(request.code) {
                if let Err(rejection) = send_access.permit(node, unsequenced::SPEC.permissions, &request) {
                    sink.send(error_response(&request, rejection.code, rejection.remark));
                    continue;
                }
                session.has_written.store(true, Ordering::Release);
                reply::register_requester(node, connection.id(), &request);
                if let Some(send) = PendingSend::decode(request, sink) {
                    bundler.add(sequence, send);
                }
                continue;
            }
            if let Some(spec) = table(request.code).filter(|spec| spec.served_by == ServedBy::Leader) {
                (request.term, request.is_pinned) = (Some(session.term), true);
                if matches!(spec.retry, RetryPolicy::BySequence(..)) {
                    let number = ChangeId { run_id: session.id, sequence };
                    request.change = Some(Arc::new(PendingChange::from_peer(number)));
                }
                // Long polls are idempotent, so fencing never waits for one.
                if !matches!(spec.retry, RetryPolicy::Idempotent) {
                    sink = sink.with_token(Arc::clone(&token));
                }
            }
            let is_change = request.change.is_some();
            if dispatch(node, *table, request, sink) && is_change {
                session.has_written.store(true, Ordering::Release);
            }
        }
        bundler.flush();
    }
}

fn respond(responder: Responder, request: &Command, response: Result<Command, Rejection>) {
    responder
        .send(response.unwrap_or_else(|rejection| error_response(request, rejection.code, rejection.remark)));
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
    fn add(&mut self, sequence: u64, send: PendingSend) {
        let bytes = send.payload.estimated_bytes();
        let fits = |bundle: &SessionBundle| {
            bundle.first_sequence + bundle.sends.len() as u64 == sequence
                && bundle.sends.len() < BUNDLE_SENDS_MAX
                && self.bytes + bytes <= BUNDLE_BYTES_MAX
        };
        if !self.bundle.as_ref().is_some_and(fits) {
            self.flush();
        }
        self.bytes += bytes;
        let empty = || SessionBundle {
            first_sequence: sequence,
            sends: VecDeque::new(),
            token: Arc::clone(self.token),
        };
        self.bundle.get_or_insert_with(empty).sends.push_back(send);
    }

    fn flush(&mut self) {
        self.bytes = 0;
        if let Some(bundle) = self.bundle.take() {
            self.session.sends.submit(self.node, bundle);
        }
    }
}
