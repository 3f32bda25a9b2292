//! The state of one client connection: its open requests, and the upstream connection that they travel on.
//!
//! Requests and responses pass through here on the read tasks of the two connections. `link.rs` replaces the
//! upstream connection.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use parking_lot::{Mutex, MutexGuard};
use protocol::command::session;
use protocol::{Command, RequestCode, ResponseCode};
use remoting::{Connection, Responder};
use tokio::sync::Notify;
use tokio::time::Instant;

use crate::group::Group;
use crate::memory::MemoryShare;
use crate::open_request::OpenRequest;

/// The heartbeat and the unregistrations after it are kept up to this size.
const REGISTRATION_BYTES_MAX: usize = 1 << 20;
/// A request that a healthy leader never answers is forgotten after this time.
const OPEN_TIME_MAX: Duration = Duration::from_secs(300);
/// Sequence numbers are opaques, so the upstream connection is replaced before they overflow.
const SEQUENCE_MAX: i32 = i32::MAX - (1 << 20);
const STOPPING: &str = "the proxy is shutting down";

/// Relays one client connection to the leader.
pub(crate) struct Relay {
    pub client: Arc<Connection>,
    pub group: Arc<Group>,
    /// Wakes the link's task: a request has to wait, or the client has left and may be done with.
    pub changed: Notify,
    memory: Arc<MemoryShare>,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    /// Where requests go; `None` while they have to wait.
    upstream: Option<Arc<Connection>>,
    /// Sent on the current upstream connection or else on the last one, by sequence number.
    sent: BTreeMap<i32, OpenRequest>,
    /// Not sent yet, in order. Like `sent`, it is bounded by the client connection's limits on requests in
    /// flight.
    waiting: VecDeque<OpenRequest>,
    /// What registers the client at another node: its last accepted heartbeat, and the unregistrations since.
    registration: Vec<Command>,
    is_stopping: bool,
}

impl Relay {
    pub fn new(client: Arc<Connection>, group: Arc<Group>, memory: Arc<MemoryShare>) -> Self {
        Self { client, group, changed: Notify::new(), memory, state: Mutex::default() }
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }

    /// Handles the requests of one read from the client.
    pub fn on_requests(&self, requests: Vec<(Command, Responder)>) {
        self.group.counters.requests.fetch_add(requests.len() as u64, Ordering::Relaxed);
        let (mut state, now) = (self.lock(), Instant::now());
        for (request, responder) in requests {
            if let Some(rejection) = self.reject(&request) {
                responder.send(rejection);
                continue;
            }
            let open = OpenRequest::new(request, responder, now);
            if state.is_stopping && !open.is_long_poll() {
                open.refuse(&self.group.counters, STOPPING);
            } else {
                state.waiting.push_back(open);
            }
        }
        self.send_waiting(&mut state);
    }

    /// The response to a request that is never relayed.
    fn reject(&self, request: &Command) -> Option<Command> {
        let (code, remark) = match request.code {
            code if session::CODES.contains(&code) => {
                (ResponseCode::REQUEST_CODE_NOT_SUPPORTED, format!("request type {code} not supported"))
            }
            // A node lets callers on its own machine create the first super user, and may take the proxy's
            // clients for such.
            RequestCode::AUTH_CREATE_USER | RequestCode::AUTH_UPDATE_USER
                if !self.client.peer().ip().is_loopback() =>
            {
                (
                    ResponseCode::NO_PERMISSION,
                    "manage users at a node's own address, not through the proxy".to_owned(),
                )
            }
            _ => return None,
        };
        Some(Command::response_to(request, code).with_remark(remark))
    }

    fn send_waiting(&self, state: &mut State) {
        let State { upstream, sent, waiting, .. } = state;
        // What is queued on a closed connection would count as possibly applied.
        let Some(upstream) = upstream.as_ref().filter(|upstream| upstream.is_open()) else {
            return self.changed.notify_one();
        };
        let applied_index = self.group.applied_index.load(Ordering::Relaxed);
        for open in waiting.iter_mut() {
            (open.request.opaque, open.applied_index) = (upstream.next_opaque(), applied_index);
        }
        let failed = upstream.relay(waiting.iter().map(|open| &open.request));
        if waiting.back().is_some_and(|open| open.request.opaque > SEQUENCE_MAX) {
            upstream.close();
        }
        sent.extend(waiting.drain(..).map(|open| (open.request.opaque, open)));
        for (sequence, error) in failed {
            if let Some(open) = sent.remove(&sequence) {
                open.refuse(&self.group.counters, &error.to_string());
            }
        }
    }

    /// Handles the responses of one read from a node.
    pub fn on_responses(&self, from: &Connection, responses: Vec<Command>) {
        let mut state = self.lock();
        // The requests of an earlier connection are resolved at the next leader instead.
        if state.upstream.as_ref().is_some_and(|upstream| upstream.id() == from.id()) {
            let matched = state.match_responses(responses);
            drop(state);
            self.deliver(matched);
        }
    }

    fn deliver(&self, mut matched: Vec<(Responder, Command)>) {
        for (responder, mut response) in matched.extract_if(.., |(_, response)| !response.body.is_empty()) {
            response.body = self.memory.count(response.body);
            responder.send(response);
        }
        Responder::send_all(matched);
        if self.client.is_closed() {
            self.changed.notify_one();
        }
    }

    /// Holds requests from now on.
    pub fn detach(&self) {
        self.lock().upstream = None;
    }

    /// The requests that are open on the last upstream connection, without their bodies, each with the log
    /// index it was sent after.
    pub fn unresolved(&self) -> Vec<(Command, i64)> {
        let header =
            |open: &OpenRequest| (Command { body: Bytes::new(), ..open.request.clone() }, open.applied_index);
        // Long polls are left out: they can be many, and older than the leader's record of sessions.
        self.lock().sent.values().filter(|open| !open.is_long_poll()).map(header).collect()
    }

    /// Answers requests of the last upstream connection with what the new leader has found out.
    pub fn resolve(&self, responses: Vec<Command>) {
        let counters = &self.group.counters;
        for response in &responses {
            let counter = match response.ext.get("outcome") {
                Some("unknown") => &counters.unknown,
                Some(_) => &counters.refused,
                None => &counters.recovered,
            };
            counter.fetch_add(1, Ordering::Relaxed);
        }
        let matched = self.lock().match_responses(responses);
        self.deliver(matched);
    }

    /// Fails the requests of the last upstream connection whose outcome cannot be determined.
    pub fn abandon_unresolved(&self, reason: &str) {
        self.abandon_sent(&mut self.lock(), reason, |open| !open.is_idempotent());
    }

    pub fn registration(&self) -> Vec<Command> {
        self.lock().registration.clone()
    }

    /// Sends the requests that are still open on the last upstream connection, then those that waited, and
    /// all later ones.
    pub fn attach(&self, upstream: Arc<Connection>) {
        let (mut state, now) = (self.lock(), Instant::now());
        self.group.counters.repeated.fetch_add(state.sent.len() as u64, Ordering::Relaxed);
        let waiting = std::mem::take(&mut state.waiting);
        for open in std::mem::take(&mut state.sent).into_values().chain(waiting) {
            match open.timeout_response(now) {
                Some(response) => open.responder.send(response),
                None => state.waiting.push_back(open),
            }
        }
        state.upstream = Some(upstream);
        self.send_waiting(&mut state);
    }

    /// Fails the requests that have waited too long for a leader, which is missing since `since`. Returns the
    /// next deadline.
    pub fn expire(&self, since: Instant) -> Option<Instant> {
        let (mut state, now) = (self.lock(), Instant::now());
        let next_deadline = |state: &State| state.all().map(|open| open.deadline(since)).min();
        if next_deadline(&state)? <= now {
            let reason = format!("no leader serves the broker group {} now", self.group.name);
            self.fail_all(&mut state, &reason, |open| open.deadline(since) <= now);
        }
        next_deadline(&state)
    }

    /// Frees what the leader has left unanswered for minutes.
    pub fn forget_stale(&self) {
        self.lock().sent.retain(|_, open| open.arrived.elapsed() < OPEN_TIME_MAX);
    }

    /// Whether the client has left, and nothing is open that it relied on being done.
    pub fn is_finished(&self) -> bool {
        self.client.is_closed() && !self.lock().all().any(|open| open.responder.is_oneway())
    }

    /// Refuses new requests, except long polls.
    pub fn begin_shutdown(&self) {
        self.lock().is_stopping = true;
    }

    pub fn is_stopping(&self) -> bool {
        self.lock().is_stopping
    }

    /// Whether only long polls are open.
    pub fn is_drained(&self) -> bool {
        self.lock().all().all(OpenRequest::is_long_poll)
    }

    /// Fails whatever is still open.
    pub fn end_shutdown(&self) {
        self.fail_all(&mut self.lock(), STOPPING, |_| true);
    }

    fn fail_all(&self, state: &mut State, reason: &str, is_failed: impl Fn(&OpenRequest) -> bool) {
        self.abandon_sent(state, reason, &is_failed);
        for open in std::mem::take(&mut state.waiting) {
            if is_failed(&open) {
                open.refuse(&self.group.counters, reason);
            } else {
                state.waiting.push_back(open);
            }
        }
    }

    fn abandon_sent(&self, state: &mut State, reason: &str, is_abandoned: impl Fn(&OpenRequest) -> bool) {
        for (sequence, open) in std::mem::take(&mut state.sent) {
            if is_abandoned(&open) {
                open.abandon(&self.group.counters, reason);
            } else {
                state.sent.insert(sequence, open);
            }
        }
    }
}

impl State {
    fn all(&self) -> impl Iterator<Item = &OpenRequest> {
        self.sent.values().chain(&self.waiting)
    }

    /// Removes the requests that these responses answer, and pairs each response with its responder.
    fn match_responses(&mut self, responses: Vec<Command>) -> Vec<(Responder, Command)> {
        let mut matched = Vec::with_capacity(responses.len());
        for response in responses {
            let Some(OpenRequest { request, responder, .. }) = self.sent.remove(&response.opaque) else {
                continue;
            };
            if response.code == ResponseCode::SUCCESS {
                self.remember(request);
            }
            matched.push((responder, response));
        }
        matched
    }

    fn remember(&mut self, mut request: Command) {
        match request.code {
            RequestCode::HEART_BEAT => self.registration.clear(),
            RequestCode::UNREGISTER_CLIENT if !self.registration.is_empty() => {}
            _ => return,
        }
        // The body is a slice of a much larger read buffer.
        request.body = Bytes::copy_from_slice(&request.body);
        self.registration.push(request);
        let bytes = |request: &Command| {
            let fields: usize = request.ext.iter().map(|(name, value)| name.len() + value.len()).sum();
            size_of::<Command>() + fields + request.body.len()
        };
        if self.registration.iter().map(bytes).sum::<usize>() > REGISTRATION_BYTES_MAX {
            self.registration.clear();
        }
    }
}
